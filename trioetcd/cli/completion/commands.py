"""`ctl completion`, `util completion`: print one script that completes all commands.

Source: etcd etcdctl/ctlv3/command/completion_command.go (help texts; the scripts are trioetcd's).
"""

from trioetcd.cli.completion.scripts import SHELLS, script
from trioetcd.cli.ctl.command import Command as CtlCommand
from trioetcd.cli.ctl.command import Invocation as CtlInvocation
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.util.command import Command as UtilCommand
from trioetcd.cli.util.command import Invocation as UtilInvocation

LONG = """
In bash, for the current shell and for all future shells:

$ source <(trioetcd ctl completion bash)
$ trioetcd ctl completion bash > ~/.local/share/bash-completion/completions/trioetcd

In zsh, save the script in a directory of $fpath, and call compinit in ~/.zshrc:

$ trioetcd ctl completion zsh > "${fpath[1]}/_trioetcd"

In fish:

$ trioetcd ctl completion fish > ~/.config/fish/completions/trioetcd.fish

In PowerShell, for the current shell (add the line to your profile for future shells):

PS> trioetcd ctl completion powershell | Out-String | Invoke-Expression
"""


async def complete_ctl(invocation: CtlInvocation) -> None:
    if len(invocation.arguments) != 1:
        raise CommandFailed(f"accepts 1 arg(s), received {len(invocation.arguments)}")
    shell = invocation.arguments[0]
    if shell not in SHELLS:
        raise CommandFailed(f'invalid argument "{shell}" for "{invocation.program} completion"')
    invocation.session.console.print(script(shell, invocation.program))


CTL_COMMANDS = [
    CtlCommand(
        ("completion",),
        "Generate completion script",
        complete_ctl,
        "[bash|zsh|fish|powershell]",
        LONG,
        is_offline=True,
    )
]


def complete_util(invocation: UtilInvocation) -> None:
    shell = invocation.only_argument(
        f"completion requires the name of a shell: {', '.join(SHELLS)}"
    )
    if shell not in SHELLS:
        raise CommandFailed(f'invalid argument "{shell}" for "{invocation.program} completion"')
    invocation.print(script(shell, invocation.program))


UTIL_COMMANDS = [
    UtilCommand(
        ("completion",),
        "Generates a script that completes commands in a shell",
        complete_util,
        "[bash|zsh|fish|powershell]",
    )
]
