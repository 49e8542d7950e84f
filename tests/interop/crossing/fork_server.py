"""A program that runs `ctl` of any release in forks, which saves the imports of each command.

It reads each command's arguments as a line of JSON, and prints the process id and then the exit
status.  The command's streams are the files stdin, stdout and stderr of the working directory.
"""

import gc
import json
import os
import sys

from trioetcd.cli.ctl.command import all_commands
from trioetcd.cli.ctl.main import ctl


def run(arguments: list[str]) -> None:
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        os.dup2(os.open(name, os.O_RDWR), number)
    status = ctl(arguments)
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(status)


if __name__ == "__main__":
    all_commands()
    gc.freeze()
    for line in sys.stdin:
        if not (pid := os.fork()):
            run(json.loads(line))
        print(pid, flush=True)
        print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), flush=True)
