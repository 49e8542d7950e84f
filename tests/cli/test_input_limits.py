"""Input is read at full speed, and input past a limit is rejected with a message."""

from io import BytesIO, RawIOBase

import pytest

from tests.cli.ctl.terminal import Terminal, open_terminal
from trioetcd.cli import text_lines
from trioetcd.cli.console import Console
from trioetcd.cli.ctl.main import run_ctl
from trioetcd.cli.main import main
from trioetcd.server.config import tokens
from trioetcd.wire.net.memory_network import MemoryNetwork


class Pipe(RawIOBase):
    """Unbuffered input that counts its reads; `endless` repeats the data."""

    def __init__(self, data: bytes, *, endless: bool = False) -> None:
        self.reads = 0
        self.rest = self._data = data
        self._endless = endless

    def readable(self) -> bool:
        return True

    def readinto(self, buffer) -> int:
        self.reads += 1
        if self._endless and not self.rest:
            self.rest = self._data
        piece, self.rest = self.rest[: len(buffer)], self.rest[len(buffer) :]
        buffer[: len(piece)] = piece
        return len(piece)


async def run(terminal: Terminal, line: str, stdin: Pipe) -> tuple[int, str]:
    err = BytesIO()
    status = await run_ctl(line.split(), Console(stdin, BytesIO(), err, {}), terminal.network)
    return status, err.getvalue().decode()


@pytest.mark.slow
@pytest.mark.parametrize(
    "value", [b"v" * 10**6, b'"' + b"v\\n" * 10**5 + b'"'], ids=["bare", "quoted"]
)
async def test_a_transaction_is_read_in_blocks(value: bytes):
    pipe = Pipe(b"\nput a " + value + b"\n\n\n")
    async with open_terminal() as terminal:
        assert await run(terminal, "txn", pipe) == (0, "")
    assert pipe.reads < 200


async def test_a_password_leaves_the_rest_of_the_input_unread():
    pipe = Pipe(b"secret\nfor the next command\n")
    async with open_terminal(bcrypt_cost=4) as terminal:
        assert await run(terminal, "user add u --interactive=false", pipe) == (0, "")
    assert pipe.rest == b"for the next command\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "line", ["put a", "txn", "import -", "import /dev/zero", "watch -i", "--user=u get a"]
)
async def test_endless_input_is_rejected(line: str):
    async with open_terminal() as terminal:
        status, err = await run(terminal, line, Pipe(bytes(8192), endless=True))
    assert status == 3
    assert "than the limit of" in err


async def test_an_endless_transaction_is_rejected(monkeypatch):
    monkeypatch.setattr("trioetcd.cli.ctl.commands.txn.MAX_LINES", 100)
    async with open_terminal() as terminal:
        status, err = await run(terminal, "txn", Pipe(b'mod("a") > "0"\n', endless=True))
    assert (status, "the limit of 100 lines" in err) == (3, True)


def test_an_endless_configuration_file_is_rejected(capsys):
    assert main(["serve", "--config-file=/dev/zero"]) == 1
    assert "open /dev/zero: larger than the limit of 1048576 bytes" in capsys.readouterr().err


ALIASES = "a0: &a0 [x, x]\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(40))
MERGES = ALIASES.replace("[x, x]", "{x: x}").replace("[", "{<<: [").replace("]", "]}")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("#" * (text_lines.CONFIGURATION_BYTES + 1), "larger than the limit"),
        ("[" * 1000, "is not valid YAML"),
        (ALIASES + "p: {user: *a40}", "its aliases expand to more than"),
        (MERGES + "p: *a40", "its aliases expand to more than"),
        (f"a: &a {'x' * 10**4}\np: {{endpoints: [{'*a, ' * 200}]}}", "its aliases expand"),
    ],
    ids=["long", "deep", "aliases", "merges", "repeated text"],
)
async def test_an_oversized_profile_is_rejected(text: str, said: str, tmp_path):
    (tmp_path / "trioetcd").mkdir()
    (tmp_path / "trioetcd/profiles.yaml").write_text(text)
    terminal = Terminal(MemoryNetwork())
    done = await terminal.run("--profile=p", "get", "a", XDG_CONFIG_HOME=str(tmp_path))
    assert (done.status, said in done.err) == (1, True)


@pytest.mark.slow
def test_endless_keys_and_certificates_are_rejected(capsys):
    assert main(["util", "certs", "check", "/dev/zero"]) == 1
    assert "/dev/zero is larger than" in capsys.readouterr().err
    with pytest.raises(tokens.BadTokenOptions, match="/dev/zero is larger than"):
        tokens._read("/dev/zero")
