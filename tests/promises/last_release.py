"""Prepares a checkout in which the last release's own tests run on today's package.

A commit that changes a behaviour usually changes its test too, so today's tests cannot show that
users' programs still work.  The released tests can.  If one of them fails, a promise is broken,
unless one of the lists below explains it.  Review them when a release is added.
"""

import shutil
import sys
from itertools import chain
from pathlib import Path

from tests.architecture.source import ROOT
from tests.promises.history import LAST_RELEASE, unpack
from tests.promises.moved_modules import MOVED

# The tests of what is public, by subject.
SUBJECTS = {
    "clients": "tests/client --ignore=tests/client/recipes tests/blocking tests/compat",
    "recipes": "tests/client/recipes",
    "fixtures": "tests/testing tests/embedding tests/server/config/test_node_settings.py",
    "commands": "tests/cli --ignore=tests/cli/ctl",
    "ctl": "tests/cli/ctl",
}

# These take minutes each, so each is a case of its own.
LONG = ("tests/cli/ctl/doctor/advice", "tests/client/contract/test_every_point.py")

# Internal names that the tests use and that have changed since, as replacements of text.  Prefer
# this list to the next one, because the tests keep running.
RENAMED: dict[str, str] = {
    # The browser writes the file of a watch, so the page's server has no such request.
    ', "save?prefix=a&from=1&to=2&text="': "",
    'Case(f"save?prefix=nodes/&from={REVISIONS - 9}&to={REVISIONS}", "PUT"),': "",
    "import PARTS, markdown": "import markdown\nPARTS = {}",
    # The changelog's step for `client.count`.
    **{
        f"{client}.count(": f"{client}.count_prefix("
        for client in ("client", "local", "direct", " store", " a")
    },
    "from trioetcd.blocking.signatures import BLOCKING_PASSAGES": "BLOCKING_PASSAGES = {}",
    # The facts about a member have errors that know their cause.
    "from tests.cli.ctl.doctor.samples import": "from trioetcd.cli.ctl.session import error_text\n"
    "from tests.cli.ctl.doctor.samples import",
    **{
        f"{before}{kind}.text": f"{before}error_text({kind}())"
        for before, own in (("error=", "error"), ("failing(4, ", "MemberDiskFull"))
        for kind in (own, "MemberDamaged", "LogIncomplete", "OtherHistory")
    },
    '"google", "cronsim"}': '"google", "cronsim", "webencodings"}',
    "trioetcd.aio.Iteration": "trioetcd.aio._proxies.Iteration",
    "connected_peers=frozenset": "probed_peers=frozenset",
    '"mine")\n        real(': '"mine")\n        return real(',  # `restore._fill` has a result
    **{f"cache.{name}(": f"cache._{name}(" for name in ("close", "take")},
    '"logger trioetcd.client: filters" in changes': '"fork handlers" in changes',
    '*a40}", "needs a value that the flag --user accepts"': '*a40}", "its aliases expand"',
    "chunks.begin(": "chunks._begin(",
    '"~/x")).files': '"~/x"))._files',
    '== ["renewed"]': "== []",  # of the public methods
    **{f"{lease}.lose": f"{lease}._lose" for lease in ("lease", "held)", "inner", "outer")},
    **{f"lease.{name}": f"lease._{name}" for name in ("ends_at", "renewed")},
    "client.watch_responses(": "client._watch_responses(",
    'ache, "take"': 'ache, "_take"',
    # Python's error for `await` shows the name of the context manager's class.
    'advises(TypeError, "use `async with`")': 'pytest.raises(TypeError, match="await")',
    'Node, "hand_over"': '"trioetcd.server.node.running_node.RunningNode.hand_over"',
}
# Setups that depend on chance or on a corrected fault, as replacements of text.  They must
# leave the assertions as they are.
STEADIED: dict[str, str] = {
    # A cache refuses a key outside its prefix.
    '(cache.get("none"), cache.get("none", 7),': '(cache.get("c/x"), cache.get("c/x", 7),',
    # These jobs never end, and are to be cut off at once.
    '"job", trio.sleep_forever, every=100)': '"job", trio.sleep_forever, every=100, grace=0)',
    '{number}", job, every=1e9)': '{number}", job, every=1e9, grace=0)',
    "locals()[kind], every=0.01)": "locals()[kind], every=0.01, grace=0)",
    # Plain puts add items only with Go's form of key.
    'jobs/x"': 'jobs/1700000000000000000"',
    "jobs/x~attempt": "jobs/1700000000000000000~attempt",
    '"plain/x"': '"plain/1700000000000000000"',
    '"plain/1"': '"plain/1700000000000000000"',
    '"jobs/97"': 'f"jobs/{10**18 + 97}"',
    "jobs/{99 - number}": "jobs/{10**18 + 99 - number}",
    "jobs/{-number}": "jobs/{2 * 10**18 - number}",
    'op.put(f"jobs/{number}", "")': 'op.put(f"jobs/{10**18 + number}", "")',
    "app/jobs/{item}": "app/jobs/{10**18 + int(item)}",
    "~seq-{number:03}": "~seq-{number:016x}-00000000",
    '~seq-{:016x}-0"': '~seq-{:016x}-00000000"',
    'CompactionSettings(pause="2")': "CompactionSettings(pause=2)",  # evaluated during the import
    # These voters have tested their connections, as those of the last release do.
    "one.has_committed = number, True": (
        "one.has_committed = number, True; "
        "one.probed_peers = None if GO in metrics else frozenset(map(int, peers))"
    ),
    "replace(voter(3), metrics=None)])": "replace(voter(3), probed_peers=None)])",
    # The sweep has to know every command, and a queue reads the names of keys to find its items.
    'Case("queue requeue mails --all"),': (
        'Case("queue put mails d", "OK"), Case("queue requeue mails --all"),'
    ),
    'Case("del app/new", "1"),': (
        'Case("del app/new", "1"), '
        'Case("apply - --yes", "1 created", stdin=b"{prefix: applied/, keys: {a: 1}}"),'
    ),
    'Case("endpoint status"),': (
        'Case("endpoint status"), '
        'Case("clients", "connected", calls=20, refusal_by_etcd="its clients are unknown"),'
    ),
    '*("snapshot restore", "completion",': (
        '*("cluster init", "cluster add", "cluster install", "snapshot restore", "completion",'
    ),
    # So does the comparison of dry runs.
    '    "undo": [\n': '    "apply": [f"DESIRED --yes --prune {ROOT}"],\n    "undo": [\n',
    'words = {"PREFIX": prefix, "REVISION": str(revision)}': (
        'words = {"PREFIX": prefix, "REVISION": str(revision), "DESIRED": str(folder / "d")}; '
        '(folder / "d").write_text(f"prefix: {prefix}\\nkeys: {{a: file}}")'
    ),
    '"queue list users", "170000", 200 * KB': '"queue list users", "170000", 10 * MB',
    # These restores need the exact state, and the revision jumps by default.
    **{
        flag: f'{flag}, "--bump-revision=0"'
        for flag in (
            '"restore", str(snapshot), f"--data-dir={scratch}"',
            'f"{home}/whole.db", f"--data-dir={home}/restored"',
            '"restore", copy, "--skip-hash-check"',
            'flags = ["--skip-hash-check", f"--data-dir={new}"',
        )
    },
    '[*util, "snapshot", "restore", snapshot,': (
        '[*util, "snapshot", "restore", snapshot, *["--bump-revision=0"] * (kind not in GO),'
    ),
    # Unless m1 is restarted too, the finding returns as soon as its log is the longer one.
    'await operator.restart("m2", "m3")': 'await operator.restart("m2", "m3", "m1")',
    # An empty cluster does not bootstrap beside a backup, so it gets its destination later.
    "    await archived(NodeSettings(backup_to=str(world.directory)))": (
        '    await archived(NodeSettings(data_dir=(data := world.directory.with_name("empty"))))\n'
        "    await archived(NodeSettings(data_dir=data, backup_to=str(world.directory)))"
    ),
    '([["http://127.0.0.1:1"]], {}, TypeError)': '([{"http://127.0.0.1:1"}], {}, TypeError)',
    'open_client(["http://a:secret@h:2379"])': 'open_client({"http://a:secret@h:2379"})',
}
# Tests of internals, by the beginning of their IDs.
INTERNAL = {
    "tests/cli/ctl/ui/test_json_layout.py": "tests a module that the editor does not need",
    **{
        f"tests/cli/ctl/ui/{test}": "uses the address from which the page saved a watch"
        for test in (
            "test_keys.py::test_a_watch_resumes_at_its_revision",
            "test_page.py::test_changes_are_watched_and_announced",
            "test_refresh.py::test_new_events_move_neither",
        )
    },
    "tests/blocking/test_docstrings.py::test_no_blocking": "checks the wording of docstrings",
    "tests/cli/ctl/doctor/advice/test_coverage.py": "compares the source with the tests",
    "tests/client/bridge/test_proxy_decorators.py": "lists the methods with a private decorator",
    "tests/client/contract/test_planted.py": "edits the source",
    "tests/client/lifecycle/test_fork_guard.py": "logs from the test's threads, not the client's",
    "tests/client/lifecycle/test_imports.py::test_a_fork_waits": "looks at the guard's sections",
    "tests/client/lifecycle/test_planted.py": "edits the source",
    "tests/client/recipes/queue/test_consumer.py": "drives the queue's private state machine",
    "tests/client/recipes/queue/exploration": "drives the queue's private state machine",
}
# Wrong results, and the tests that expect them.  The changelog announces each correction.
CORRECTED: dict[str, list[str]] = {
    "the page said that nothing was changed when it could not know": [
        "tests/cli/ctl/ui/test_page.py::test_an_unsaved_edit_is_discarded_only_after_a_question"
    ],
    "the page's editor showed another text than it saved": [
        f"tests/cli/ctl/ui/test_first_sight.py::test_only_what_the_user_has_edited_is_changed[{name}"
        for name in ("numbers", "duplicates", "escapes")
    ],
    "`migrate --output` refused a member whose last writes were only in its log": [
        "tests/cli/util/test_migration_evidence.py::test_an_acknowledged_write_that_is_only_in"
    ],
    "a known mistake only caused a warning": [
        "tests/cli/ctl/test_unused_input.py::test_input_that_is_not_used_gets_a_warning"
        "[user add a --no",
        "tests/client/recipes/test_mistakes.py::test_arguments_that_cannot_mean_what_they_say",
        "tests/client/test_conditions.py::test_ordering_a_value_by_a_number_warns",
    ],
    "the period of a job that had been moved was skipped, instead of counting as done": [
        "tests/client/recipes/test_schedule_control.py::test_a_nightly_job_that_is_moved_at_noon",
    ],
    "a queue took every key below its prefix": [
        "tests/client/recipes/queue/test_foreign_keys.py::test_foreign_items_are_delivered",
        "tests/client/recipes/test_mistakes.py::test_a_queue_that_takes_",
    ],
    "`snapshot restore` used revisions twice, unless it got two flags": [
        "tests/cli/util/test_salvage.py::test_a_result_with_doubts_is_restored_as_advised",
        "tests/cli/util/test_snapshot.py::test_a_member_starts_from_a_restored_directory",
        *(
            "tests/cli/util/test_snapshot.py::test_mistakes_get_etcdutls_words"
            f"[snapshot restore FILE {flag}-128"
            for flag in ("--bump-revision=1", "--mark-compacted")
        ),
    ],
    "snapshot save succeeded at a member that did not confirm its data within five seconds": [
        "tests/cli/ctl/test_slow_server.py::test_work_within_its_limit_logs_no_progress[snapshot",
    ],
    "`history` waited for an optional hint beyond the dial timeout": [
        "tests/cli/ctl/test_slow_server.py::test_work_within_its_limit_logs_no_progress"
        f"[history a{rest}"
        for rest in ("-4]", " --command-timeout")
    ],
    "the simulated network reset every connection of a killed process, unlike Linux": [
        "tests/testing/test_network.py::test_a_killed_process_resets_its_connections"
    ],
    "a list of URLs was refused": [
        "tests/client/test_embedded.py::test_urls_in_a_list_are_refused_with_the_way_to_give_them"
    ],
    "a search of the manual found nothing unless a section had every word": [
        "tests/cli/test_manual.py::test_other_words_find_sections_that_contain_them",
    ],
    "a started presence took a site down during an outage": [
        "tests/client/recipes/test_start.py::test_a_start_that_fails_or_is_cancelled_leaves_nothing"
    ],
}
# Tests of what the release's manual does not show, or of members that are older than the release.
UNPROMISED = [
    "tests/cli/ctl/doctor/test_can_stop.py::test_only_fresh_evidence_is_a_final_yes",
    "tests/cli/ctl/doctor/test_disk_space.py::test_nothing_is_advised_that_gives_the_disk_no_room"
    "[one0",
    "tests/cli/ctl/test_history.py::test_an_earlier_release_is_named_as_the_reason",
    "tests/cli/test_release.py::test_members_of_other_releases_and_of_etcd_are_told_apart",
    "tests/server/config/test_node_settings.py::test_a_value_with_which_release_0_7_ran",
    "tests/server/config/test_node_settings.py::test_only_a_member_with_peers_is_warned_of_a_"
    "missing_name[None",
    "tests/server/config/test_node_settings.py::test_usual_values_get_no_warning[settings4",
]
EXPLAINED = [*INTERNAL, *UNPROMISED, *chain(*CORRECTED.values())]
# Tests that may be skipped, by the beginning of their IDs.  Any other skip is a failure.
MAY_SKIP = [  # both need etcd 3.6 in TRIOETCD_EXTRA_ETCD
    "tests/cli/test_grpc_proxy.py::test_flags_and_defaults_are_etcds",
    "tests/cli/util/test_in_place_move.py::test_a_member_of_3_6_or_later_moves_from_a_snapshot",
]
if sys.version_info >= (3, 14):  # trio-asyncio cannot be imported there
    MAY_SKIP += [
        "tests/client/bridge/test_aio.py",
        "tests/client/test_other_clients.py::test_aetcd_talks_to_a_node",
        "tests/embedding/test_asyncio_in_trio.py",
        "tests/testing/test_asyncio_programs.py::test_a_program_runs_in_a_process_that_has",
    ]

OF_THE_RELEASE = ("conftest.py", "docs", "examples", "tests")  # some tests run the manual's code
OF_TODAY = (".venv", "actors", "deploy", "pyproject.toml", "scripts", "trioetcd", "wire")
# Today's rules for second runs, hangs, skips and ports, and the seams as the release had them.
PLUGINS = ("tests.retries", "tests.hangs", "tests.promises.skips", "tests.promises.old_seams")
MODULES_OF_TODAY = (*PLUGINS, "tests.seams", "tests.polling", "tests.free_port")


def prepare(clone: Path) -> list[str]:
    """Fill the folder `clone`, and return the options that pytest needs there."""
    unpack(LAST_RELEASE, clone, *OF_THE_RELEASE)
    for name in OF_TODAY:
        (clone / name).symlink_to(ROOT / name)
    for module in MODULES_OF_TODAY:
        path = f"{module.replace('.', '/')}.py"
        shutil.copy(ROOT / path, clone / path)
    _replace(clone, MOVED | RENAMED | STEADIED)
    left_out = [f"--deselect={test}" if "::" in test else f"--ignore={test}" for test in EXPLAINED]
    excused = [f"--may-skip={test}" for test in MAY_SKIP]
    return [*(f"-p{plugin}" for plugin in PLUGINS), *left_out, *excused]


def _replace(clone: Path, texts: dict[str, str]) -> None:
    unused = set(texts)
    for path in clone.glob("tests/**/*.py"):
        for old, new in texts.items():
            if old in (source := path.read_text("utf-8")):
                path.write_text(source.replace(old, new), "utf-8")
                unused.discard(old)
    assert not unused, f"the tests of {LAST_RELEASE} do not contain {unused}"
