"""Faults of the network and of DNS."""

import math
from itertools import permutations

from tests.sim.faults.injector import Fault
from trioetcd.testing.network import Route

type Routes = list[tuple[str, str]]  # sources and targets

SLOW_LOOKUP_SECONDS = (0.5, 5.0, 5.0)  # a resolver waits 5 s for a silent DNS server


async def isolate(fault: Fault) -> None:
    """Cut one member off from all others, in one direction or both."""
    outgoing = _routes_from(fault, fault.choose().name)
    incoming = _reversed(outgoing)
    await _cut(fault, fault.rng.choice((outgoing, incoming, outgoing + incoming)))


async def partition(fault: Fault) -> None:
    """Cut some of the routes between members, chosen at random."""
    routes = permutations([one.name for one in fault.cluster.members], 2)
    await _cut(fault, [route for route in routes if fault.rng.random() < 0.4])


async def cut_clients(fault: Fault) -> None:
    name = fault.choose().name
    incoming = [(client, name) for client in fault.cluster.client_hosts]
    await _cut(fault, fault.rng.choice((incoming, incoming + _reversed(incoming))))


async def _cut(fault: Fault, routes: Routes) -> None:
    fault.note(f"cuts {routes}")
    _measure_traffic(fault, routes)
    for source, target in routes:
        fault.network.cut([source], [target], one_way=True)
    await fault.last(8)
    fault.network.heal(routes)


async def slow_down(fault: Fault) -> None:
    """Give one member's routes delay, loss and little bandwidth."""
    name, rng, network = fault.choose().name, fault.rng, fault.network
    bad = Route(
        delay=rng.uniform(0.01, 0.4),
        jitter=rng.uniform(0, 0.4),
        loss=rng.choice((0.0, 0.05, 0.3)),
        bytes_per_second=rng.choice((math.inf, 20_000.0)),
    )
    fault.note(str(bad))
    routes = _routes_from(fault, name) or [(name, one) for one in fault.cluster.client_hosts]
    routes += _reversed(routes)
    _measure_traffic(fault, routes)
    for route in routes:
        network.change(*route, bad)
    await fault.last(6)
    for route in routes:
        network.change(*route, network.usual)


async def block_dialing(fault: Fault) -> None:
    """Put a member behind a firewall that lets connections be opened in one direction only."""
    network, outgoing = fault.network, _routes_from(fault, fault.choose().name)
    routes = fault.rng.choice((outgoing, _reversed(outgoing)))
    fault.note(f"blocks {routes}")
    fault.measure(lambda: network.counters.blocked_dials)
    for route in routes:
        network.block_dialing(*route)
        network.disconnect(*route)
    await fault.last(12)
    for route in routes:
        network.allow_dialing(*route)


async def slow_dns(fault: Fault) -> None:
    """Delay all members' lookups, and restart one member, so that new connections are needed."""
    member, dns = fault.choose(), fault.network.dns
    seconds = fault.rng.choice(SLOW_LOOKUP_SECONDS)
    fault.measure(lambda: dns.slow_lookups)
    async with fault.downtime(member, member.kill):
        dns.delays = {one.name: seconds for one in fault.cluster.members}
    await fault.last(12)
    dns.delays = {}


async def stale_dns(fault: Fault) -> None:
    """Restart a member at a new address, while the other members still get the old one."""
    member, dns = fault.choose(), fault.network.dns
    others = [one.name for one in fault.cluster.members if one is not member]
    fault.measure(lambda: dns.stale_answers)
    async with fault.downtime(member, member.kill):
        dns.move(member.name, stale_for=others)
    await fault.last(12)
    for other in others:
        dns.refresh(other, member.name)


def _routes_from(fault: Fault, name: str) -> Routes:
    return [(name, one.name) for one in fault.cluster.members if one.name != name]


def _reversed(routes: Routes) -> Routes:
    return [(target, source) for source, target in routes]


def _measure_traffic(fault: Fault, routes: Routes) -> None:
    fault.measure(lambda: sum(fault.network.packets[route] for route in routes))
