"""All kinds of fault that a simulation can choose from, by name."""

from functools import partial

from tests.sim.faults import compactions, disks, links, moments, processes, volumes
from tests.sim.faults.injector import Kind

FAULTS = {
    "power-failure": Kind(moments.lose_power_together, aimed=3),
    "deposed-leader": Kind(
        moments.depose_leader, voters=3, aimed=4, favours=("replicas",), favoured_share=0.3
    ),
    "disturbed-election": Kind(moments.disturb_election, voters=3, aimed=3),
    "left-behind": Kind(
        moments.leave_behind,
        voters=3,
        aimed=2,
        favours=("short-log", "watches"),
        favoured_share=0.85,
    ),
    "untimely-wipe": Kind(volumes.wipe_untimely, voters=3, aimed=1),
    "crash-in-compaction": Kind(compactions.crash_during_compaction, voters=3, aimed=1),
    "damage-in-compaction": Kind(
        compactions.damage_during_compaction, voters=3, excludes="real-storage"
    ),
    "power-loss": Kind(processes.lose_power),
    "torn-write": Kind(processes.lose_power_during_write),
    "kill": Kind(processes.kill),
    "stop": Kind(processes.stop),
    "pause": Kind(processes.pause),
    "starvation": Kind(processes.starve),
    "move-leader": Kind(processes.move_leader, voters=3),
    "slow-sync": Kind(disks.slow_sync),
    "hung-disk": Kind(disks.hang, excludes="auto-reclaim"),
    "hung-database": Kind(disks.hang_database, excludes="auto-reclaim"),
    "low-disk": Kind(disks.run_low),
    "full-disk": Kind(disks.fill),
    "failed-sync": Kind(disks.fail_sync),
    "failed-log-write": Kind(partial(disks.fail_writes, "*/wal*")),
    "failed-database-write": Kind(partial(disks.fail_writes, "*/snap/db")),
    "failed-snapshot-write": Kind(partial(disks.fail_writes, "*.snap*"), needs="short-log"),
    "failed-identity-write": Kind(partial(disks.fail_writes, "*/identity*"), voters=3),
    "failed-write": Kind(disks.fail_writes_to_any_file),
    "backup-outage": Kind(disks.lose_backup_destination, needs="backup"),
    "flipped-bit": Kind(volumes.flip_bit, voters=3, excludes="real-storage"),
    "truncated-log": Kind(volumes.truncate_log, voters=3),
    "wiped-volume": Kind(volumes.wipe, voters=3),
    "old-volume": Kind(volumes.bring_back_old_volume, voters=3, excludes="real-storage"),
    "rollback": Kind(volumes.roll_back, voters=3, excludes="real-storage"),
    "replace-member": Kind(volumes.replace_member, voters=3),
    "isolation": Kind(links.isolate, voters=3),
    "partition": Kind(links.partition, voters=3),
    "slow-link": Kind(links.slow_down),
    "cut-clients": Kind(links.cut_clients),
    "one-way-dialing": Kind(links.block_dialing, voters=3),
    "slow-dns": Kind(links.slow_dns, voters=3),
    "stale-dns": Kind(links.stale_dns, voters=3),
}
