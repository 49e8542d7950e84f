"""The table of who may call what (tests/server/api/services/auth_table.py) beside real etcd.

3.5.1 lets more people in than releases do since; every call of which that is so is named here.
"""

from pathlib import Path

from google.protobuf.message import Message

from tests.interop.differential.clients import ANSWER_SECONDS, Client
from tests.interop.processes import running
from tests.server.api.authentic import PASSWORDS, READWRITE
from tests.server.api.services.auth_table import ALLOWED, KEY, LEASE, REFUSALS, TABLE, Row
from trioetcd.wire.pb import authpb, etcdserverpb

pb = etcdserverpb
ASKED = ("no token", "bad token", "bob", "alice")  # root is let in everywhere, and could do harm
OBSERVE = "v3electionpb.Election/Observe"
SECONDS = 0.5  # for OBSERVE, which says nothing while nobody leads
NEWER = {  # since which release somebody is refused, or told why, who was not in 3.5.1
    "3.5.5": "Watch/Watch",
    "3.5.9": "Lease/LeaseTimeToLive",
    "3.5.28": "Lease/LeaseGrant Lease/LeaseKeepAlive Lease/LeaseLeases"
    " Cluster/MemberList KV/Compact Maintenance/Alarm Maintenance/Status Maintenance/MoveLeader"
    " Maintenance/Downgrade",
    "3.6.0, for root alone": "Maintenance/Defragment Maintenance/Hash Maintenance/HashKV"
    " Maintenance/Snapshot",
    "3.7.0, for everybody": "Auth/AuthStatus",
    "3.7.0, when it came": "KV/RangeStream",
    "never: see Differences from etcd": "Election/Observe",
    "never: a service of trioetcd": (
        "Learners/Add Learners/AddReplica Quotas/List Quotas/Remove Quotas/Set"
        " Monitor/Clients Monitor/Identify Monitor/Metrics Monitor/ProbeVoters"
    ),
}


def test_real_etcd_lets_in_and_refuses_the_same_people(tmp_path: Path):
    different = set()
    with running("etcd-3.5.1", tmp_path, ["--bcrypt-cost=4"]) as server:
        client = Client(server.address)
        settle_in(client)
        tokens = {"no token": "", "bad token": "abcdefghijklmnop.1"}
        tokens |= {name: log_in(client, name) for name in PASSWORDS}
        for method, row in TABLE.items():
            if method.startswith("grpc."):
                continue  # asks nobody who he is, or is not there
            attach(client, tokens["root"])
            for who in ASKED:
                if refusal(client, method, row, tokens[who]) != row.outcome[who]:
                    different.add(method.partition(".")[2])
        client.close()
    assert different == {name for names in NEWER.values() for name in names.split()}


def settle_in(client: Client) -> None:
    """As `tests.server.api.authentic.enable` does."""
    for name, password in PASSWORDS.items():
        ask(client, "Auth/UserAdd", pb.AuthUserAddRequest(name=name, password=password))
    ask(client, "Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
    ask(client, "Auth/RoleAdd", pb.AuthRoleAddRequest(name="r"))
    permission = authpb.Permission(permType=READWRITE, key=b"a", range_end=b"b")
    granted = pb.AuthRoleGrantPermissionRequest(name="r", perm=permission)
    ask(client, "Auth/RoleGrantPermission", granted)
    ask(client, "Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="alice", role="r"))
    ask(client, "Auth/AuthEnable", pb.AuthEnableRequest())


def log_in(client: Client, name: str) -> str:
    request = pb.AuthenticateRequest(name=name, password=PASSWORDS[name])
    return pb.AuthenticateResponse.FromString(ask(client, "Auth/Authenticate", request)).token


def attach(client: Client, token: str) -> None:
    """A key of alice's to the lease, which she may have revoked."""
    grant = pb.LeaseGrantRequest(ID=LEASE, TTL=600).SerializeToString()
    Client.finish(client.begin("etcdserverpb.Lease/LeaseGrant", grant, token))
    ask(client, "KV/Put", pb.PutRequest(key=KEY, lease=LEASE), token)


def ask(client: Client, method: str, request: Message, token: str = "") -> bytes:
    """What must go well."""
    call = client.begin(f"etcdserverpb.{method}", request.SerializeToString(), token)
    answer = Client.finish(call)
    assert answer.code == "OK", (method, answer)
    return answer.body


def refusal(client: Client, method: str, row: Row, token: str) -> str:
    """See `tests.server.api.services.test_auth_table.refusal`."""
    seconds = SECONDS if method == OBSERVE else ANSWER_SECONDS
    answer = client.first_answer(method, row.request.SerializeToString(), token, seconds)
    words = answer.text
    if method.endswith("/Watch") and answer.body:
        words = pb.WatchResponse.FromString(answer.body).cancel_reason.rpartition("desc = ")[2]
    return words if words in REFUSALS else ALLOWED
