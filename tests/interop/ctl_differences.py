"""Where `trioetcd ctl` differs from etcdctl, and why."""

import re
from typing import NamedTuple

_OLD, _BEFORE_36, _SINCE_36 = ("3.4",), ("3.4", "3.5"), ("3.6", "3.7")
_ALL = (*_BEFORE_36, *_SINCE_36)


class Difference(NamedTuple):
    reason: str
    commands: re.Pattern[str]  # as the table shows them, whole
    versions: tuple[str, ...] = _ALL  # of etcdctl
    kind: str = ""  # of the server, if the difference shows at only one


def _those(reason: str, *commands: str, versions: tuple[str, ...] = _ALL) -> Difference:
    return Difference(reason, re.compile("|".join(commands)), versions)


DIFFERENCES = (
    _those("help texts are ours", "help", "help get", "get --help", "member --help", "-h"),
    _those(
        "a missing or unknown command is an error, where etcdctl prints help and exits with 0",
        *("lease", "member", "auth", "alarm", "endpoint", "check", "snapshot", "lease nosuch"),
        *("endpoint nosuch", "help nosuch", "", "-- get a"),
    ),
    _those(
        "after a wrong flag the usage is ours, and goes to standard error",
        *("get a -w", "get a --limit=x", "get a --limit", "get a --nosuch", "get a -z"),
        *("get a --hex=x", "compaction -5", "watch --rev=x a", "elect --nosuch"),
        *("lock --ttl=x n", "lock n --x", "make-mirror --rev=x a", "--nosuch"),
        *("--command-timeout=x get a", r"get a --command-timeout.1\w"),
        *("get a --command-timeout 10", r"txn < '\\nget a --nosuch\\n'"),
    ),
    _those("an unknown command is reported once, with our suggestions", "nosuch", "gett", "l list"),
    _those("its own version", "version", "ETCDCTL_NOSUCH=1 version"),
    _those(
        "a flag or command of 3.6",
        *("del nokey1 nokey2 --range", "get a --min-create-rev=2 --max-mod-rev=3", "downgrade .*"),
        versions=_BEFORE_36,
    ),
    _those(
        "the error names the failed TLS handshake, which etcdctl logs as JSON",
        *("--insecure-skip-tls-verify .*", "ETCDCTL_INSECURE_SKIP_TLS_VERIFY=true .*"),
        versions=_SINCE_36,
    ),
    _those("a flag of 3.7", "get a --stream", versions=(*_BEFORE_36, "3.6")),
    _those("the completion script and the list of options are ours", "completion bash", "options"),
    _those(
        "a command of 3.5, which later releases leave to etcdutl",
        *(r"(-w \w+ )?snapshot (status|restore)( .*)?", "defrag --data-dir=HOME/none"),
        versions=_SINCE_36,
    ),
    _those(
        "an argument too many is refused, and not dropped",
        *("get a b c", "put zz b c --lease=1", r"txn < '(\\n)+(get|put) a b c(\\n)+'"),
    ),
    _those("a word that is no revision gets a hint", "compaction x"),
    _those("an empty password gets a warning", "user add x --interactive=false.*"),
    _those(
        "a third argument is refused: it is a command without its `--`",
        "watch a b c",
    ),
    _those(
        "etcdctl panics",
        *(
            "-w fields alarm disarm",
            "defrag --data-dir=HOME/none",
            r'txn < \'mod\("a"\) ~ .*',
            r'txn < \'lease\("a"\) = .*',
        ),
    ),
    _those(
        "etcdctl waits forever; unusable settings are rejected",
        *("--endpoints=ftp://a:1 get a", "--cacert=/dev/null get a"),
        "--endpoints 127.0.0.1:1 --command-timeout 100ms user list",
    ),
    _those(
        "one line on standard error, where etcdctl logs JSON or nothing",
        *("ETCDCTL_WRITE_OUT=json get a -w json", "ETCDCTL_ENDPOINTS=127.0.0.1:1 get a"),
        *("ETCDCTL_NOSUCH=1 get a",),
    ),
    _those(
        "the error names why an endpoint does not respond, which etcdctl logs as JSON",
        r"(-w \w+ )?--endpoints 127\.0\.0\.1:1 --command-timeout 100ms .*",
    ),
    _those(
        "the error EOF names what a transaction's input lacks",
        *("txn", r'txn < \'ver\("a"\) = "0"\\n\\nput a 9\\n\''),
    ),
    _those("a variable's value that cannot be read is refused, not ignored", "ETCDCTL_HEX=x get a"),
    _those("ETCDCTL_API is ignored, as in 3.6", "ETCDCTL_API=[24] .*", versions=_BEFORE_36),
    _those("the v2 API is said to be gone", "ETCDCTL_API=2 ls", versions=_SINCE_36),
    _those("what is wrong with a file is said", "snapshot status /dev/null", versions=_BEFORE_36),
    Difference(
        "the server's version is shown, as in 3.6",
        re.compile(r"(-w \w+ )?snapshot save HOME/\w+"),
        _BEFORE_36,
        kind="trioetcd",
    ),
    _those(
        "it is said that util is the place for it, as in 3.5",
        r"(-w \w+ )?snapshot (status|restore)( .*)?",
        versions=_OLD,
    ),
    _those(
        "DEL is \\x7f, as Go has quoted it since 1.19", "-w fields get rubout", versions=("3.5",)
    ),
    _those(
        "root's permissions are shown, as in 3.6",
        "--user=root:secret role get root",
        versions=_BEFORE_36,
    ),
    _those(
        "a flag or command of 3.5",
        *(".*--count-only.*", ".*--progress-notify.*", ".*auth status.*"),
        versions=_OLD,
    ),
    _those(
        "endpoint health goes to standard output, as in 3.5",
        *("(-w simple |--user=joe:secret )?endpoint health( --cluster)?", "end health"),
        versions=_OLD,
    ),
    _those(
        "a member with an alarm is unhealthy, as in 3.5",
        "-w (json|fields|table) endpoint health",
        versions=_OLD,
    ),
    _those("ids in hex, as in 3.5", "-w json member list --hex", versions=_OLD),
    _those("the keys of a transaction's JSON are 3.5's", "-w json txn.*", versions=_OLD),
    _those("quotes around a command, as in 3.5", "check perf --prefix=a", versions=_OLD),
    _those("a small letter, as in 3.5", "watch -i.*", versions=_OLD),
    _those("a lock ends with its command's status, as in 3.5", "lock n -- sh .*", versions=_OLD),
    _those(
        "members are listed by agreement, as in 3.5",
        "--command-timeout=200ms member list",
        versions=_OLD,
    ),
)


def reason_of(command: str, version: str, kind: str) -> str:
    """Why it differs, or nothing, if it must not."""
    for difference in differences(version, kind):
        if difference.commands.fullmatch(command):
            return difference.reason
    return ""


def differences(version: str, kind: str) -> list[Difference]:
    """Of an etcdctl, at a server."""
    return [one for one in DIFFERENCES if version in one.versions and one.kind in ("", kind)]
