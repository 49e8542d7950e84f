"""Changes the membership of a cluster that runs in memory."""

import trio

from tests.server.peer.cluster import PATIENCE, Cluster, Member
from trioetcd.wire.pb import etcdserverpb

ADD = "/etcdserverpb.Cluster/MemberAdd"
REMOVE = "/etcdserverpb.Cluster/MemberRemove"


async def add_member(cluster: Cluster, name: str, *, learner: bool = False) -> Member:
    """Have it added, and start it."""
    await trio.sleep(6)  # connections count once they are five seconds old
    through = cluster.running[0]
    request = etcdserverpb.MemberAddRequest(peerURLs=[f"http://{name}:2380"], isLearner=learner)
    added = await through.caller.call(ADD, request, etcdserverpb.MemberAddResponse)
    assert not isinstance(added, str), added
    member = cluster.add(cluster.settings(name, [*cluster.members, name], joins=True))
    with trio.fail_after(PATIENCE):
        await member.start()
    assert member.node is not None
    assert member.node.member_id == added.member.ID
    return member
