"""The internal modules that have moved since the last release, as replacements in its tests."""

_CTL, _TOOLS = "trioetcd.cli.ctl", "trioetcd.cli.tools"
_MONITOR = f"{_TOOLS}.monitor"
_PORTABILITY = "trioetcd.wire.support.portability"

MOVED = {
    **{
        f"{_CTL}.{name}": f"{_TOOLS}.{name}"
        for name in ("attribution", "doctor", "du", "jobs", "monitor", "ui", "undo")
    },
    f"{_CTL}.commands import export_import": f"{_TOOLS}.export import export_import",
    f"{_CTL}.commands.export_": f"{_TOOLS}.export.export_",
    f"{_CTL}.commands.import_": f"{_TOOLS}.export.import_",
    f"{_CTL}.output.kubernetes": f"{_TOOLS}.values.kubernetes",
    f"{_CTL}.output.value_views": f"{_TOOLS}.values.value_views",
    '"cli" / "ctl" / "ui"': '"cli" / "tools" / "ui"',
    "cluster_facts import (\n    GO,\n    HIDDEN_BY_PROXY,\n    OTHER_MEMBER,\n": (
        "member_endpoints import HIDDEN_BY_PROXY, OTHER_MEMBER\n"
        f"from {_CTL}.prometheus import GO\nfrom {_MONITOR}.cluster_facts import (\n"
    ),
    "cluster_facts import (\n    HIDDEN_BY_PROXY,\n": (
        f"member_endpoints import HIDDEN_BY_PROXY\nfrom {_MONITOR}.cluster_facts import (\n"
    ),
    "MemberFacts, add_hashes": f"MemberFacts\nfrom {_MONITOR}.gathering import add_hashes",
    "cluster_facts.add_hashes": "gathering.add_hashes",
    'cluster_facts, "unreachable_reason"': f'"{_MONITOR}.member_endpoints.unreachable_reason"',
    'portability, "CAN_STORE': f'"{_PORTABILITY}.os_files.CAN_STORE',
    'portability, "suspended_seconds"': f'"{_PORTABILITY}.os_processes.suspended_seconds"',
    "portability.suspended_seconds()": "portability.os_processes.suspended_seconds()",
    "portability.memory_wiped_on_fork =": (
        f"from {_PORTABILITY} import os_processes; os_processes.memory_wiped_on_fork ="
    ),
    'portability, "write_back"': 'portability.os_files, "write_back"',
    "portability.write_back": "portability.os_files.write_back",
}
