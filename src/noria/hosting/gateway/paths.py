"""Which file of a static site answers a path that names none."""

from __future__ import annotations

import mimetypes
import re
from collections.abc import Collection, Mapping
from functools import lru_cache
from pathlib import PurePosixPath
from typing import Final

REDIRECTS: Final = "_redirects"
REDIRECTS_BYTES_MAX: Final = 64 << 10
CATCH_ALL: Final = re.compile(r"/\*\s+/(\S*)\s+200!?")
"""The only rule of that file that counts."""

# Python's own table, without the machine's, so that all gateways agree.
_TYPES: Final = mimetypes.MimeTypes().types_map[True] | {
    ".js": "text/javascript",
    ".map": "application/json",
    ".mjs": "text/javascript",
    ".md": "text/markdown",
    ".webp": "image/webp",
    ".woff": "font/woff",
    ".woff2": "font/woff2",
}


def rules_in(redirects: bytes) -> list[str]:
    """Return the lines of a file ``_redirects``, without comments."""
    text = redirects[:REDIRECTS_BYTES_MAX].decode("utf-8-sig", errors="replace")
    return list(filter(None, (line.partition("#")[0].strip() for line in text.splitlines())))


def fallback_of(files: Collection[str], rules: list[str]) -> str | None:
    """Return the page that shows all routes of a single-page application, if the site is one."""
    named = [match[1] or "index.html" for rule in rules if (match := CATCH_ALL.fullmatch(rule))]
    pages = [name for name in files if name.endswith((".html", ".htm"))]
    candidates = [*named, "200.html", *(pages if pages == ["index.html"] else ())]
    return next((name for name in candidates if name in files), None)


def is_route(path: str, headers: Mapping[bytes, bytes]) -> bool:
    """Return whether a request asks for a page. A missing script, image or download must stay an error."""
    suffix = PurePosixPath(path).suffix.lower()
    if suffix in _TYPES or "/." in f"/{path}":
        return False
    accepted = headers.get(b"accept", b"*/*")
    # A browser also accepts anything for a script or for `fetch`, but then it names that destination.
    return b"text/html" in accepted or (
        accepted == b"*/*" and not suffix and b"sec-fetch-dest" not in headers
    )


@lru_cache(1_024)
def content_type(path: str) -> bytes:
    """Return the value of a file's header ``Content-Type``."""
    kind = _TYPES.get(PurePosixPath(path).suffix.lower(), "application/octet-stream")
    return kind.encode() + (b"; charset=utf-8" if kind.startswith("text/") else b"")
