"""Turns on Python 3.15's lazy imports for the short commands of `ctl`, which mostly import.

The mode holds for the whole process, and a late import can fail: after `chroot`, at the
interpreter's exit, or once the package has been upgraded.  So it is never turned on in a member, in
a command that may run for long, or in a program that uses trioetcd as a library.  Child processes
do not inherit it.
Source: PEP 810.
"""

import sys
from collections.abc import Sequence

# Only these packages import lazily, which saves nearly as much.  Another one may rely on the moment
# of an import, as pyOpenSSL does to silence a warning.
LAZY_IMPORTERS = {"trioetcd", "trio", "attr", "attrs", "google", *sys.stdlib_module_names}


def enable_for_short_command(ctl_arguments: Sequence[str]) -> None:
    """Call this only if the command is all that the process does."""
    if sys.version_info >= (3, 15):
        from trioetcd.cli.ctl.command import CATALOG
        from trioetcd.cli.ctl.flags import GLOBAL

        if CATALOG.is_short(ctl_arguments, GLOBAL):
            sys.set_lazy_imports_filter(_may_be_lazy)
            sys.set_lazy_imports("all")


def _may_be_lazy(importer: str | None, *_: object) -> bool:
    return importer is not None and importer.partition(".")[0] in LAZY_IMPORTERS
