"""Suggests the command or flag that a mistyped word may have meant.

One rule serves every program.  The word is looked up as it is, under the names that other tools
have for it, and as a misspelling: first where it was typed, and then among all other commands.
"""

from collections.abc import Iterable, Iterator, Sequence
from importlib import import_module

from trioetcd.cli import ETCD_NAMES

type Path = tuple[str, ...]  # the words after `trioetcd`, such as ("ctl", "member", "add")
QUESTION = "Did you mean this?"
MAX_HINTS = 6
PLAIN_COMMANDS = ("serve", "gateway", "grpc-proxy", "ctl", "util", "manual", "version", "help")
# Words that people know from other tools, and the words that commands have for the same thing.
_SYNONYMS = {
    ("del", "delete", "remove", "rm"): ("del", "delete", "remove", "revoke", "discard"),
    ("ls",): ("list",),
    ("add", "create", "new"): ("add", "grant", "init"),
    ("set", "write"): ("put",),
    ("cat", "get", "read", "show"): ("get", "show"),
    ("etcd", "run", "server", "start"): ("serve",),
    ("etcdctl",): ("ctl",),
    ("etcdutl",): ("util",),
    ("doc", "docs", "documentation"): ("manual",),
    ("password",): ("passwd",),
    ("backup",): ("save",),
}
_LIST_KEYS = ("ctl", "get", "--prefix --keys-only PREFIX")
# Tasks that no command of `ctl` is named after.
_TASKS: dict[str, Path] = {
    "ls": _LIST_KEYS,
    "list": _LIST_KEYS,
    "keys": _LIST_KEYS,
    "backup": ("ctl", "snapshot", "save"),
}

_LISTEN = "--listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379"
_LISTEN_PEERS = (
    "--listen-peer-urls http://127.0.0.1:2380 --initial-advertise-peer-urls http://127.0.0.1:2380"
)
_ADDRESS = (_LISTEN, "--listen-addr HOST:PORT", "--endpoints HOST:PORT")
# Flags that people know from other tools, and what to type instead.  The first suggestion counts
# whose flag the command has.
_OTHER_FLAGS = {
    ("ttl", "expire", "ex"): ("--lease ID, with the ID that `lease grant SECONDS` prints",),
    ("recursive", "recurse", "r"): ("--prefix",),
    ("port", "client-port", "host", "bind", "bind-addr", "listen", "addr", "address"): _ADDRESS,
    ("p",): (_LISTEN,),
    ("peer-port", "peer-addr", "peer-bind-addr"): (_LISTEN_PEERS,),
    ("server", "servers", "url", "urls", "e"): ("--endpoints HOST:PORT",),
    ("peers",): ("--initial-cluster", "--endpoints"),
    ("ca", "ca-file", "cafile", "ca-cert", "cacert", "trusted-ca-file"): (
        "--cacert",
        "--trusted-ca-file",
    ),
    ("cert", "cert-file", "tls-cert"): ("--cert-file", "--cert"),
    ("key", "key-file", "tls-key"): ("--key-file", "--key"),
    ("insecure", "k"): ("--insecure-skip-tls-verify",),
    ("username", "u"): ("--user",),
    ("o", "out", "output"): ("--output", "--write-out FORMAT, or -w FORMAT"),
    ("format", "output-format"): ("--write-out FORMAT, or -w FORMAT", "--log-format"),
    ("json",): ("--write-out json", "--log-format json"),
    ("revision",): ("--rev",),
    ("n",): ("--limit", "--name"),
    ("verbose", "v"): ("--log-level debug", "--debug"),
    ("log-file", "logfile"): ("--log-outputs",),
    ("d", "dir", "data", "path"): ("--dir", "--data-dir"),
    ("c", "conf"): ("--config-file",),
}


def command(word: str, program: str = "trioetcd", group: str = "") -> str:
    """The hint for a word that is no command of a program, such as "trioetcd ctl", or its group.

    Like all hints, it is added to the error's line, and is empty if nothing is similar.
    """
    place = (*_path_of(program), *group.split())
    return did_you_mean([_spelled(path, place, program) for path in _meant(word.lower(), place)])


def flag(name: str, known: Iterable[str]) -> str:
    """The hint for the name of a flag that is not one of the `known` ones."""
    name, names = name.lower().replace("_", "-"), sorted(known)
    if name in names:
        return did_you_mean([f"--{name}"])
    if typed := _other_tools_flag(name, names):
        return did_you_mean([typed])
    words = set(name.split("-"))
    longer = [one for one in names if one.startswith(name) or words <= set(one.split("-"))]
    return did_you_mean([f"--{one}" for one in _nearest(name, names) or longer])


def shorthand(letters: str, known: Iterable[str]) -> str:
    """The hint for `-o`, for `-ojson`, or for a long flag with one dash, such as `-prefix`."""
    name, names = letters.partition("=")[0], list(known)
    typed = _other_tools_flag(name[:1], names)
    return flag(name, names) or did_you_mean([typed] if typed else [])


def _other_tools_flag(name: str, known: Sequence[str]) -> str:
    suggestions = (one for names, ours in _OTHER_FLAGS.items() if name in names for one in ours)
    return next((one for one in suggestions if one.split()[0][2:] in known), "")


def did_you_mean(names: Sequence[str]) -> str:
    listed = "".join(f"\t{name}\n" for name in names[:MAX_HINTS])
    return f"\n\n{QUESTION}\n{listed}" if names else ""


def _meant(word: str, place: Path) -> list[Path]:
    """The likeliest commands for a word that was typed after the words of `place`."""
    paths = list(_all_paths())
    here = [path for path in paths if path[:-1] == place]
    # After a group, as in `util snapshot save`, only the other program's group of that name counts.
    is_in_group = len(place) > 1
    elsewhere = [
        path for path in paths if path not in here and (not is_in_group or path[1:-1] == place[1:])
    ]
    synonyms = [one for typed, names in _SYNONYMS.items() if word in typed for one in names]
    first_words = [path for path in elsewhere if len(path) <= 2]
    tasks = [_TASKS[word]] if word in _TASKS and place in ((), ("ctl",)) else []
    # The first choice that has a command wins.  In order: the word or a synonym here; its
    # beginning here; the word, a task or a synonym among the first words; the word anywhere; a typo
    # here; its beginning among the first words; a typo anywhere.
    choices = (
        _named(here, {word}) or _named(here, synonyms),
        [path for path in here if path[-1].startswith(word)] if len(word) > 2 or place else [],
        [*_named(first_words, {word}), *tasks] or _named(first_words, synonyms),
        _named(elsewhere, {word}),
        _named(here, _nearest(word, [path[-1] for path in here])),
        [path for path in first_words if path[-1].startswith(word)] if len(word) > 2 else [],
        _named(elsewhere, _nearest(word, [path[-1] for path in elsewhere])),
    )
    return next(filter(None, choices), [])


def _named(paths: Iterable[Path], names: Iterable[str]) -> list[Path]:
    return [path for path in paths if path[-1] in set(names)]


def _all_paths() -> Iterator[Path]:
    """All commands and groups.  It imports their modules, which only a mistake has to wait for."""
    yield from ((name,) for name in PLAIN_COMMANDS)
    for program in ("ctl", "util"):
        catalog = import_module(f"trioetcd.cli.{program}.command").CATALOG
        yield from ((program, word) for word in catalog.entries)
        yield from ((program, *one.path) for one in catalog.all_commands() if len(one.path) > 1)


def _path_of(program: str) -> Path:
    return (ETCD_NAMES[program],) if program in ETCD_NAMES else tuple(program.split()[1:])


def _spelled(path: Path, place: Path, program: str) -> str:
    """A command as the user would type it: one word in place of the wrong one, or a whole line."""
    if path[:-1] == place:
        return path[-1]
    names = {command: name for name, command in ETCD_NAMES.items() if program in ETCD_NAMES}
    return " ".join((names.get(path[0], f"trioetcd {path[0]}"), *path[1:]))


def _nearest(word: str, names: Iterable[str]) -> list[str]:
    """The names with the fewest typos, if these are few for the length of the word."""
    limit = min(len(word) // 3, 3)
    near = [name for name in names if abs(len(name) - len(word)) <= limit]
    typos = {name: _distance(word, name) for name in near}
    return [name for name, count in typos.items() if count == min(limit, *typos.values())]


def _distance(word: str, name: str) -> int:
    """The letters to change, add, remove or swap (the optimal string alignment distance)."""
    rows = [list(range(len(name) + 1))]
    for i, letter in enumerate(word, 1):
        above, row = rows[-1], [i]
        for j, other in enumerate(name, 1):
            cost = min(above[j] + 1, row[-1] + 1, above[j - 1] + (letter != other))
            if i > 1 and j > 1 and (word[i - 2], letter) == (other, name[j - 2]):
                cost = min(cost, rows[-2][j - 2] + 1)
            row.append(cost)
        rows.append(row)
    return rows[-1][-1]
