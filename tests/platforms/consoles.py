"""Sends Ctrl-C to a process. On Windows it goes to a console, so the process needs its own."""

import signal
import subprocess
import sys

IS_WINDOWS = sys.platform == "win32"
OWN_CONSOLE = subprocess.CREATE_NO_WINDOW if IS_WINDOWS else 0  # for `creationflags`
ENDED_BY_CTRL_C = 0xC000013A if IS_WINDOWS else -signal.SIGINT  # the exit status

_PRESS_CTRL_C = """
import ctypes, signal, sys
signal.signal(signal.SIGINT, signal.SIG_IGN)
kernel = ctypes.windll.kernel32
assert kernel.AttachConsole(int(sys.argv[1])), ctypes.WinError()
assert kernel.SetConsoleCtrlHandler(None, True), ctypes.WinError()
assert kernel.GenerateConsoleCtrlEvent(signal.CTRL_C_EVENT, 0), ctypes.WinError()
"""


def send_signal(process: subprocess.Popen, number: int) -> None:
    if IS_WINDOWS and number == signal.SIGINT:
        command = [sys.executable, "-S", "-c", _PRESS_CTRL_C, str(process.pid)]
        subprocess.run(command, creationflags=subprocess.DETACHED_PROCESS, check=True)
    else:
        process.send_signal(number)
