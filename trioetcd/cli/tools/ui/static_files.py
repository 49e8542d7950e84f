"""Serves the page's files, and the document that links to all files of a view.

Scripts import each other, so a browser would find each one only after the one before has arrived;
the document names them all.  Its links contain the server's edition, which is new at each start.
So browsers may cache the files, and never use those of another server at the same port.
"""

import os.path
import posixpath
import re
from functools import cache
from http import HTTPStatus

from trioetcd.actors.wal.disk import RealDisk, read_file
from trioetcd.cli.tools.ui.protocol import Refusal
from trioetcd.wire.http import HTTPResponse

STATIC = os.path.join(os.path.dirname(__file__), "static")
TYPES = {
    "html": b"text/html; charset=utf-8",
    "css": b"text/css; charset=utf-8",
    "js": b"text/javascript; charset=utf-8",
    "svg": b"image/svg+xml",
}
KEPT = (b"cache-control", b"private, max-age=86400, immutable")
_IMPORT = re.compile(rb'^import .* from "(\.[\w./]+)";$', re.MULTILINE)
_FIRST_SCRIPT = "app.js"
_VIEWS = "views"  # the folder of scripts that draw one view, or a part of one


def file_response(name: str, *, is_kept: bool) -> HTTPResponse:
    """A file of the page; `is_kept`: browsers may cache it.  Raises Refusal."""
    if name not in _names():
        raise Refusal(HTTPStatus.NOT_FOUND, "there is no such file")
    kind = (b"content-type", TYPES[name.rpartition(".")[2]])
    return HTTPResponse(body=_contents(name), headers=[kind, KEPT] if is_kept else [kind])


def document_response(path: str, edition: str) -> HTTPResponse:
    """The document for an address such as `/c/CLUSTER/VIEW`."""
    script = f"{_VIEWS}/{path.rpartition('/')[2]}.js"
    known = script if script in _names() else _FIRST_SCRIPT
    return HTTPResponse(body=_document(known, edition), headers=[(b"content-type", TYPES["html"])])


@cache
def _document(view: str, edition: str) -> bytes:
    scripts = sorted({*imported(_FIRST_SCRIPT), view, *imported(view)} - {_FIRST_SCRIPT})
    links = "".join(f'<link rel="modulepreload" href="/static/{name}">\n' for name in scripts)
    text = _contents("index.html").replace(b"<script", links.encode() + b"<script", 1)
    return text.replace(b'"/static/', f'"/static/{edition}/'.encode())


def imported(name: str) -> set[str]:
    """All scripts that a script imports, directly or through others."""
    found: set[str] = set()
    todo = [name]
    while todo:
        script = todo.pop()
        paths = (f"{script}/../{one.decode()}" for one in _IMPORT.findall(_contents(script)))
        fresh = set(map(posixpath.normpath, paths)) - found
        found |= fresh
        todo += fresh
    return found


@cache
def _names() -> frozenset[str]:
    """Names of the files that may be served; other paths are refused."""
    views = (f"{_VIEWS}/{name}" for name in RealDisk().list(os.path.join(STATIC, _VIEWS)))
    return frozenset(
        name for name in (*RealDisk().list(STATIC), *views) if name.rpartition(".")[2] in TYPES
    )


@cache
def _contents(name: str) -> bytes:
    return read_file(RealDisk(), os.path.join(STATIC, name))
