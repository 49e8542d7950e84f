"""Random lines for etcdctl, from a seed: commands with any of their flags, keys and transactions.

What is typed is right, or has one mistake: of two, either program may speak of another one.
"""

import shlex
from collections.abc import Iterator, Sequence
from random import Random

from tests.interop.ctl_words import FORMATS, Typed

KEYS = ("a", "ab", "b", "c", "a b", "é", "日本", "z", "\\", 'q"q', "<&>", "\t", "\ufeff", "\udcff")
VALUES = (*KEYS, "", "1", "2", "x" * 300, "a\nb\n", "\r\n", "%s", "\u2028")
NUMBERS = ("0", "1", "2", "3", "7", "0x3", "010", "+1")
SWITCH = ("", "", "", "=true", "=false", "=1", "=F")
READ = {
    "prefix": SWITCH,
    "from-key": SWITCH,
    "keys-only": SWITCH,
    "limit": NUMBERS,
    "rev": ("0", "1", "2", "3"),
    "order": ("ASCEND", "descend", ""),
    "sort-by": ("CREATE", "key", "MODIFY", "VALUE", "VERSION"),
    "consistency": ("l", "s"),
}
WRITE = {"prev-kv": SWITCH, "ignore-lease": SWITCH, "lease": ("0", "LEASE")}
DELETE = {"prefix": SWITCH, "from-key": SWITCH, "prev-kv": SWITCH}
WATCH = {"prefix": SWITCH, "prev-kv": SWITCH, "progress-notify": SWITCH}
type Flags = dict[str, Sequence[str]]


def random_lines(seed: int, count: int) -> Iterator[Typed]:
    """For a fresh server, one after the other."""
    yield from (Typed("lease grant 3600"), Typed("put a 1 --lease=LEASE"))
    lines = _Lines(Random(seed))
    for _ in range(count):
        yield lines.next()


class _Lines:
    def __init__(self, rng: Random) -> None:
        self._rng = rng

    def next(self) -> Typed:
        kinds = (
            self._put,
            self._get,
            self._delete,
            self._txn,
            self._watch,
            self._lease,
            self._role,
        )
        return self._rng.choices(kinds, (4, 6, 2, 5, 1, 1, 3))[0]()

    def _typed(
        self, command: str, arguments: Sequence[str], flags: Flags, stdin: str = ""
    ) -> Typed:
        """Flags and arguments stand in any order; the format's flag is spelt in any way."""
        shape = self._rng.choice(FORMATS)
        words = self._flags({**flags, "hex": SWITCH})
        words += self._rng.choice(([f"-w{shape}"], [f"-w={shape}"], [f"--write-out={shape}"], []))
        places = sorted(self._rng.randint(0, len(words)) for _ in arguments)
        for place, argument in reversed(list(zip(places, arguments, strict=True))):
            words.insert(place, argument)
        return Typed(shlex.join([command, *words]), stdin)

    def _flags(self, flags: Flags) -> list[str]:
        """Some of them."""
        found = []
        for name, values in flags.items():
            if self._rng.random() < 0.2:
                value = self._rng.choice(values)
                found.append(f"--{name}{value if values is SWITCH else f'={value}'}")
        return found

    def _keys(self) -> list[str]:
        return self._rng.sample(KEYS, self._rng.choice((1, 1, 1, 2)))

    def _put(self) -> Typed:
        key, value = self._rng.choice(KEYS), self._rng.choice(VALUES)
        if self._rng.random() < 0.2:
            return self._typed("put", [key], WRITE, value or "piped")
        return self._typed("put", [key, value], WRITE)

    def _get(self) -> Typed:
        return self._typed("get", self._keys(), READ)

    def _delete(self) -> Typed:
        return self._typed("del", self._keys(), DELETE)

    def _watch(self) -> Typed:
        """Of what there is already; the first event ends it."""
        line = self._typed("watch", [KEYS[0]], WATCH).line
        return Typed(f"{line} --rev=1 --prefix=true -- false")

    def _lease(self) -> Typed:
        return Typed(
            self._rng.choice(("lease timetolive LEASE --keys", "lease list", "lease grant 7200"))
        )

    def _role(self) -> Typed:
        ends = (["--prefix"], ["--from-key"], [], [self._rng.choice(KEYS)])
        key = [self._rng.choice(KEYS[:-1]), *self._rng.choice(ends)]
        kind = self._rng.choice(("read", "WRITE", "readwrite", "x"))
        return Typed(
            self._rng.choice(
                (
                    *("role add r", "role get r", "role get r -w fields", "role get r -w json"),
                    shlex.join(["role", "grant-permission", "r", kind, *key]),
                    shlex.join(["role", "revoke-permission", "r", *key]),
                )
            )
        )

    # Transactions

    def _txn(self) -> Typed:
        lines = [self._compare() for _ in range(self._rng.randint(0, 2))]
        for _ in range(2):
            lines += ["", *(self._operation() for _ in range(self._rng.randint(0, 3)))]
        end = self._rng.choice(("\n", "\n", "\n", "\r\n"))
        return self._typed("txn", [], {"interactive": SWITCH}, end.join([*lines, "", ""]))

    def _compare(self) -> str:
        target = self._rng.choice(
            ("ver", "version", "c", "create", "m", "mod", "val", "value", "size")
        )
        value = self._rng.choice(VALUES[-8:] if target.startswith("val") else (*NUMBERS, "x"))
        sign = self._rng.choice(("=", "!=", "<", ">"))
        space = self._rng.choice((" ", " ", " ", "  ", "\t", ""))
        return f"{target}({self._quoted(KEYS)}){space}{sign} {self._quoted([value])}"

    def _operation(self) -> str:
        name, flags, words = self._rng.choice(
            (
                ("put", WRITE, [self._quoted(KEYS), self._quoted(VALUES)]),
                ("get", READ, [self._quoted(KEYS)]),
                ("del", DELETE, [self._quoted(KEYS)]),
            )
        )
        chosen = [word for word in self._flags(flags) if "LEASE" not in word]
        return self._rng.choice((" ", " ", "\t", "  ")).join([name, *chosen, *words])

    def _quoted(self, words: Sequence[str]) -> str:
        return _quote(self._rng.choice([word for word in words if word != "\udcff"]))


def _quote(word: str) -> str:
    """As Go reads it."""
    for plain, escaped in (("\\", "\\\\"), ('"', '\\"'), ("\n", "\\n"), ("\r", "\\r")):
        word = word.replace(plain, escaped)
    return f'"{word}"'
