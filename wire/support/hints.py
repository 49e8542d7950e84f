"""Hints, which say what to type instead of a value that was refused.

Scripts match the messages of etcd and of Go's parsers, so these stay as they are.  The code that
refuses a value attaches the hint to its error, and a command prints it on a line of its own.
"""

import re

_URL = r"(?:(\w+):/+)?(\[[^]]*\]|[^:/@\s]*)(?::(\d+))?(?:/.*)?"


def hinted[E: BaseException](error: E, hint: str) -> E:
    """Attach the hint to the error, and return the error."""
    vars(error)["_hint"] = hint
    return error


def hint_of(error: BaseException | None) -> str:
    """The hint of the error, or else of its nearest cause that has one; empty if none has."""
    if error is None:
        return ""
    hint: str = vars(error).get("_hint", "")
    return hint or hint_of(error.__cause__)


def url_hint(text: str) -> str:
    """The hint for a URL that lacks its scheme, host or port, or that has a path."""
    found = re.fullmatch(_URL, f":{text}" if text.isdecimal() else text)
    scheme, host, port = found.groups() if found else (None, None, None)
    scheme = scheme if scheme == "https" else "http"
    example = f"{scheme}://{host or 'HOST'}:{port or 'PORT'}"
    return f"write each URL with a scheme, a host and a port, and nothing else, such as {example}"
