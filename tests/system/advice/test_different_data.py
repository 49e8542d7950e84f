"""Advice on a member whose keys differ from those of the majority."""

import json
from contextlib import closing

import pytest

from tests.cli.ctl.terminal import Terminal
from tests.interop.processes import running
from tests.polling import until
from tests.system.advice.operator import ctl, data_of, operating, util
from tests.system.cluster import Member
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.wire.errors import MemberDiffers


def falsify(member: Member) -> None:
    """Change a value of a stopped member, with valid checksums, as a bug would."""
    with closing(LMDBEngine(data_of(member) / "member" / "snap")) as engine:
        rows = [(at, row) for at, row in engine.scan(KEY, b"", None, 10_000) if b"right" in row]
        engine.begin()
        engine.write(KEY, [(at, row.replace(b"right", b"wrong")) for at, row in rows])
        engine.commit()


async def refuses_clients(member: Member) -> bool:
    status = await member.status()
    return status is not None and MemberDiffers.text in status.errors


@pytest.mark.slow
async def test_an_outvoted_member_is_saved_read_and_replaced(tmp_path):
    async with operating(tmp_path, 3) as operator:
        operator.cluster.has_failed_check = True  # the logs report the difference
        first, second, odd = operator.members
        await operator.serve(first, second, odd)
        await ctl(odd, "put", "key", "right")
        await operator.stop(odd)
        falsify(odd)
        await operator.serve(odd)
        await operator.cluster.move_leader(odd)
        await until(lambda: refuses_clients(odd))
        # The refusal does not wait for the disk, and only a stored one outlasts a kill.
        await until(lambda: b"is_outvoted" in (data_of(odd) / "member/identity").read_bytes())
        await odd.end()
        operator.start(odd)
        await until(lambda: odd.status())
        assert await refuses_clients(odd)
        await operator.expect_writes(first, second)

        async def run(member: Member, *words: object):
            return await Terminal(None).run(f"--endpoints={member.address}", *map(str, words))

        report = await run(first, "doctor", "-w=json")
        [found] = [one for one in json.loads(report.out) if "differs" in one["what"]]
        assert (report.status, "it refuses clients" in found["evidence"]) == (2, True)
        advice = "\n".join(found["mend"])
        assert "save a snapshot of every member" in advice
        assert "start it with an empty data directory, --join and --replace" in advice
        assert (await run(first, "doctor", f"--can-stop={second.name}")).status == 1

        files = {one: tmp_path / f"{one.name}.db" for one in operator.members}
        saves = [await run(one, "snapshot", "save", file) for one, file in files.items()]
        assert [one.status for one in saves] == [0, 0, 3]
        await util("snapshot", "restore", files[odd], f"--data-dir={tmp_path}/reader/data")
        with running("trioetcd", tmp_path / "reader") as reader:
            assert (await run(reader, "get", "key")).out == "key\nwrong\n"

        await operator.stop(odd)
        operator.move_away(data_of(odd))
        odd.flags = ["--initial-cluster=", f"--join=http://{first.address}", "--replace"]
        await operator.serve(odd)
        assert await ctl(odd, "get", "key") == "key\nright\n"
