"""Each client, while it waits, holds a lock or runs jobs, against each way in which it can end."""

import pytest
import trio

from tests.client.conftest import SERVERS, open_server
from tests.client.lifecycle.guarantees import STATUS, check_jobs, check_locks
from tests.client.lifecycle.process import CLIENTS

pytestmark = pytest.mark.realtime


@pytest.mark.parametrize("ending", STATUS)
@pytest.mark.parametrize("activity", ["waits", "holds"])
@pytest.mark.parametrize("kind", CLIENTS)
def test_a_process_leaves_no_lock_behind(server, kind, activity, ending):
    check_locks(server, kind, activity, ending)


@pytest.mark.parametrize("ending", STATUS)
@pytest.mark.parametrize("kind", CLIENTS)
def test_jobs_finish_or_are_cut_off_in_order(server, kind, ending):
    check_jobs(server.url, kind, ending)


@pytest.mark.parametrize("kind", CLIENTS)
async def test_jobs_end_in_the_same_way_on_etcd(kind, tmp_path):
    async with open_server(*SERVERS[-1].values, tmp_path) as url:
        await trio.to_thread.run_sync(check_jobs, url, kind, "sigterm")
