"""Where a member refuses although etcd serves, its message names a remedy that works."""

from functools import partial

import pytest
import trio

from tests.sim.checks.violations import LostWrite
from tests.sim.damage.healing import damage
from tests.sim.damage.images import Image
from tests.sim.operators.simulation import run_production
from tests.sim.operators.stories import expect_no_write, grow, refused_clone, roll_back, stop, wipe
from tests.sim.restores import restore_member, snapshot_of
from trioetcd.testing.trace import Trace

STORIES = {}


def follows(message: str, *, members: int = 3):
    def register(play):
        STORIES[play.__name__] = play, message, members
        return play

    return register


def start(*machines) -> None:
    for machine in machines:
        machine.start()


@follows("does not expect it")
async def reinstall(operator, site, refuses):
    """An empty member starts with a new `--initial-cluster-token` next to old members.

    Without the refusal, two clusters serve the same clients, and each lacks the other's writes.
    """
    first, *old = site.machines
    await wipe(first)
    for machine in site.machines:
        machine.configure(cluster_token="new")
    first.start()
    await refuses(first, "stop all old members, delete data/member/identity, and restart this one")
    for machine in old:
        await wipe(machine)
    await damage(first.member, "identity")
    start(first, old[0])
    site.machines, site.acknowledged = [first, old[0]], set()


@follows("another process runs as this member")
async def move_without_update(operator, site, refuses):
    """A member was moved without `member update`, and its old machine has run since.

    Without the refusal, the new machine votes without the writes that the old machine has
    acknowledged.
    """
    old = site.machines.pop()
    await old.stop()
    new = operator.copy_of(old)
    new.start()
    await site.require_write(new)
    old.start()
    await trio.sleep(5)
    await old.stop()
    await refuses(new, "list its URL with `trioetcd ctl member update`")
    await site.require("MemberUpdate", ID=new.id, peerURLs=[new.url])
    site.machines.append(new)


@follows("another process runs as this member")
async def clone(operator, site, refuses):
    """A copy of a data directory has run without `--force-new-cluster`, and so as a second process
    of a member. That member is down now.

    Without the refusal, the second process and a member that is behind elect a leader without the
    latest writes.
    """
    await trio.sleep(1)
    original = site.machines[0]
    copy = await refused_clone(operator, original)
    await stop(original, copy)
    copy.start()
    await refuses(copy, "Clone a data directory")
    staging = site.copy("staging", [copy])
    await operator.force(staging)
    await staging.check()
    original.start()


@follows("takes part only once the other voters have a leader")
async def clones_replace_two_members(operator, site, refuses):
    """A refused second process takes its original's place, and the other voters have no leader.

    Without the refusal, the process votes without the writes that its original has acknowledged.
    """
    intact, *replaced = site.machines
    clones = {one: await refused_clone(operator, one) for one in replaced}
    await stop(*clones.values(), *replaced)
    await roll_back({one: Image.of(copy.member) for one, copy in clones.items()})
    await trio.sleep(3)
    start(*replaced)
    await refuses(replaced[0], "The majority is lost")
    await operator.continue_alone(site, intact)


@follows("lists this member at other peer URLs")
async def reboot_after_update(operator, site, refuses):
    """A member restarts at its old address after a `member update`.

    Without the refusal, the old and the new machine of one member vote in different majorities.
    """
    moved, url = site.machines[0], "http://m1:3000"
    await site.require("MemberUpdate", ID=moved.id, peerURLs=[url])
    await trio.sleep(1)
    await moved.stop()
    moved.start()
    await refuses(moved, f"start it with --initial-advertise-peer-urls={url}")
    await moved.stop()
    moved.next_url = url
    moved.start()


@follows("if no majority has its data")
async def two_are_wiped(operator, site, refuses):
    """Two of three members have lost their data.

    Without the refusal, the empty members outvote the third, or the cluster silently continues
    without the writes that only they had.
    """
    await trio.sleep(1)
    intact, *wiped = site.machines
    for machine in wiped:
        await wipe(machine)
    start(*wiped)
    await refuses(wiped[0], "with --force-new-cluster, and let the others join it")
    await intact.stop()
    await operator.start_forced(intact)
    for machine in wiped:
        await wipe(machine)
    for machine in wiped:
        machine.configure(join=intact.member.settings.client_urls)
        machine.start()
        await site.require_write(machine)


@follows("has seen it run but has no leader", members=1)
async def first_is_wiped(operator, site, refuses):
    """A member that began alone has lost its data, and its peers have no leader.

    Without the refusal, it begins an empty cluster, whose writes the real cluster never gets.
    """
    [first], later = site.voters, await grow(operator, site, 2)
    await stop(later[0])
    await wipe(first)
    first.start()
    await refuses(first, "start the other members of that cluster")
    later[0].start()


@follows("before it bootstrapped again", members=1)
async def first_bootstraps_again(operator, site, refuses):
    """A member that began alone has bootstrapped again while its peers were down, and has met one
    of them since.

    Without the refusal, it accepts further writes that the real cluster never gets.
    """
    [first], later = site.voters, await grow(operator, site, 2)
    await stop(*later)
    await wipe(first)
    first.start()
    await trio.sleep(3)
    start(*later)
    await refuses(first, "move this one's data directory away and start it again")
    await wipe(first)
    first.start()


@follows("no other member can heal this one", members=1)
async def single_member_without_log(operator, site, refuses):
    """The member of a single-member cluster has lost its log.

    Without the refusal, the last writes, which were only in the log, vanish without notice.
    """
    [only], backup = site.machines, await snapshot_of(site.cluster)
    await only.stop()
    await damage(only.member, "log")
    only.member.may_fail = True
    only.start()
    await refuses(only, "restore a backup")
    await restore_member(only.member, backup)
    only.start()


@follows("is a database of etcd itself", members=1)
async def snapshot_as_database(operator, site, refuses):
    """A snapshot was copied to `member/snap/db`, in place of the database.

    Without the refusal, a log is applied to a database that it does not belong to.
    """
    [only], snapshot = site.machines, await snapshot_of(site.cluster)
    await only.stop()
    only.member.disk.poke("data/member/snap/db", snapshot)
    only.member.may_fail = True
    only.start()
    await refuses(only, "use `trioetcd util snapshot restore` and a new directory")
    await restore_member(only.member, snapshot)
    only.start()


@follows("its data are an earlier copy", members=1)
async def first_is_reverted(operator, site, refuses):
    """A member runs on a copy from before its cluster grew, and the later members have no leader.

    Without the refusal, clients miss the later writes, and their new writes are set aside when the
    member rejoins.
    """
    [first], copy = site.voters, Image.of(site.machines[0].member)
    later = await grow(operator, site, 2)
    await stop(later[0])
    await roll_back({first: copy})
    first.start()
    await refuses(first, "continue with the later data, start the other members")
    later[0].start()


@follows("its data are an earlier copy", members=1)
async def lease_expires_on_copy(operator, site, refuses):
    """One of two voters runs on a copy from when it was alone, on which a client has written or a
    lease has expired.

    Without the refusal, each side has changes that the other lacks, and one side's changes would be
    dropped.
    """
    [first] = site.machines
    await site.call(first, "Lease/LeaseGrant", ID=7, TTL=5)
    site.attempted.add(b"leased")
    await site.call(first, "KV/Put", key=b"leased", lease=7)
    copy = Image.of(first.member)
    [second] = await grow(operator, site, 1)
    await site.call(first, "Lease/LeaseRevoke", ID=7)
    for _ in range(10):  # its log is the longer one
        await site.require_write(first)
    await second.stop()
    await roll_back({first: copy})
    first.start()
    await trio.sleep(10)
    second.start()
    await refuses(first, "restart that member with --force-new-cluster, and let this one join it")
    await second.stop()
    await operator.start_forced(second)
    await wipe(first)
    first.configure(join=second.member.settings.client_urls)
    first.start()


@pytest.mark.slow
@pytest.mark.parametrize("situation", STORIES)
def test_the_message_names_a_remedy_that_works(situation: str):
    story, message, members = STORIES[situation]
    lines = []

    async def refuses(site, machine, remedy: str) -> None:
        await expect_no_write(site, machine, LostWrite)
        logged = [line for line in lines if f" {machine.member.name} " in line]
        said = [*logged, str(machine.member.last_error)]
        assert any(message in line and remedy in line for line in said), said[-10:]

    async def play(operator, site):
        await story(operator, site, partial(refuses, site))
        await site.check()

    run_production(1, members, play, Trace(lines.append))
