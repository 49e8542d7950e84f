"""Four machines follow the manual under systemd: installation, backup, and changes of members."""

import json
from collections.abc import Sequence

from tests.machines import manual
from tests.machines.lab import Lab
from tests.machines.machine import Machine
from tests.machines.processes import report

AUDIT_LOG = "/var/log/etcd/audit.log"


def run(lab: Lab) -> None:
    with lab.machines(4) as machines:
        first, *_, added = machines
        _install(machines)
        for machine in machines[:3]:  # the next section restarts the members
            machine.shell(f"echo ETCD_AUDIT_LOG={AUDIT_LOG} >>/etc/etcd/etcd.env")
        for section in ("Back up continuously", "Save a snapshot", "A snapshot every hour"):
            manual.follow("backup.md", section, machines)
        manual.follow("members.md", "Add a member", machines)
        _check_backup_under(added, first)
        for machine in machines:
            _check_audit_log(machine, first)
        _check_restart_after_crash(machines[1], first)
        manual.follow("members.md", "Remove a member", machines)
        before = _member_ids(first)
        manual.follow("members.md", "Replace a member", machines)
        after = _member_ids(first)
        assert [name for name in before | after if before[name] != after[name]] == ["infra3"]
        manual.follow("backup.md", "Restore a cluster", machines)
        for key, value in (("greeting", "hello"), ("leader", added.name)):
            assert first.shell(f"{_ctl_at(machines[2])} get {key}") == f"{key}\n{value}\n"


def _install(machines: Sequence[Machine]) -> None:
    install = "\n".join(manual.commands("install.md", "pip install"))
    for machine in machines:
        machine.shell(install)
    for section in ("Install the program", "Certificates", "Settings", "Check the cluster"):
        manual.follow("install.md", section, machines)


def _ctl_at(member: Machine) -> str:
    return f"trioetcd ctl --command-timeout=60s --endpoints=https://{member.name}:2379"


def _member_ids(admin: Machine) -> dict[str, int]:
    members = json.loads(admin.shell("trioetcd ctl member list -w json"))["members"]
    return {one["name"]: one["ID"] for one in members}


def _check_backup_under(leader: Machine, admin: Machine) -> None:
    """Only the leader writes the archive, so a new member's sandbox matters only once it leads."""
    report(f"The backup continues with {leader.name} as the leader")
    admin.until(f"trioetcd ctl move-leader {leader.name}")
    written = json.loads(admin.shell(f"trioetcd ctl put leader {leader.name} -w json"))
    revision = written["header"]["revision"]
    admin.until(f"trioetcd util backup list /mnt/etcd-backup | grep ' to {revision},'")
    leader.shell("curl -s http://127.0.0.1:2381/metrics | grep -x 'etcd_server_is_leader 1.*'")
    admin.until("trioetcd ctl doctor")


def _check_audit_log(member: Machine, admin: Machine) -> None:
    report(f"{member.name} writes {AUDIT_LOG} from within its sandbox")
    admin.shell(f"{_ctl_at(member)} get audited")
    member.until(f"grep audited {AUDIT_LOG}")


def _check_restart_after_crash(member: Machine, admin: Machine) -> None:
    report(f"systemd restarts {member.name} after a crash")
    member.shell("systemctl kill --signal=KILL trioetcd")
    member.until("""
        test $(systemctl show --value --property=NRestarts trioetcd) = 1
        systemctl is-active trioetcd
    """)
    admin.until("trioetcd ctl endpoint health --cluster")
