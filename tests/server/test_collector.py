"""Python's garbage collector in a member's process."""

import gc

import pytest

from trioetcd import open_node
from trioetcd.actors.mvcc.store import Store
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.memory import without_collections


async def test_no_collection_begins_while_a_member_reads_its_keys(monkeypatch: pytest.MonkeyPatch):
    """With 3,000,000 keys they took a fifth of a restart."""
    was_enabled = []
    restore = Store.restore

    def restore_and_note(*arguments):
        was_enabled.append(gc.isenabled())
        restore(*arguments)

    monkeypatch.setattr(Store, "restore", restore_and_note)
    async with open_node(NodeSettings()):
        assert gc.isenabled()
    assert was_enabled == [False]


def test_a_program_that_collects_by_itself_keeps_doing_so():
    gc.disable()
    try:
        with without_collections():
            pass
        assert not gc.isenabled()
    finally:
        gc.enable()
