"""Makes a command's standard output and error take UTF-8 and escape codes on Windows."""

import atexit
import ctypes
import sys
from importlib import import_module
from io import TextIOWrapper

_ESCAPE_CODES = 4  # ENABLE_VIRTUAL_TERMINAL_PROCESSING


def prepare_output() -> None:
    """The console gets its mode back when the process exits."""
    # Type checkers know these two names only on Windows.
    kernel, handle_of = vars(ctypes)["windll"].kernel32, import_module("msvcrt").get_osfhandle
    for number, stream in enumerate((sys.stdout, sys.stderr), 1):
        if isinstance(stream, TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors=stream.errors)
        handle, mode = ctypes.c_void_p(handle_of(number)), ctypes.c_ulong()
        is_console = kernel.GetConsoleMode(handle, ctypes.byref(mode))
        if is_console and kernel.SetConsoleMode(handle, mode.value | _ESCAPE_CODES):
            atexit.register(kernel.SetConsoleMode, handle, mode.value)
