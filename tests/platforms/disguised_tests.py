"""The tests that look at the disguise, under which test_platforms.py runs them."""

from __future__ import annotations

import pytest

import trioetcd
from tests.platforms.disguise import full_syncs
from trioetcd.testing import serve
from trioetcd.wire.support import portability


@pytest.mark.skipif(portability.NAME != "darwin", reason="only macOS")
def test_a_write_is_acknowledged_after_a_full_sync(tmp_path):
    settings = trioetcd.NodeSettings(data_dir=tmp_path)
    with serve(settings=settings) as server:
        full_syncs.clear()
        server.client.put("a", 1)
        assert full_syncs
        server.client.maintenance.defragment()
    with serve(settings=settings) as server:
        assert server.client.text("a") == "1"
