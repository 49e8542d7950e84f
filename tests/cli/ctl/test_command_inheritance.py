"""The command of `ctl lock` or `ctl watch` inherits from the caller what it would inherit alone."""

import os
import subprocess
import sys

import pytest

from trioetcd.testing import serve

pytestmark = [
    pytest.mark.realtime,
    pytest.mark.skipif(sys.platform != "linux", reason="the commands look at /proc"),
]
RUNNERS = {
    "lock": ("trioetcd", "ctl", "lock", "job"),
    "etcdctl": ("etcdctl", "lock", "job"),
    "watch": ("trioetcd", "ctl", "watch", "key", "--rev=1"),
}
AS_NAMED = "import sys; del sys.argv[0]; from trioetcd.__main__ import main; sys.exit(main())"


@pytest.fixture(scope="module")
def url():
    with serve() as server:
        server.client.put("key", "value")
        yield server.url


def run(url, runner, *command, prelude="", piped="", **variables):
    """Run a command from a shell, alone if `runner` is empty."""
    if runner:
        ctl = [sys.executable, "-c", AS_NAMED, *RUNNERS[runner], f"--endpoints={url}"]
        command = (*ctl, "--dial-timeout=30s", "--", *command)
    return subprocess.run(
        ["bash", "-c", f'{prelude}\nexec "$@"', "bash", *command],
        env={"PATH": os.environ["PATH"], **variables},
        input=piped,
        capture_output=True,
        text=True,
        timeout=60,
    )


def shown(url, runner, script, **how):
    """The output of a script.  It goes to standard error, and the failure ends `watch`."""
    done = run(url, runner, "sh", "-c", f"exec >&2; {script}; echo END; exit 3", **how)
    output, end, _ = done.stderr.partition("END\n")
    assert end, done
    return output


@pytest.mark.parametrize("runner", RUNNERS)
def test_only_the_command_of_ctl_lock_gets_the_input(url, runner):
    assert shown(url, runner, "cat", piped="a\nb\n") == ("a\nb\n" if runner == "lock" else "")


def test_the_advised_redirection_leaves_the_input_to_a_loop(url):
    loop = 'while read line; do echo $line; "$@" </dev/null; done; exit'
    assert run(url, "lock", "cat", prelude=loop, piped="a\nb\n").stdout == "a\nb\n"


@pytest.mark.parametrize("runner", RUNNERS)
def test_a_command_gets_the_callers_descriptors_and_no_others(url, runner):
    script, prelude = "cat <&3; ls /proc/$$/fd", "exec 3< <(echo three) 200</dev/null"
    alone = shown(url, "", script, prelude=prelude)
    assert {"three", "3", "200"} <= set(alone.split())
    assert shown(url, runner, script, prelude=prelude) == alone


@pytest.mark.parametrize("runner", ["lock", "watch"])
@pytest.mark.parametrize(
    "variables", [{}, {"LC_CTYPE": "C"}, {"LC_CTYPE": ""}, {"LC_CTYPE": "C.UTF-8"}], ids=str
)
def test_a_command_gets_the_callers_environment(url, runner, variables):
    script = "env | grep -v -e ^ETCD_ -e ^_= | sort"
    assert shown(url, runner, script, **variables) == shown(url, "", script, **variables)


@pytest.mark.parametrize("prelude", ["", "trap '' CHLD INT HUP QUIT"])
def test_a_locks_command_ignores_the_signals_that_the_caller_ignores(url, prelude):
    command = "grep", "-E", "^Sig(Ign|Blk)", "/proc/self/status"
    alone, locked = (run(url, runner, *command, prelude=prelude) for runner in ("", "lock"))
    assert (locked.returncode, locked.stdout) == (0, alone.stdout)


@pytest.mark.parametrize(("runner", "status"), [("lock", 3), ("etcdctl", 3), ("watch", 1)])
def test_a_failure_is_reported_although_the_caller_ignores_sigchld(url, runner, status):
    done = run(url, runner, "sh", "-c", "exit 3", prelude="trap '' CHLD")
    assert (done.returncode, "exit status 3" in done.stderr) == (status, True)
