"""Answers visitors. Hosts run an application, but the gateway itself serves a static site's checked files."""

from __future__ import annotations

import asyncio
import gzip
import re
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from typing import Final, Protocol
from urllib.parse import quote, unquote

from noria.hosting.gateway import paths
from noria.hosting.http_messages import Headers, HttpError, HttpRequest, HttpResponse
from noria.hosting.messages import RESPONSE_BYTES_MAX
from noria.hosting.version import FILES, VERSION_BYTES_MAX, Update
from noria.primitives.concurrency.fair_semaphore import FairSemaphore
from noria.primitives.hashes import blake3
from noria.primitives.types import MIB
from noria.work.files.manifest import MANIFEST_BYTES_MAX, Entry, Folder, InvalidFolder
from noria.work.units.ids import BlobId

CACHE_BYTES_MAX: Final = 128 * MIB
_PARSED_FACTOR: Final = 10
"""A parsed manifest takes up to this many times its size."""
PIECE_BYTES: Final = MIB
"""A larger file than a response holds is fetched, checked and sent in pieces of this size."""
_COMPRESSED_SIZES: Final = range(1_024, 4 * MIB)
_COMPRESSED_TYPES: Final = re.compile(rb"^text/|(json|xml|wasm)$")


class Source(Protocol):
    """Where applications run. `noria.hosting.hosts.Hosts` documents the methods."""

    async def version(self, name: str) -> tuple[Update, Headers]: ...  # noqa: D102
    async def visit(self, request: HttpRequest) -> HttpResponse: ...  # noqa: D102
    async def chunks(  # noqa: D102
        self, name: str, ids: Sequence[BlobId], *, bytes_max: int
    ) -> dict[BlobId, bytes]: ...


@dataclass(frozen=True, slots=True)
class _Site:
    """A static site's parsed manifest. `fallback` is the page for a single-page application's routes."""

    chunk_bytes: int
    files: dict[str, Entry]
    fallback: str | None


class Gateway:
    """Answers the cleaned requests for a chain's sandboxed applications and static sites.

    It passes an application's requests to the hosts, and serves static sites from a cache of `cache_bytes`.
    """

    def __init__(self, hosts: Source, cache_bytes: int = CACHE_BYTES_MAX) -> None:
        self._hosts = hosts
        self._room = cache_bytes
        self._cache: OrderedDict[object, tuple[bytes | _Site, int]] = OrderedDict()
        # Visitors that want the same missing data wait for one download.
        self._lock = lru_cache(1_024)(lambda _: asyncio.Lock())
        self._parser = FairSemaphore(1)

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
        path = unquote(quoted)[1:]
        asked = _joined(request.headers)
        if entry := site.files.get(path + "index.html" if path[-1:] in ("", "/") else path):
            return await self._file(request, site, entry, asked)
        if f"{path}/index.html" in site.files:
            return HttpResponse(302, [(b"location", f"/{quote(path)}/".encode() + mark + query)])
        if entry := site.files.get(f"{path}.html"):
            return await self._file(request, site, entry, asked)
        if site.fallback and paths.is_route(path, asked):
            response = await self._file(request, site, site.files[site.fallback], asked)
            response.headers.append((b"vary", b"accept, sec-fetch-dest"))
            return response
        if entry := site.files.get("404.html"):
            return replace(await self._file(request, site, entry, {}), status=404)
        raise HttpError(404, f"The site {request.name} has no such file.")

    async def _file(
        self, request: HttpRequest, site: _Site, entry: Entry, asked: Mapping[bytes, bytes]
    ) -> HttpResponse:
        name = request.name
        tag = b'"%b"' % blake3(b"".join(entry.chunks))[:16].hex().encode()
        kind = paths.content_type(entry.path)
        part = asked_range(asked, tag, entry.size)
        may_compress = entry.size in _COMPRESSED_SIZES and _COMPRESSED_TYPES.search(kind)
        compresses = may_compress and part is None and request.method == "GET" and accepts_gzip(asked)
        # A weak tag keeps a visitor from resuming a compressed download with plain bytes.
        headers = [(b"etag", b"W/" + tag if compresses else tag), (b"cache-control", b"no-cache")]
        if may_compress:
            headers.append((b"vary", b"accept-encoding"))
        if status := failed_condition(asked, tag):
            return HttpResponse(status, headers)
        if part is not None and not part:
            return HttpResponse(416, [(b"content-range", b"bytes */%d" % entry.size)])
        headers.append((b"content-type", kind))
        if compresses:
            headers.append((b"content-encoding", b"gzip"))
            return HttpResponse(200, headers, await self._compressed(name, site, entry, tag))
        headers.append((b"accept-ranges", b"bytes"))
        if part:
            headers.append((b"content-range", b"bytes %d-%d/%d" % (part.start, part.stop - 1, entry.size)))
        status = 206 if part else 200
        part = part or range(entry.size)
        if request.method == "GET" and len(part) <= RESPONSE_BYTES_MAX:
            return HttpResponse(status, headers, await self._part(name, site, entry, part))
        headers.append((b"content-length", b"%d" % len(part)))
        if request.method == "HEAD":
            return HttpResponse(status, headers)
        starts = range(0, len(part), PIECE_BYTES)
        first, *rest = (partial(self._part, name, site, entry, part[at : at + PIECE_BYTES]) for at in starts)
        return HttpResponse(status, headers, await first(), rest)

    async def _part(self, name: str, site: _Site, entry: Entry, part: range) -> bytes:
        first, offset = divmod(part.start, site.chunk_bytes)
        data = await self._read(
            name, entry.chunks[first : -(-part.stop // site.chunk_bytes)], site.chunk_bytes
        )
        return data[offset : offset + len(part)]

    async def _compressed(self, name: str, site: _Site, entry: Entry, tag: bytes) -> bytes:
        async with self._lock(key := (name, "gzip", tag)):
            if not isinstance(data := self._get(key), bytes):
                plain = await self._read(name, entry.chunks, site.chunk_bytes)
                data = await asyncio.to_thread(gzip.compress, plain, 6, mtime=0)
                self._put(key, data, len(data))
        return data

    async def _site(self, name: str, root: BlobId) -> _Site:
        async with self._lock((name,)):
            if isinstance(site := self._get((name, "site", root)), _Site):
                return site
            manifest = (await self._hosts.chunks(name, (root,), bytes_max=MANIFEST_BYTES_MAX))[root]
            site = await self._parse_site(name, manifest)
            self._put((name, "site", root), site, _PARSED_FACTOR * len(manifest))
            return site

    async def _parse_site(self, name: str, manifest: bytes) -> _Site:
        try:
            # A large manifest takes a second, and an invalid one comes again with each visitor.
            async with self._parser.take(name):
                folder = await asyncio.to_thread(Folder.parse, manifest, bytes_max=VERSION_BYTES_MAX)
        except InvalidFolder as error:
            raise HttpError(502, f"The owner has signed an invalid site: {error}") from None
        public = (entry for entry in folder.entries if entry.path.startswith(FILES))
        files = {entry.path.removeprefix(FILES): entry for entry in public}
        redirects = files[paths.REDIRECTS].chunks if paths.REDIRECTS in files else ()
        redirects = redirects[: -(-paths.REDIRECTS_BYTES_MAX // folder.chunk_bytes)]
        rules = paths.rules_in(await self._read(name, redirects, folder.chunk_bytes))
        return _Site(folder.chunk_bytes, files, paths.fallback_of(files, rules))

    async def _read(self, name: str, ids: tuple[BlobId, ...], chunk_bytes: int) -> bytes:
        """Join chunks. A manifest can repeat one id thousands of times, so none may exceed `chunk_bytes`."""
        async with self._lock((name, ids[:1])):
            # The name is part of the key, so that no site can read another's chunk by naming its id.
            cached = {each: self._get((name, chunk_bytes, each)) for each in ids}
            found = {each: chunk for each, chunk in cached.items() if isinstance(chunk, bytes)}
            if missing := [each for each in ids if each not in found]:
                for each, chunk in (await self._hosts.chunks(name, missing, bytes_max=chunk_bytes)).items():
                    found[each] = chunk
                    self._put((name, chunk_bytes, each), chunk, len(chunk))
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


def _joined(headers: Headers) -> dict[bytes, bytes]:
    """Return each header's value. A repeated header is one list."""
    values: dict[bytes, bytes] = {}
    for name, value in headers:
        values[name] = values[name] + b"," + value.strip() if name in values else value.strip()
    return values


# The headers with which a visitor asks for a file on a condition, in part or compressed (RFC 9110).


_RANGE: Final = re.compile(rb" *(?:([0-9]{1,19}) *- *([0-9]{0,19})|-([0-9]{1,19})) *")
_GZIP: Final = re.compile(rb"gzip *(; *q=(1|0\.0*[1-9])[0-9.]*)?", re.IGNORECASE)


def failed_condition(headers: Mapping[bytes, bytes], tag: bytes) -> int | None:
    """Return 412 or 304 if a file with this strong tag must not be sent. Files have no dates."""
    if b"if-match" in headers and not _lists(headers[b"if-match"], tag):
        return 412
    return 304 if _lists(headers.get(b"if-none-match", b"").replace(b"W/", b""), tag) else None


def asked_range(headers: Mapping[bytes, bytes], tag: bytes, size: int) -> range | None:
    """Return the bytes that a visitor asks for: None for the whole file, and no bytes if it lacks them.

    Several ranges give the whole file.
    """
    unit, _, listed = headers.get(b"range", b"").partition(b"=")
    if unit.lower() != b"bytes" or not listed or headers.get(b"if-range", tag) != tag:
        return None
    found = []
    for text in listed.split(b","):
        if not (match := _RANGE.fullmatch(text)):
            return range(0)
        first, last, suffix = match.groups()
        start = max(0, size - int(suffix)) if suffix else int(first)
        if part := range(start, min(size, int(last) + 1) if last else size):
            found.append(part)
        elif start == 0:
            return None
    if len(found) > 1:
        return None
    return found[0] if found else range(0)


def accepts_gzip(headers: Mapping[bytes, bytes]) -> bool:
    """Return whether a visitor names gzip, with a weight above 0."""
    return any(_GZIP.fullmatch(each.strip()) for each in headers.get(b"accept-encoding", b"").split(b","))


def _lists(value: bytes, tag: bytes) -> bool:
    return value.strip() == b"*" or tag in map(bytes.strip, value.split(b","))
