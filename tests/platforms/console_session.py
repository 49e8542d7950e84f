"""Runs trioetcd in this process's console on Windows: `console_session.py TYPED ARGUMENT …`.

It types the text after the command's first output. It then prints JSON with the screen's text, and
with the times at which the console would have interpreted escape codes.
"""

import ctypes
import json
import msvcrt
import struct
import subprocess
import sys
import time

KEY_EVENT, VK_RETURN = 1, 13
ENABLE_VIRTUAL_TERMINAL_PROCESSING = 4


def call(name, file, *arguments):
    """Call a console function, and return the number that it stores in its last argument."""
    result, handle = ctypes.c_ulong(), ctypes.c_void_p(msvcrt.get_osfhandle(file.fileno()))
    if not getattr(ctypes.windll.kernel32, name)(handle, *arguments, ctypes.byref(result)):
        raise ctypes.WinError()
    return result.value


def text_of(screen):
    text = ctypes.create_unicode_buffer(2000)
    call("ReadConsoleOutputCharacterW", screen, text, len(text), 0)
    return " ".join(text.value.split())


def has_escape_codes(screen):
    return bool(call("GetConsoleMode", screen) & ENABLE_VIRTUAL_TERMINAL_PROCESSING)


with open("CONIN$", "rb", 0) as keys, open("CONOUT$", "wb", 0) as screen:
    codes = {"before": has_escape_codes(screen)}
    with subprocess.Popen(["trioetcd", *sys.argv[2:]], 0, None, keys, screen, screen) as process:
        while not text_of(screen) and process.poll() is None:
            time.sleep(0.05)
        codes["during"] = has_escape_codes(screen)
        for character in sys.argv[1]:
            key = VK_RETURN if character == "\r" else 0
            record = struct.pack("HiHHHHI", KEY_EVENT, True, 1, key, 0, ord(character), 0)
            call("WriteConsoleInputW", keys, record, 1)
    codes["after"] = has_escape_codes(screen)
    print(json.dumps({"screen": text_of(screen), "escape codes": codes}))
