"""Runs a command, and writes its exit status, CPU seconds and peak kibibytes to a file.

On Linux, a program's peak memory starts at that of its parent.  So the parent has to be small, and
imports almost nothing.  SIGTERM is passed on.

    python -S launcher.py FILE COMMAND ...
"""

import os
import signal
import sys

if __name__ == "__main__":
    child = os.posix_spawnp(sys.argv[2], sys.argv[2:], os.environ)
    signal.signal(signal.SIGTERM, lambda number, _: os.kill(child, number))
    _, status, used = os.wait4(child, 0)
    with open(sys.argv[1], "w") as file:
        seconds = used.ru_utime + used.ru_stime
        print(os.waitstatus_to_exitcode(status), seconds, used.ru_maxrss, file=file)
