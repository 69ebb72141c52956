"""Answers visitors. Hosts run an application, but the gateway itself serves a static site's checked files."""

from __future__ import annotations

import asyncio
import mimetypes
import re
from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from pathlib import PurePosixPath
from typing import Final, Protocol
from urllib.parse import quote, unquote

from noria.hosting.http_messages import Headers, HttpError, HttpRequest, HttpResponse
from noria.hosting.messages import RESPONSE_BYTES_MAX
from noria.hosting.version import FILES, VERSION_BYTES_MAX, Update
from noria.primitives.hashes import blake3
from noria.primitives.types import MIB
from noria.work.files.manifest import Entry, Folder, InvalidFolder
from noria.work.ids import BlobId

CACHE_BYTES_MAX: Final = 128 * MIB
_PARSED_FACTOR: Final = 10
"""A parsed manifest takes up to this many times its size."""
_RANGE: Final = re.compile(rb"bytes=([0-9]{0,12})-([0-9]{0,12})")
# Python's own table, without the machine's, so that all gateways agree.
_TYPES: Final = mimetypes.MimeTypes().types_map[True] | {
    ".js": "text/javascript",
    ".mjs": "text/javascript",
    ".md": "text/markdown",
    ".webp": "image/webp",
    ".woff": "font/woff",
    ".woff2": "font/woff2",
}


class Source(Protocol):
    """Where applications run. `noria.hosting.hosts.Hosts` documents the methods."""

    async def version(self, name: str) -> tuple[Update, Headers]: ...  # noqa: D102
    async def visit(self, request: HttpRequest) -> HttpResponse: ...  # noqa: D102
    async def chunks(self, name: str, ids: Sequence[BlobId]) -> dict[BlobId, bytes]: ...  # noqa: D102


@dataclass(frozen=True, slots=True)
class _Site:
    chunk_bytes: int
    files: dict[str, Entry]


class Gateway:
    """Serves every application of a chain. It caches static sites in at most `cache_bytes`."""

    def __init__(self, hosts: Source, cache_bytes: int = CACHE_BYTES_MAX) -> None:
        self._hosts, self._room = hosts, cache_bytes
        self._cache: OrderedDict[object, tuple[bytes | _Site, int]] = OrderedDict()
        # Visitors that want the same missing data wait for one download.
        self._lock = lru_cache(1_024)(lambda _: asyncio.Lock())

    async def answer(self, request: HttpRequest) -> HttpResponse:
        """Return a checked response, or raise `HttpError`."""
        update, proof = await self._hosts.version(request.name)
        if not update.is_static:
            return await self._hosts.visit(request)
        if request.method not in ("GET", "HEAD"):
            return HttpResponse(405, [(b"allow", b"GET, HEAD"), *proof])
        response = await self._serve(request, await self._site(request.name, update.root))
        response.headers.extend(proof)
        return response

    async def _serve(self, request: HttpRequest, site: _Site) -> HttpResponse:
        quoted, mark, query = request.target.partition(b"?")
        path, asked = unquote(quoted)[1:], dict(request.headers)
        status, entry = 200, site.files.get(path + "index.html" if path[-1:] in ("", "/") else path)
        if entry is None and f"{path}/index.html" in site.files:
            return HttpResponse(302, [(b"location", f"/{quote(path)}/".encode() + mark + query)])
        if entry is None:
            status, entry, asked = 404, site.files.get("404.html"), {}
            if entry is None:
                raise HttpError(404, f"The site {request.name} has no such file.")
        tag = b'"%b"' % blake3(b"".join(entry.chunks))[:16].hex().encode()
        headers = [(b"etag", tag), (b"cache-control", b"no-cache")]
        if tag in asked.get(b"if-none-match", b""):
            return HttpResponse(304, headers)
        headers += (b"content-type", _content_type(entry.path)), (b"accept-ranges", b"bytes")
        if request.method == "HEAD":
            return HttpResponse(status, [*headers, (b"content-length", b"%d" % entry.size)])
        start, end = 0, entry.size
        if (part := _RANGE.fullmatch(asked.get(b"range", b""))) and asked.get(b"if-range", tag) == tag:
            start = int(part[1]) if part[1] else max(0, end - int(part[2] or end))
            end = min(end, start + RESPONSE_BYTES_MAX, int(part[2]) + 1 if part[1] and part[2] else end)
            if start >= end:
                return HttpResponse(416, [(b"content-range", b"bytes */%d" % entry.size)])
            status = 206
            headers.append((b"content-range", b"bytes %d-%d/%d" % (start, end - 1, entry.size)))
        if end - start > RESPONSE_BYTES_MAX:
            raise HttpError(502, "This file is larger than 16 MiB. Ask for it in ranges.")
        first, offset = divmod(start, site.chunk_bytes)
        data = await self._read(request.name, entry.chunks[first : -(-end // site.chunk_bytes)])
        return HttpResponse(status, headers, data[offset : offset + end - start])

    async def _site(self, name: str, root: BlobId) -> _Site:
        async with self._lock((name,)):
            if isinstance(site := self._get((name, "site", root)), _Site):
                return site
            manifest = (await self._hosts.chunks(name, (root,)))[root]
        try:
            folder = Folder.parse(manifest, bytes_max=VERSION_BYTES_MAX)
        except InvalidFolder as error:
            raise HttpError(502, f"The owner has signed an invalid site: {error}") from None
        public = (entry for entry in folder.entries if entry.path.startswith(FILES))
        site = _Site(folder.chunk_bytes, {entry.path.removeprefix(FILES): entry for entry in public})
        self._put((name, "site", root), site, _PARSED_FACTOR * len(manifest))
        return site

    async def _read(self, name: str, ids: tuple[BlobId, ...]) -> bytes:
        async with self._lock((name, ids[:1])):
            # The name is part of the key, so that no site can read another's chunk by naming its id.
            found = {each: chunk for each in ids if isinstance(chunk := self._get((name, each)), bytes)}
            if missing := [each for each in ids if each not in found]:
                for each, chunk in (await self._hosts.chunks(name, missing)).items():
                    found[each] = chunk
                    self._put((name, each), chunk, len(chunk))
        return b"".join(found[each] for each in ids)

    def _get(self, key: object) -> bytes | _Site | None:
        if key not in self._cache:
            return None
        self._cache.move_to_end(key)
        return self._cache[key][0]

    def _put(self, key: object, value: bytes | _Site, size: int) -> None:
        if key not in self._cache:
            self._cache[key] = value, size + 256
            self._room -= size + 256
        while self._room < 0:
            self._room += self._cache.popitem(last=False)[1][1]


@lru_cache(1_024)
def _content_type(path: str) -> bytes:
    kind = _TYPES.get(PurePosixPath(path).suffix.lower(), "application/octet-stream")
    return kind.encode() + (b"; charset=utf-8" if kind.startswith("text/") else b"")
