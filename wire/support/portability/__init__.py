"""Everything that differs between Linux, macOS and Windows.

No module outside this package reads `sys.platform`, or uses a part of the standard library that
one of the three lacks; `mypy --platform` checks the latter.  On Windows a member cannot have a data
directory.  Functions raise OSError if a system call fails.
"""

import sys

NAME = sys.platform
