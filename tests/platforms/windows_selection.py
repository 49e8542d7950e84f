"""A pytest plugin for Windows: it says which tests apply there, and why the others do not."""

import re

import pytest

OWN_FILES = ["tests/platforms/portable_tests.py", "tests/platforms/windows_tests.py"]
# What a run without paths collects.
PATHS = [
    *OWN_FILES,
    *(f"tests/{name}" for name in ("client", "blocking", "compat", "testing", "embedding")),
    *("tests/wire/tls", "tests/cli/ctl", "tests/cli/tools"),
]
# The sweep runs the quick tests of all paths, and also the slow tests of these files.
WHOLE_FILES = [
    *OWN_FILES,
    *(f"tests/client/lifecycle/test_{name}.py" for name in ("exit_handlers", "matrix", "signals")),
    "tests/client/lifecycle/test_test_tools.py",
]
# Parts of the paths or IDs of the tests that are left out, by what those tests need.
NEEDS = {
    "fork": ["fork", "a_child_process_has_its_own", "blocks_stay_with_the_process"],
    "the signals of Unix": [
        *("sigterm", "blocking/faults/test_semaphore.py", "blocking/faults/test_processes.py"),
        *("lifecycle/test_other_handlers.py", "lifecycle/test_process_pools.py"),
        *("ctl/test_lock_command.py", "ctl/test_command_inheritance.py"),
        *("wherever_it_", "true_at_once_after_a_pause", "jobs_end_in_the_same_way_on_etcd"),
        *("ctrl_c_ends_the_wait", "ctrl_c_ends_a_call_that_waits", "ctrl_c_interrupts_the_wait"),
    ],
    "the source tree": [
        *(f"lifecycle/test_{name}.py" for name in ("imports", "planted", "reloaders")),
        *(f"ctl/test_{name}.py" for name in ("hint_limits", "partitioned_member", "replay")),
        *("ctl/test_watchdog.py", "tools/jobs/test_metrics.py"),
        *("testing/test_installation.py", "recipes/test_durations.py"),
    ],
    "Unix sockets": ["unix_socket", "an_error_says_what_may_help"],
    "the files or paths of Unix": [
        *("for_its_owner_only", "installed_python_etcd3_is_named", "only_a_file_is_replaced"),
        *("certificates_are_found_from_the_file", "discovery_without_a_name_server"),
    ],
    "a data directory": [
        *("a_cluster_on_disk", "files_of_a_member_are_in_the_home", "node_open_the_same_data"),
    ],
    "other programs or libraries": ["uvloop", "django", "fastapi", "tools/ui", "tools/doctor"],
}
_LEFT_OUT = re.compile("|".join(re.escape(part) for parts in NEEDS.values() for part in parts))


def pytest_configure(config):
    config.addinivalue_line("markers", "windows: runs under Wine in the sweep, even if slow")
    if config.args_source is pytest.Config.ArgsSource.TESTPATHS:
        config.args[:] = PATHS


def pytest_ignore_collect(collection_path, config):
    path = collection_path.as_posix().removeprefix(config.rootpath.as_posix())
    return True if _LEFT_OUT.search(path) else None


def pytest_itemcollected(item):
    if item.nodeid.partition("::")[0] in WHOLE_FILES:
        item.add_marker("windows")
    for what, parts in NEEDS.items():
        if any(part in item.nodeid for part in parts):
            item.add_marker(pytest.mark.skip(f"needs {what}"))
