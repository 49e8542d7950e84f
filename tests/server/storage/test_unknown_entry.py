"""A member whose log has an entry that it does not know stops, each time it is started."""

from contextlib import suppress
from pathlib import Path

import pytest
import trio

from tests.seams import open_node
from trioetcd.actors.apply.v2_request import UnknownEntry
from trioetcd.errors import Stopped
from trioetcd.server.config.node_settings import NodeSettings

UNKNOWN_KIND = b"\x92\xbf\x02\x00"  # an empty field 5106


@pytest.mark.slow
async def test_it_says_why_and_leaves_the_data_as_they_were(tmp_path: Path):
    settings = NodeSettings(data_dir=tmp_path)
    with pytest.RaisesGroup(
        pytest.RaisesGroup(pytest.RaisesExc(UnknownEntry, match="its request is of unknown kind"))
    ):
        async with open_node(settings) as node, node.client() as client:
            await client.put("a", "1")
            await node.parts.backend.flush()
            before = node.parts.rows.applied_index
            with suppress(Stopped):
                await node.parts.proposals.propose_entry(UNKNOWN_KIND)
            await trio.sleep_forever()
    with pytest.RaisesGroup(
        pytest.RaisesGroup(pytest.RaisesExc(UnknownEntry, match=f"log entry {before + 1} "))
    ):
        async with open_node(settings):
            pass
