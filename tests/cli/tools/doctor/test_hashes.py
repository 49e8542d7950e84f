"""The hashes that `doctor` asks for can be compared."""

from trioetcd.cli.tools.monitor.cluster_facts import ClusterFacts, MemberFacts
from trioetcd.cli.tools.monitor.gathering import add_hashes
from trioetcd.wire.pb import etcdserverpb as pb

LATEST, EARLIER = 877, 788  # compactions; nothing was written after the latest


class Members:
    """The one named "keeps" has the hash from before its compaction, as etcd does."""

    has_own_limit = True

    async def call_at(self, endpoint, path, request, kind):
        is_kept = endpoint == "keeps" and request.revision == LATEST
        compacted = EARLIER if is_kept else LATEST
        return kind(header={"revision": LATEST}, hash=compacted, compact_revision=compacted)


async def test_members_are_compared_after_a_compaction_at_the_current_revision():
    places = [MemberFacts(name) for name in ("keeps", "other")]
    for one in places:
        one.status = pb.StatusResponse(header={"revision": LATEST})
    await add_hashes(Members(), ClusterFacts(members=places))
    assert [one.hash for one in places] == [(LATEST, LATEST, LATEST)] * 2
