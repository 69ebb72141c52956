"""Serves the files of the web pages, with headers that confine them.

The pages are the ES modules in ``noria/rpc/pages``, formatted with Prettier at a width of 120. They have no
build step, but the server must restart to show an edit. Other people's text must pass through ``untrusted``
in ``text.js``. ``tests/pages`` checks the pages in Chromium.
"""

from __future__ import annotations

import gzip
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

from starlette.responses import PlainTextResponse, Response
from starlette.types import Scope

from noria.primitives.hashes import blake3
from noria.rpc.http.origins import header

FOLDER: Final = Path(__file__).parents[1] / "pages"
_TYPES: Final = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_HOST: Final = re.compile(rb"[A-Za-z0-9.:\[\]-]{1,260}")
_GZIP: Final = re.compile(rb"\bgzip\b(?!\s*;\s*q=0(?:\.0*)?\s*(?:,|$))")
# Older versions of Safari do not count a WebSocket to the same host as 'self'.
_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; "
    "connect-src 'self' ws://{host}; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'"
)
_HEADERS: Final = {
    "x-content-type-options": "nosniff",
    "referrer-policy": "no-referrer",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "cache-control": "no-cache",
    "vary": "accept, accept-encoding",
}


@dataclass(frozen=True, slots=True)
class PageFile:
    """One file of the pages, in memory."""

    media_type: str
    plain: bytes
    compressed: bytes
    tag: str

    def response(self, scope: Scope) -> Response:
        """Return the answer to a request for this file."""
        host = header(scope, b"host") or b""
        if not _HOST.fullmatch(host):
            return PlainTextResponse("Invalid host header", 400)
        headers = _HEADERS | {
            "content-security-policy": _POLICY.format(host=host.decode()),
            "etag": f"W/{self.tag}",
        }
        if self.tag.encode() in (header(scope, b"if-none-match") or b""):
            return Response(None, 304, headers)
        if _GZIP.search(header(scope, b"accept-encoding") or b""):
            return Response(self.compressed, 200, headers | {"content-encoding": "gzip"}, self.media_type)
        return Response(self.plain, 200, headers, self.media_type)


def requested_file(scope: Scope) -> PageFile | None:
    """Return the file that a request names. ``/`` is the index only for clients that ask for HTML."""
    if scope["method"] not in ("GET", "HEAD"):
        return None
    if scope["path"] != "/":
        return _files().get(scope["path"])
    return _files().get("/index.html") if b"text/html" in (header(scope, b"accept") or b"") else None


@cache
def _files() -> Mapping[str, PageFile]:
    """Read all files at once, so that the path of a request never reaches the file system."""
    found = {}
    for path in FOLDER.rglob("*"):
        if path.suffix in _TYPES:
            data = path.read_bytes()
            found[f"/{path.relative_to(FOLDER)}"] = PageFile(
                _TYPES[path.suffix], data, gzip.compress(data, mtime=0), f'"{blake3(data).hex()[:32]}"'
            )
    return found
