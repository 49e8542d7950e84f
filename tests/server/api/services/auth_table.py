"""For each RPC, a sample request and the callers that may send it."""

from dataclasses import dataclass

from google.protobuf.message import Message

from tests.server.api.authentic import PASSWORDS
from trioetcd.wire.errors import (
    AuthFailed,
    AuthOldRevision,
    InvalidAuthToken,
    PermissionDenied,
    UserEmpty,
)
from trioetcd.wire.pb import (
    authpb,
    etcdserverpb,
    healthpb,
    learnerpb,
    monitorpb,
    quotapb,
    v3electionpb,
    v3lockpb,
)

pb = etcdserverpb
CALLERS = ("no token", "bad token", "expired token", "bob", "alice", "root")
REFUSALS = {error.text for error in (UserEmpty, InvalidAuthToken, PermissionDenied, AuthFailed)} | {
    AuthOldRevision.text
}

ALLOWED = ""
EMPTY, INVALID, DENIED = UserEmpty.text, InvalidAuthToken.text, PermissionDenied.text

type Outcome = dict[str, str]


def outcome(nobody: str, wrong: str, bob: str, alice: str, root: str) -> Outcome:
    return dict(zip(CALLERS, (nobody, wrong, wrong, bob, alice, root), strict=True))


ANYBODY = outcome(ALLOWED, ALLOWED, ALLOWED, ALLOWED, ALLOWED)
NO_LIAR = outcome(ALLOWED, INVALID, ALLOWED, ALLOWED, ALLOWED)
KNOWN = outcome(EMPTY, INVALID, ALLOWED, ALLOWED, ALLOWED)
BY_RIGHT = outcome(EMPTY, INVALID, DENIED, ALLOWED, ALLOWED)
ROOT = outcome(EMPTY, INVALID, DENIED, DENIED, ALLOWED)


@dataclass(frozen=True)
class Row:
    request: Message
    outcome: Outcome


KEY, LEASE = b"a1", 77
PERMISSION = authpb.Permission(key=b"z")
COMPARED = pb.Compare(key=KEY, target=pb.Compare.VERSION)
WRITING = [pb.RequestOp(request_put=pb.PutRequest(key=KEY))]

TABLE: dict[str, Row] = {
    "etcdserverpb.KV/Range": Row(pb.RangeRequest(key=KEY), BY_RIGHT),
    "etcdserverpb.KV/RangeStream": Row(pb.RangeRequest(key=KEY), BY_RIGHT),
    "etcdserverpb.KV/Put": Row(pb.PutRequest(key=KEY), BY_RIGHT),
    "etcdserverpb.KV/DeleteRange": Row(pb.DeleteRangeRequest(key=b"a9"), BY_RIGHT),
    "etcdserverpb.KV/Txn": Row(pb.TxnRequest(compare=[COMPARED], success=WRITING), BY_RIGHT),
    "etcdserverpb.KV/Compact": Row(pb.CompactionRequest(revision=1), ROOT),
    "etcdserverpb.Watch/Watch": Row(
        pb.WatchRequest(create_request=pb.WatchCreateRequest(key=KEY)), BY_RIGHT
    ),
    "etcdserverpb.Lease/LeaseGrant": Row(pb.LeaseGrantRequest(TTL=60), KNOWN),
    "etcdserverpb.Lease/LeaseRevoke": Row(pb.LeaseRevokeRequest(ID=LEASE), BY_RIGHT),
    "etcdserverpb.Lease/LeaseKeepAlive": Row(pb.LeaseKeepAliveRequest(ID=LEASE), BY_RIGHT),
    "etcdserverpb.Lease/LeaseTimeToLive": Row(
        pb.LeaseTimeToLiveRequest(ID=LEASE, keys=True), BY_RIGHT
    ),
    "etcdserverpb.Lease/LeaseLeases": Row(pb.LeaseLeasesRequest(), BY_RIGHT),
    "etcdserverpb.Cluster/MemberList": Row(pb.MemberListRequest(linearizable=True), KNOWN),
    "etcdserverpb.Cluster/MemberAdd": Row(pb.MemberAddRequest(peerURLs=["http://x:1"]), ROOT),
    "learnerpb.Learners/Add": Row(pb.MemberAddRequest(peerURLs=["http://y:1"]), ROOT),
    "learnerpb.Learners/AddReplica": Row(
        learnerpb.AddReplicaRequest(peerURLs=["http://z:1"]), ROOT
    ),
    "etcdserverpb.Cluster/MemberRemove": Row(pb.MemberRemoveRequest(ID=9), ROOT),
    "etcdserverpb.Cluster/MemberUpdate": Row(pb.MemberUpdateRequest(ID=9), ROOT),
    "etcdserverpb.Cluster/MemberPromote": Row(pb.MemberPromoteRequest(ID=9), ROOT),
    "etcdserverpb.Maintenance/Alarm": Row(pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE), ROOT),
    "etcdserverpb.Maintenance/Status": Row(pb.StatusRequest(), KNOWN),
    "etcdserverpb.Maintenance/Defragment": Row(pb.DefragmentRequest(), ROOT),
    "etcdserverpb.Maintenance/Hash": Row(pb.HashRequest(), ROOT),
    "etcdserverpb.Maintenance/HashKV": Row(pb.HashKVRequest(), ROOT),
    "etcdserverpb.Maintenance/Snapshot": Row(pb.SnapshotRequest(), ROOT),
    "etcdserverpb.Maintenance/MoveLeader": Row(pb.MoveLeaderRequest(targetID=9), ROOT),
    "etcdserverpb.Maintenance/Downgrade": Row(
        pb.DowngradeRequest(action=pb.DowngradeRequest.VALIDATE, version="3.5.0"), ROOT
    ),
    "etcdserverpb.Auth/Authenticate": Row(
        pb.AuthenticateRequest(name="bob", password=PASSWORDS["bob"]), ANYBODY
    ),
    "etcdserverpb.Auth/AuthStatus": Row(pb.AuthStatusRequest(), NO_LIAR),
    "etcdserverpb.Auth/AuthEnable": Row(pb.AuthEnableRequest(), ROOT),
    "etcdserverpb.Auth/AuthDisable": Row(pb.AuthDisableRequest(), ROOT),
    "etcdserverpb.Auth/UserAdd": Row(pb.AuthUserAddRequest(name="new", password="p"), ROOT),
    "etcdserverpb.Auth/UserGet": Row(pb.AuthUserGetRequest(name="alice"), BY_RIGHT),
    "etcdserverpb.Auth/UserList": Row(pb.AuthUserListRequest(), ROOT),
    "etcdserverpb.Auth/UserDelete": Row(pb.AuthUserDeleteRequest(name="alice"), ROOT),
    "etcdserverpb.Auth/UserChangePassword": Row(
        pb.AuthUserChangePasswordRequest(name="alice", password="p"), ROOT
    ),
    "etcdserverpb.Auth/UserGrantRole": Row(
        pb.AuthUserGrantRoleRequest(user="alice", role="root"), ROOT
    ),
    "etcdserverpb.Auth/UserRevokeRole": Row(
        pb.AuthUserRevokeRoleRequest(name="alice", role="r"), ROOT
    ),
    "etcdserverpb.Auth/RoleAdd": Row(pb.AuthRoleAddRequest(name="new"), ROOT),
    "etcdserverpb.Auth/RoleGet": Row(pb.AuthRoleGetRequest(role="r"), BY_RIGHT),
    "etcdserverpb.Auth/RoleList": Row(pb.AuthRoleListRequest(), ROOT),
    "etcdserverpb.Auth/RoleDelete": Row(pb.AuthRoleDeleteRequest(role="r"), ROOT),
    "etcdserverpb.Auth/RoleGrantPermission": Row(
        pb.AuthRoleGrantPermissionRequest(name="r", perm=PERMISSION), ROOT
    ),
    "etcdserverpb.Auth/RoleRevokePermission": Row(
        pb.AuthRoleRevokePermissionRequest(role="r", key=b"a", range_end=b"b"), ROOT
    ),
    "monitorpb.Monitor/Clients": Row(monitorpb.ClientsRequest(), ROOT),
    "monitorpb.Monitor/Identify": Row(monitorpb.IdentifyRequest(), KNOWN),
    "monitorpb.Monitor/Metrics": Row(monitorpb.MetricsRequest(), KNOWN),
    "monitorpb.Monitor/ProbeVoters": Row(monitorpb.ProbeVotersRequest(), KNOWN),
    "quotapb.Quotas/Set": Row(quotapb.SetRequest(prefix=KEY, max_keys=1), ROOT),
    "quotapb.Quotas/Remove": Row(quotapb.RemoveRequest(prefix=KEY), ROOT),
    "quotapb.Quotas/List": Row(quotapb.ListRequest(), ROOT),
    # Made of puts, ranges and watches of keys under the given one.
    "v3lockpb.Lock/Lock": Row(v3lockpb.LockRequest(name=KEY, lease=LEASE), BY_RIGHT),
    "v3lockpb.Lock/Unlock": Row(v3lockpb.UnlockRequest(key=KEY), BY_RIGHT),
    "v3electionpb.Election/Campaign": Row(
        v3electionpb.CampaignRequest(name=KEY, lease=LEASE), BY_RIGHT
    ),
    "v3electionpb.Election/Proclaim": Row(
        v3electionpb.ProclaimRequest(leader=v3electionpb.LeaderKey(name=KEY, key=KEY)), BY_RIGHT
    ),
    "v3electionpb.Election/Leader": Row(v3electionpb.LeaderRequest(name=KEY), BY_RIGHT),
    "v3electionpb.Election/Observe": Row(v3electionpb.LeaderRequest(name=KEY), BY_RIGHT),
    "v3electionpb.Election/Resign": Row(
        v3electionpb.ResignRequest(leader=v3electionpb.LeaderKey(name=KEY, key=KEY)), BY_RIGHT
    ),
    "grpc.health.v1.Health/Check": Row(healthpb.HealthCheckRequest(), ANYBODY),
    "grpc.health.v1.Health/List": Row(healthpb.HealthListRequest(), ANYBODY),
    "grpc.health.v1.Health/Watch": Row(healthpb.HealthCheckRequest(), ANYBODY),
    # What can be asked of the server is no secret; it need not be asked anything here.
    "grpc.reflection.v1.ServerReflection/ServerReflectionInfo": Row(pb.StatusRequest(), ANYBODY),
    "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": Row(
        pb.StatusRequest(), ANYBODY
    ),
}
