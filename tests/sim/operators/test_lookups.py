"""A member is added by its IP address and started by name, while DNS lookups fail."""

import pytest
import trio

from tests.sim.cluster import within
from tests.sim.operators.procedures import list_each_other
from tests.sim.operators.simulation import run_production
from trioetcd.testing.trace import Trace
from trioetcd.wire.net.network import LookupFailed

pytestmark = pytest.mark.slow

FAILURE = "lookup alias: no such host"


@pytest.mark.parametrize("then", ["right address", "wrong address", "no address"])
def test_an_added_member_repeats_a_failed_lookup_and_names_it(then):
    lines, addresses = [], {}

    async def play(operator, site):
        added, dns = operator.new_machine(), site.cluster.network.dns
        look_up = dns.look_up

        async def look_up_alias(source: str, name: str) -> str:
            if name == "alias" and name not in addresses:
                raise LookupFailed(None, FAILURE)
            return await look_up(source, addresses.get(name, name))

        dns.look_up = look_up_alias
        await site.require("MemberAdd", peerURLs=[added.url])
        site.machines.append(added)
        added.listed_url = "http://alias:2380"
        list_each_other(site.machines)
        added.configure(joins=True)
        added.start()
        await trio.sleep(10)
        assert added.member.is_up, added.member.last_error
        assert any("waiting to start" in line and FAILURE in line for line in lines)

        if then == "right address":
            addresses["alias"] = added.member.name
            return await site.check()
        if then == "wrong address":
            addresses["alias"] = "elsewhere"
        with within(30 if then == "no address" else 3, "the refusal"):
            await added.member.ended()
        assert "unmatched member" in str(added.member.last_error)
        assert (FAILURE in str(added.member.last_error)) == (then == "no address")

    run_production(1, 1, play, Trace(lines.append))
