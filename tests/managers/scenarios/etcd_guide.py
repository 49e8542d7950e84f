"""The procedures that operators follow by hand.

Source: etcd's operations guide, chapters "Runtime reconfiguration", "Disaster recovery" and
"Transport security model".
"""

from tests.managers.cluster import Cluster
from tests.managers.machines import Machine, listing


def _start(machine: Machine, **flags: str) -> None:
    machine.start(initial_advertise_peer_urls=machine.url, **flags)


async def _create(cluster: Cluster, size: int, *, with_certificates: bool = False) -> list[Machine]:
    members = cluster.machines(size)
    for machine in members:
        machine.has_certificate = with_certificates
        _start(machine, initial_cluster=listing(*members))
    await cluster.check(members)
    return members


async def _add(cluster: Cluster, members: list[Machine], *, learner: bool = False) -> Machine:
    [new] = cluster.machines(1)
    await cluster.add(members[0], new, learner=learner)
    _start(new, initial_cluster=listing(*members, new), initial_cluster_state="existing")
    return new


async def _update_all_and_restart(cluster: Cluster, members: list[Machine]) -> None:
    for machine in members:
        await cluster.update(machine)
        await cluster.check_keys(members)
    for machine in members:
        await machine.kill()
        _start(machine)
        await cluster.check(members)


async def _clone(cluster: Cluster, size: int, **flags: str) -> None:
    production = await _create(cluster, size)
    await production[0].stop()
    staging, clone = cluster.fork(), cluster.copy_of(production[0])
    _start(production[0])
    _start(clone, **flags)
    await staging.update(clone)
    await staging.check([clone, await _add(staging, [clone])])
    await cluster.check(production)


async def replace_a_failed_member(cluster: Cluster) -> None:
    failed, *others = await _create(cluster, 3)
    await failed.kill()
    await cluster.write(others[0])
    await cluster.remove(others[0], failed)
    new = await _add(cluster, others, learner=True)
    await cluster.promote(others[0], new)
    await cluster.check([*others, new])


async def move_a_member(cluster: Cluster) -> None:
    old, *others = await _create(cluster, 3)
    [new] = cluster.machines(1)
    await cluster.update(old, new.url)
    await old.stop()
    new.name = old.name
    new.copy_data(old)
    _start(new)
    await cluster.check([new, *others])


async def change_all_ports(cluster: Cluster) -> None:
    members = await _create(cluster, 3)
    for machine in members:
        machine.address = machine.new_address()
    await _update_all_and_restart(cluster, members)


async def turn_tls_on(cluster: Cluster) -> None:
    members = await _create(cluster, 3, with_certificates=True)
    for machine in members:
        machine.scheme = "https"
    await _update_all_and_restart(cluster, members)


async def turn_tls_on_with_new_certificates(cluster: Cluster) -> None:
    """The members get their certificates only when they restart, so a majority restarts at once."""
    *majority, last = members = await _create(cluster, 3)
    for machine in members:
        machine.scheme = "https"
        await cluster.update(machine)
    await cluster.check(members)
    for machine in majority:
        await machine.kill()
    for machine in majority:
        _start(machine)
    await cluster.check_keys(majority)
    await last.kill()
    _start(last)
    await cluster.check(members)


async def take_back_a_mistyped_url(cluster: Cluster) -> None:
    first, _ = members = await _create(cluster, 2)
    await cluster.update(first, f"{first.scheme}://{first.new_address()}")
    await cluster.check_keys(members)
    await cluster.update(first)
    await cluster.check(members)


async def force_a_survivor(cluster: Cluster) -> None:
    survivor, *_ = members = await _create(cluster, 3)
    for machine in members:
        await machine.stop()
    _start(survivor, force_new_cluster="true")
    await cluster.check([survivor, await _add(cluster, [survivor])])


async def restore_next_to_production(cluster: Cluster) -> None:
    production = await _create(cluster, 1)
    snapshot, staging = await cluster.snapshot(production[0]), cluster.fork()
    await cluster.write(production[0])
    members = staging.machines(3)
    for machine in members:
        own = {"name": machine.name, "initial_advertise_peer_urls": machine.url}
        await staging.restore(machine, snapshot, initial_cluster=listing(*members), **own)
        _start(machine)
    await staging.check(members)
    await cluster.check(production)


async def clone_a_single_member(cluster: Cluster) -> None:
    await _clone(cluster, 1)


async def force_a_clone_of_a_single_member(cluster: Cluster) -> None:
    await _clone(cluster, 1, force_new_cluster="true")


async def force_a_clone_of_one_of_three(cluster: Cluster) -> None:
    await _clone(cluster, 3, force_new_cluster="true")
