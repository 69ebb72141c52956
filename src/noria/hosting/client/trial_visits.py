"""Visits an application before its deployment, to find changes to memory that its hosts would forget.

The source text only suggests which requests to send. The verdict rests on what they do. A forgotten change
is harmless if it has filled a cache: in one lasting memory, as on an ordinary server, repeating the request
changes it no further, and no page differs from the one that hosts would show.
"""

from __future__ import annotations

import ast
import json
import os
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote, urlencode

from noria.hosting.adapter.advice import ONCE
from noria.hosting.http_messages import HttpRequest
from noria.hosting.machine import Position, Step, Write, step
from noria.hosting.runner import Chunks, Runner
from noria.hosting.version import FILES, read_file
from noria.work.units.ids import BlobId
from noria.work.units.receipts import Status

PATHS_MAX: Final = 100
ROUNDS_MAX: Final = 3
"""Enough to register, to log in and to act, whatever the order of the paths."""
FIELDS_MAX: Final = 200
PAGES_MAX: Final = 24
"""So many pages are compared. Together, they have the fuel of one request."""
RUNS_MAX: Final = 20
"""So many runs agree on a tossed coin, against one further run, once in a million trials."""
RUNS_SECONDS: Final = 15
"""Slow requests get fewer runs, so that the trial still ends with a verdict."""
LATER_SECONDS: Final = 5
"""So much later, a page shows another time, but no login has expired."""
_SAMPLE: Final = "1"
"""The value of every field and every part of a path. It passes for a text, a number and a truth value."""
_COOKIE: Final = re.compile(rb'(?im)^set-cookie: *([^=\s]+)=(?!"")([^;\s]+)')
_PLACEHOLDER: Final = re.compile(r"<[^>]*>|\{[^}]*\}")
_WORD: Final = re.compile(rb'[^\s,"<>]+')
_LOST: Final = re.compile(
    r"(?m)^noria: (the request has (?:changed|used the random generator) (.+?)(?: \(\w+\))?, "
    rf"(?:but|which) .*){re.escape(ONCE)}"
)
"""Matches the warnings of `noria.hosting.adapter.memory.warn`, and in them the variable's name."""


@dataclass(slots=True)
class _Hints:
    """The paths, field names and methods that an application's source mentions. The values are None."""

    paths: dict[str, None] = field(default_factory=lambda: {"/": None})
    prefixes: dict[str, None] = field(default_factory=lambda: {"": None})
    words: dict[str, None] = field(default_factory=dict)
    methods: dict[str, None] = field(default_factory=lambda: {"GET": None, "POST": None})

    def add(self, node: ast.AST) -> None:
        match node:
            case ast.Constant(str(text)) if re.fullmatch(r"/\S{1,200}", text):
                self.paths[text] = None
            case ast.Constant(str(word)) | ast.Attribute(attr=word) if word.upper() in (
                "PUT",
                "PATCH",
                "DELETE",
            ):
                self.methods[word.upper()] = None
            case ast.Constant(str(word)) | ast.arg(word) | ast.AnnAssign(ast.Name(word)):
                if word.isidentifier() and len(word) < 40:
                    self.words[word] = None
            case (
                ast.keyword("prefix" | "url_prefix", ast.Constant(str(text)))
                | ast.Call(ast.Name("Mount") | ast.Attribute(attr="mount"), [ast.Constant(str(text)), *_])
                | ast.Call(ast.Name("path"), [ast.Constant(str(text)), ast.Call(ast.Name("include")), *_])
            ):
                self.prefixes[f"/{text.strip('/')}".rstrip("/")] = None
            case ast.Call(ast.Name("path"), [ast.Constant(str(text)), *_]):
                self.paths[f"/{text}"] = None


@dataclass(frozen=True, slots=True)
class _Suspect:
    """A request that has lost changes when it came at `position`, with a warning for each variable."""

    label: str
    request: bytes
    position: Position
    warnings: dict[str, str]


class TrialVisitor:
    """Sends requests to a version that has started at `position`. Their writes end with this object."""

    def __init__(self, name: str, runner: Runner, position: Position, chunks: Chunks) -> None:
        self._name = name
        self._runner = runner
        self._position = position
        self._chunks = chunks
        self._written: dict[BlobId, bytes] = {}
        # Django takes any token that equals its cookie.
        self._cookies = {b"csrftoken": b"a" * 32}
        self._pages: dict[str, bytes] = {}
        self._suspects: dict[tuple[str, ...], _Suspect] = {}
        self._time = int(time.time())
        self._hints = _Hints()
        for entry in position.version.entries:
            if entry.path.startswith(FILES) and entry.path.endswith(".py"):
                # The sandbox's Python is newer than this one, and a file need not be imported at all.
                with suppress(SyntaxError, ValueError, RecursionError):
                    for node in ast.walk(ast.parse(read_file(position.version, entry.path, chunks.read))):
                        self._hints.add(node)

    def read(self, chunk: BlobId, /) -> bytes:
        """Return a chunk of the version, or of a state that a request has left."""
        return self._written[chunk] if chunk in self._written else self._chunks.read(chunk)

    async def find_loss(self) -> str:
        """Describe a request that stores more than a cache in memory. `TimeoutError` means unknown."""
        hints = self._hints
        paths = list(dict.fromkeys(prefix + path for prefix in hints.prefixes for path in hints.paths))
        for _ in range(ROUNDS_MAX):
            before = self._position, dict(self._cookies)
            for path in paths[:PATHS_MAX]:
                await self._visit(path)
            if before == (self._position, self._cookies):
                break
        for suspect in self._suspects.values():
            if names := await self._names_of_data(suspect, list(self._pages.values())[:PAGES_MAX]):
                return f"in a trial of {suspect.label}, {suspect.warnings[names[0]]}"
        return ""

    async def _visit(self, path: str) -> None:
        """Try all methods on a path, and note the requests that lose a change."""
        for method in self._hints.methods:
            for request in self._requests(method, path):
                done = await self._run(self._position, request, self._time)
                if lost := {name: text for text, name in _LOST.findall(done.log.decode(errors="replace"))}:
                    suspect = _Suspect(f"{method} {path}", request, self._position, lost)
                    self._suspects.setdefault((method, *lost), suspect)
                self._position = done.position
                # A logout empties its cookie, which this pattern does not match.
                self._cookies.update(_COOKIE.findall(done.response.partition(b"\r\n\r\n")[0]))
                status = done.response[9:12] if done.status == Status.OK else b""
                # Only these statuses suggest that the body had the wrong format.
                if status not in (b"400", b"415", b"422", b"500"):
                    break
            if status == b"404" and not _PLACEHOLDER.search(path):
                return
            if method == "GET" and status not in (b"", b"405"):
                self._pages[path] = request

    async def _names_of_data(self, suspect: _Suspect, pages: Sequence[bytes]) -> list[str]:
        """Return those of the variables that a request has changed which are shown to be no caches."""
        names = list(suspect.warnings)
        requests = [suspect.request, suspect.request, *pages]
        body = json.dumps([each.decode("latin-1") for each in requests]).encode()
        batch = HttpRequest(self._name, "BATCH", b"/", [], body)
        done = await self._run(suspect.position, batch.encode(), self._time)
        if done.status != Status.OK or done.response[9:12] != b"200":
            # Together, the requests have used too much fuel or memory, which shows nothing.
            if not pages:
                raise TimeoutError
            half = len(pages) // 2
            earlier = await self._names_of_data(suspect, pages[:half])
            return earlier or (await self._names_of_data(suspect, pages[half:]) if half else [])
        changed_again, responses = json.loads(done.response.partition(b"\r\n\r\n")[2])
        if growing := [name for name in names if any(_is_within(each, name) for each in changed_again)]:
            return growing
        remembered = [each.encode("latin-1") for each in responses]
        runs = [await self._as_hosted(suspect.position, requests, self._time)]
        deadline = time.monotonic() + RUNS_SECONDS
        while any(map(_differs, remembered, *runs)):
            if len(runs) == RUNS_MAX or time.monotonic() > deadline:
                return names
            runs.append(await self._as_hosted(suspect.position, requests, self._time + LATER_SECONDS))
        return []

    async def _as_hosted(self, position: Position, requests: Sequence[bytes], second: int) -> list[bytes]:
        """Return the responses to requests that keep their files, but not their memory."""
        responses = []
        for request in requests:
            done = await self._run(position, request, second)
            position = done.position
            responses.append(done.response)
        return responses

    async def _run(self, position: Position, request: bytes, second: int) -> Step:
        done = await step(self._runner, position, Write(second, os.urandom(16), request), self)
        self._written |= done.new_chunks
        return done

    def _requests(self, method: str, path: str) -> Iterator[bytes]:
        """Yield a request with all fields in its query and in a form, and then one with them as JSON."""
        fields = dict.fromkeys(list(self._hints.words)[:FIELDS_MAX], _SAMPLE)
        target = f"{quote(_PLACEHOLDER.sub(_SAMPLE, path), errors='replace')}?{urlencode(fields)}".encode()
        cookies = b"; ".join(map(b"=".join, self._cookies.items()))
        headers = [(b"cookie", cookies), (b"x-csrftoken", self._cookies[b"csrftoken"])]
        headers.append((b"host", f"{self._name}.localhost".encode()))
        if method == "GET":
            yield HttpRequest(self._name, method, target, headers).encode()
            return
        for kind, body in (b"x-www-form-urlencoded", urlencode(fields)), (b"json", json.dumps(fields)):
            typed = [*headers, (b"content-type", b"application/" + kind)]
            yield HttpRequest(self._name, method, target, typed, body.encode()).encode()


def _is_within(part: str, name: str) -> bool:
    return part == name or part.startswith((f"{name}.", f"{name}["))


def _differs(*responses: bytes) -> bool:
    """Return whether the first response lacks what all others agree on. The rest is random, or a time."""
    words, *others = ([each[9:12], *_WORD.findall(each.partition(b"\r\n\r\n")[2])] for each in responses)
    if len(set(map(len, others))) > 1:
        return False
    columns = zip(words, *others, strict=True)
    return len(words) != len(others[0]) or any(
        len(set(rest)) == 1 and own not in rest for own, *rest in columns
    )
