"""Completes suggested commands so that they work in the user's shell as they are.

The user reached the cluster by flags, by `ETCDCTL_*` variables, exported or set for one command, or
by both.  etcdctl refuses a flag together with its variable, so a setting that came from a variable
is repeated as a variable.  Secrets are never shown.
"""

from __future__ import annotations

import re
import shlex
import shutil
import sys
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from trioetcd.cli.ctl.flags import LIMITS, REACHING, variable
from trioetcd.cli.pflag import Parsed, Value
from trioetcd.client.transport.urls import split_user
from trioetcd.wire.go import show_duration

NAME = "trioetcd"
# The arguments of a command in a comment end at punctuation that is not quoted.
_ARGUMENTS = r"""(?:'[^']*'|"[^"]*"|,(?! )|[^,;)'"])*"""


@dataclass(frozen=True)
class Shell:
    """The settings by which commands in this shell reach the same cluster."""

    program: str = NAME
    variables: str = ""  # before a command, each followed by a blank
    flags: str = ""  # of `ctl`, each preceded by a blank
    hint: str = ""  # asks the user to set a secret first, which is not shown

    def runnable(self, step: str) -> str:
        """Complete a command, or the commands in a comment."""
        there = f"{self.variables}{self.program} ctl{self.flags} "
        return step.replace(f"{NAME} util ", f"{self.program} util ").replace(f"{NAME} ctl ", there)

    def pieces(self, step: str) -> list[str]:
        """A completed step as words, a command, words and so on, beginning with words."""
        if not step.startswith("#"):
            return ["", step, ""]
        starts = (*map(self.runnable, (f"{NAME} ctl ", f"{NAME} util ")), "timedatectl ")
        command = f"((?:{'|'.join(map(re.escape, starts))}|{NAME} serve ){_ARGUMENTS})"
        return re.split(command, step.lstrip("# "))


def shell_of(parsed: Parsed, environ: Mapping[str, str], program: str = NAME) -> Shell:
    """The shell that a command was typed in.

    `parsed` includes values from the environment; `parsed.given` names the flags that were typed.
    """
    parsed, environ = _with_user_apart(parsed, environ)
    variables, flags = "", ""
    is_named = "profile" in parsed.given  # then variables do not name the cluster
    for name in (*REACHING, *LIMITS):  # with the time limits that this command had
        if name in parsed.given:
            flags += f" {_flag(name, parsed.values[name])}"
        elif (
            not is_named
            and (text := environ.get(variable(name), ""))
            and not (name == "user" and ":" in text)
        ):
            variables += f"{variable(name)}={shlex.quote(text)} "
    return Shell(program, variables, flags, _hint(parsed))


def _with_user_apart(
    parsed: Parsed, environ: Mapping[str, str]
) -> tuple[Parsed, Mapping[str, str]]:
    """The same settings, with `--user` in place of a user inside an endpoint."""
    name = "endpoints"
    split = [split_user(endpoint) for endpoint in parsed.words(name)]
    user = next((user.name for _, user in split if user.name), "")
    if not user:
        return parsed, environ
    bare = tuple(endpoint for endpoint, _ in split)
    values, given = {**parsed.values, name: bare}, parsed.given
    if not parsed.text("user"):
        values["user"], given = f"{user}:", given | {"user"}
    if environ.get(variable(name)):
        environ = {**environ, variable(name): ",".join(bare)}
    return replace(parsed, values=values, given=given), environ


def _flag(name: str, value: Value) -> str:
    if isinstance(value, bool):
        return f"--{name}" if value else f"--{name}=false"
    if isinstance(value, float):
        return f"--{name}={show_duration(value)}"
    text = ",".join(value) if isinstance(value, tuple) else str(value)
    if name == "user":
        text = text.partition(":")[0]
    return f"--{name}={shlex.quote(text)}"


def _hint(parsed: Parsed) -> str:
    if "auth-jwt-token" in parsed.given:
        return f"# first, as a token is not shown here: export {variable('auth-jwt-token')}=…"
    if "password" in parsed.given or ("user" in parsed.given and ":" in parsed.text("user")):
        return f"# so that no command asks for the password: export {variable('password')}=…"
    return ""


def program_name() -> str:
    """The command that starts this program: its path, if the name alone does not find it."""
    started = Path(sys.argv[0])
    if started.name == "__main__.py":
        return shlex.join([sys.executable, "-m", NAME])
    if started.name != NAME:  # a link such as `etcdctl`, which has no `ctl` and `util`
        started = started.resolve()
    found = shutil.which(NAME)
    if started.name != NAME or (found and Path(found).resolve() == started.resolve()):
        return NAME
    return shlex.quote(str(started))
