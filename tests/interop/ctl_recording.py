"""What etcdctl 3.6 and 3.7 print for fixed responses, recorded for machines without them.

The server here always gives the same responses, so the output is compared byte for byte.
"""

import json
import re
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import grpc

from tests.interop.ctl_words import FORMATS
from tests.interop.etcd_programs import minor_version, program
from tests.interop.processes import clean_environment
from trioetcd.wire.pb import etcdserverpb as pb

MEMBER, LEASE = 0xA1B2C3D4E5F6071, 0x7B
_HEADER = {"cluster_id": 0xCDF818194E3A8C32, "member_id": MEMBER, "raft_term": 12}
_AT = {"header": {**_HEADER, "revision": 40}}
_KV = {"key": b"a", "value": b"<1>", "create_revision": 2, "mod_revision": 9, "version": 3}
_VOTER = {
    "ID": MEMBER,
    "name": "one",
    "peerURLs": ["http://a:1", "http://a:3"],
    "clientURLs": ["http://a:2"],
}
_LEARNER = {"ID": 0xFFEE, "peerURLs": ["http://b:1"], "isLearner": True}
_MEMBERS = {"header": _HEADER, "members": [_VOTER, _LEARNER]}
RESPONSES = {
    "Range": pb.RangeResponse(**_AT, kvs=[{**_KV, "lease": LEASE}], count=1),
    "Put": pb.PutResponse(**_AT, prev_kv=_KV),
    "DeleteRange": pb.DeleteRangeResponse(**_AT, deleted=1, prev_kvs=[_KV]),
    "LeaseGrant": pb.LeaseGrantResponse(**_AT, ID=LEASE, TTL=60),
    "LeaseLeases": pb.LeaseLeasesResponse(**_AT, leases=[{"ID": LEASE}]),
    "LeaseTimeToLive": pb.LeaseTimeToLiveResponse(
        **_AT, ID=LEASE, TTL=50, grantedTTL=60, keys=[b"a"]
    ),
    "MemberList": pb.MemberListResponse(**_MEMBERS),
    "MemberAdd": pb.MemberAddResponse(**_MEMBERS, member=_LEARNER),
    "MemberRemove": pb.MemberRemoveResponse(**_MEMBERS),
    "MemberUpdate": pb.MemberUpdateResponse(**_MEMBERS),
    "MemberPromote": pb.MemberPromoteResponse(**_MEMBERS),
    "Alarm": pb.AlarmResponse(**_AT, alarms=[{"memberID": MEMBER, "alarm": pb.NOSPACE}]),
    "Defragment": pb.DefragmentResponse(),
    "HashKV": pb.HashKVResponse(**_AT, hash=1084519789, compact_revision=-1, hash_revision=39),
    "RoleList": pb.AuthRoleListResponse(**_AT, roles=["a", "b"]),
    "Status": pb.StatusResponse(
        **_AT,
        version="3.6.14",
        storageVersion="3.6.0",
        dbSize=30_720_000,
        dbSizeInUse=16_384,
        dbSizeQuota=2 << 30,
        leader=MEMBER,
        raftIndex=51,
        raftTerm=12,
        raftAppliedIndex=50,
        errors=["etcdserver: no leader", "memberID:728224406569967729 alarm:NOSPACE "],
        downgradeInfo={"enabled": True, "targetVersion": "3.5.0"},
    ),
}
_COMMANDS = (
    *("get a", "put a 1 --prev-kv", "del a b --range --prev-kv", "lease grant 60", "lease list"),
    *("lease timetolive 7b --keys", "member list", "member add b --learner --peer-urls=http://b:1"),
    *("member remove ffee", "member update ffee --peer-urls=http://b:1", "member promote ffee"),
    *("alarm list", "role list", "endpoint status", "endpoint hashkv"),
)
LINES = (
    *(
        f"{command} -w {shape}{hexadecimal}"
        for command in _COMMANDS
        for shape in FORMATS
        if shape != "protobuf"
        for hexadecimal in ("", " --hex")
    ),
    *("defrag", "snapshot save", "del a b", "get a --min-mod-rev=3 --max-mod-rev=2"),
)
type Run = Callable[[list[str]], tuple[int, bytes, bytes]]


class _Handler(grpc.GenericRpcHandler):
    def service(self, handler_call_details):
        response = RESPONSES[handler_call_details.method.rpartition("/")[2]].SerializeToString()
        return grpc.unary_unary_rpc_method_handler(lambda request, context: response)


@contextmanager
def _fixed_server() -> Iterator[str]:
    server = grpc.server(ThreadPoolExecutor(1), [_Handler()])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        server.stop(None).wait()


def outputs(run: Run) -> dict[str, list[object]]:
    """Exit status, standard output and standard error of each line."""
    found = {}
    with _fixed_server() as address:

        def text(data: bytes) -> str:
            fixed = data.decode().replace(address, "127.0.0.1:12345")  # as wide as any free port
            return re.sub(r"took [\d.]+[mµ]?s", "took N", fixed)

        for line in LINES:
            status, out, err = run(["--endpoints", address, *line.split()])
            without_hint = re.sub(rb"(?<=\n)Hint: .*\n", b"", err)  # ours, after etcdctl's error
            found[line] = [status, text(out), text(without_hint)]
    return found


def recording(version: str) -> Path:
    return Path(__file__).with_name(f"etcdctl-{version}.json")


def record(release: str) -> Path:
    """Write the expectations for the etcdctl of a release in TRIOETCD_EXTRA_ETCD."""
    etcdctl = program(release, "etcdctl")
    environment = {k: v for k, v in clean_environment().items() if k != "ETCDCTL_API"}

    def run(arguments: list[str]) -> tuple[int, bytes, bytes]:
        done = subprocess.run([etcdctl, *arguments], capture_output=True, env=environment)
        return done.returncode, done.stdout, done.stderr

    rows = [
        f"{json.dumps(line)}: {json.dumps(printed, ensure_ascii=False)}"
        for line, printed in outputs(run).items()
    ]
    path = recording(minor_version(release))
    path.write_text("{\n" + ",\n".join(rows) + "\n}\n", encoding="utf-8")
    return path
