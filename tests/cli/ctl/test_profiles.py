"""`--profile`: a cluster by name, from a file that holds no secrets."""

from pathlib import Path

import pytest

from tests.cli.ctl.terminal import URL, Terminal, open_terminal
from trioetcd.cli.ctl.flags import GLOBAL, with_profile
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.pflag import parse_flags
from trioetcd.cli.tools.doctor.advice import shell_of


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (tmp_path / "trioetcd").mkdir()
    return tmp_path


def write(home: Path, text: str) -> dict[str, str]:
    """The environment in which the profiles are found."""
    (home / "trioetcd" / "profiles.yaml").write_text(text)
    return {"XDG_CONFIG_HOME": str(home)}


async def test_a_profile_applies_to_every_command(home: Path):
    environ = write(home, f"here: {{endpoints: ['{URL}']}}\nthere: {{endpoints: 'node:1'}}\n")
    async with open_terminal() as terminal:
        await terminal.run("put", "a", "1", "--endpoints", URL)
        for environment in ({}, {"ETCDCTL_ENDPOINTS": "nowhere:1"}):
            done = await terminal.run("--profile", "here", "get", "a", **environ, **environment)
            assert (done.status, done.out) == (0, "a\n1\n")
        done = await terminal.run("get", "a", **environ, ETCDCTL_PROFILE="here")
        assert done.out == "a\n1\n"
        done = await terminal.run("get", "a", "--profile=there", "--endpoints", URL, **environ)
        assert done.out == "a\n1\n"


async def test_two_variables_that_name_clusters_are_refused(home: Path):
    environ = write(home, "here: {endpoints: a:1}")
    done = await Terminal(None).run(
        "get", "a", **environ, ETCDCTL_PROFILE="here", ETCDCTL_ENDPOINTS="b:1"
    )
    assert done.status == 1
    assert "ETCDCTL_PROFILE and ETCDCTL_ENDPOINTS are both set" in done.err


def test_certificates_are_found_from_the_file(home: Path):
    environ = write(home, "p: {cacert: ca.pem, cert: /x/me.pem, user: me, command-timeout: 7s}")
    parsed, _ = with_profile(parse_flags(GLOBAL, ["--profile=p", "--user=you"]), environ)
    assert parsed.text("cacert") == str(home / "trioetcd" / "ca.pem")
    assert (parsed.text("cert"), parsed.text("user")) == ("/x/me.pem", "you")
    assert parsed.seconds("command-timeout") == 7.0


def test_many_profiles_can_share_settings(home: Path):
    shared = f"base: &base {{user: me, cacert: /{'x' * 2000}}}\n"
    environ = write(home, shared + "".join(f"p{n}: {{<<: *base}}\n" for n in range(100)))
    parsed, _ = with_profile(parse_flags(GLOBAL, ["--profile=p99"]), environ)
    assert parsed.text("user") == "me"


def test_a_shared_setting_can_be_overridden(home: Path):
    environ = write(home, "---\nbase: &base {user: me}\np: {<<: *base, user: you}\n---\n")
    parsed, _ = with_profile(parse_flags(GLOBAL, ["--profile=p"]), environ)
    assert parsed.text("user") == "you"


def test_what_is_advised_names_the_profile(home: Path):
    environ = write(home, "p: {endpoints: a:1}") | {"ETCDCTL_ENDPOINTS": "elsewhere:1"}
    parsed, _ = with_profile(parse_flags(GLOBAL, ["--profile=p"]), environ)
    shell = shell_of(parsed, environ)
    assert shell.runnable("trioetcd ctl reclaim") == "trioetcd ctl --profile=p reclaim"


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("q: {}", "there is no profile 'p' in .*: the available profiles are q"),
        ("", "the file defines no profiles"),
        ("p: [a]", "must be a mapping of settings"),
        ("- p", "must be a mapping from profile names"),
        ("p: {", "is not valid YAML"),
        ("p: {user: !!bool maybe}", "is not valid YAML: found an invalid bool"),
        ("p: {user: !!timestamp now}", "is not valid YAML: found an invalid timestamp"),
        ("p: {user: !!float ''}", "is not valid YAML: found an invalid float"),
        (r'p: {user: "\U99999999"}', "is not valid YAML"),
        ("p: {}\nq: {}\n'p': {}", "'p' in line 3 is a duplicate of the key in line 1"),
        ("p:\n  endpoints: a:1\n  endpoints: b:1", "'endpoints' in line 3 is a duplicate"),
        ("p: {}\n---\nq: {}", "must be a mapping from profile names"),
        (r'p: {cacert: "~\0"}', "`cacert` needs a value"),
        (r'p: {user: "\ud800"}', "`user` needs a value"),
        ("p: {user: !!set {a}}", "`user` needs a value"),
        pytest.param(f"? 0x{'7' * 5000}\n: {{}}", "there is no profile 'p'", id="huge number"),
        ("p: {password: x}", "has a secret in `password`, which profiles must not contain"),
        ("p: {user: 'a:x'}", "has a secret in `user`"),
        ("p: {endpoint: a}", "unknown setting `endpoint`; did you mean `endpoints`"),
        ("p: {endpoints: }", "`endpoints` needs a value"),
        ("p: {insecure-transport: maybe}", "'maybe' is not a valid value for `insecure-transport`"),
    ],
)
def test_a_mistake_is_named(home: Path, text: str, said: str):
    environ = write(home, text)
    with pytest.raises(CommandFailed, match=said):
        with_profile(parse_flags(GLOBAL, ["--profile=p"]), environ)


def test_a_missing_file_is_named(home: Path):
    with pytest.raises(CommandFailed, match=r"cannot read the profiles file .*profiles\.yaml"):
        with_profile(parse_flags(GLOBAL, ["--profile=p"]), {"XDG_CONFIG_HOME": str(home)})
