"""Observes a source on this machine as a panel would, and looks for its author's mistakes."""

from __future__ import annotations

import ast
import re
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.oracle.fetching.fetcher import Fetcher
from noria.oracle.fetching.settings import FetchSettings
from noria.oracle.observer import Reading, observe, observe_computation
from noria.oracle.observer_sandbox import Declined, FunctionSandbox
from noria.oracle.rehearsal import Rehearsal
from noria.oracle.sources.checks import averaged, explain_error, find_mistakes
from noria.oracle.sources.document import SourceDocument
from noria.oracle.sources.doubts import Concern, SourceDoubt
from noria.oracle.sources.urls import decode_arguments
from noria.oracle.terms import DEFAULT_SPREAD
from noria.primitives.errors import Error
from noria.primitives.internet.credentials import credential_in
from noria.primitives.syntax import parse_quietly
from noria.work.units.ids import ProgramId


class SourceFailed(Error, ValueError):
    """Reporters would answer with an error."""


@dataclass(frozen=True, slots=True)
class Trial:
    """A reading that has a value, and the doubts about it."""

    reading: Reading
    warnings: list[SourceDoubt]


async def try_computation(source: SourceDocument, data: bytes, programs: Mapping[ProgramId, Path]) -> Reading:
    """Run a computation, or raise `CannotObserve`. The reading may hold an error."""
    with FunctionSandbox(programs=programs) as sandbox:
        return await observe_computation(source, data, sandbox, int(time.time()))


def read_doubts(source: SourceDocument, args: bytes = b"") -> list[SourceDoubt]:
    """Return the warnings about a public source that need no trial."""
    return [*exposed_secrets(source, args), *outside_calls(source)]


async def run_trial(
    source: SourceDocument,
    args: bytes,
    settings: FetchSettings,
    programs: Mapping[ProgramId, Path] | None = None,
    spread: int = DEFAULT_SPREAD,
) -> Trial:
    """Observe a source now: twice, to agree within `spread`, or once if the settings are trusted.

    For a function, install the runtime first and outside the event loop, where Ctrl-C can interrupt it.

    Raises
    ------
    InvalidSource, InvalidArguments, SourceFailed
        If reporters would refuse the source or the arguments, or would get no value.
    CannotObserve
        If this machine cannot tell.
    """
    now = int(time.time())
    if not settings.trusted:
        source.check_public()
    if source.computation is None:
        source.urls(args, now)
    reading = None
    doubts: list[SourceDoubt] = []
    if not settings.trusted:
        try:
            async with Rehearsal(settings, programs) as panel:
                seen = await panel.round(source, args, now, spread)
            reading = seen.reading
            doubts += [seen.quorum_warning] if seen.quorum_warning else []
        except Declined as error:  # A run without the reporters' time limit can still show the value.
            text = f"{error} here, so reporters may sign nothing: make it faster, or give it more fuel"
            doubts.append(SourceDoubt(Concern.SLOW, text))
    if reading is None:
        async with Fetcher(settings) as fetcher:
            with FunctionSandbox(programs=programs) as sandbox:
                reading = await observe(source, args, now, fetcher.fetch, sandbox)
    if reading.error is not None:
        raise SourceFailed(explain_error(source, reading))
    doubts += [] if settings.trusted else read_doubts(source, args)
    return Trial(reading, find_mistakes(source, reading, now) + averaged(source, reading) + doubts)


# Recognises a gateway's function that was given as a computation, whose whole file would become public.


_OUTSIDE: Final = re.compile(
    r"urllib\.request\.(urlopen|urlretrieve|build_opener)|http\.client\.HTTPS?Connection"
    r"|socket\.(socket|create_connection)|asyncio\.open_connection|xmlrpc\.client\.ServerProxy"
    r"|subprocess\.(run|Popen|check_output|getoutput)|os\.popen"
)
"""These always fail in the sandbox. A computation cannot import other clients, such as ``httpx``, at all."""
_READERS: Final = re.compile(r"pandas\.read_\w+|numpy\.(loadtxt|genfromtxt)")
"""These also read from memory, so they count only in code that holds a URL."""


def _code_that_runs(module: ast.Module, function: str) -> ast.Module:
    """Leave out the file's own tests and other functions, which may call outside without harm."""
    unused: dict[str, ast.stmt] = {}
    body: list[ast.stmt] = []
    for statement in module.body:
        if isinstance(statement, ast.If) and ast.unparse(statement.test) == "__name__ == '__main__'":
            body += statement.orelse
        elif (
            isinstance(statement, ast.FunctionDef)
            and statement.name != function
            and not statement.decorator_list
        ):
            unused[statement.name] = statement
        else:
            body.append(statement)
    for statement in body:  # The list grows by each function that its statements name.
        found = [node for node in ast.walk(statement) if isinstance(node, ast.Name)]
        body += [unused.pop(node.id) for node in found if node.id in unused]
    return ast.Module(body, [])


def outside_calls(source: SourceDocument) -> list[SourceDoubt]:
    """Return a warning if a computation's function can reach the network or another process."""
    computation = source.computation
    if computation is None or computation.function is None:
        return []
    try:
        running = _code_that_runs(parse_quietly(computation.code), computation.function)
        found = [(line, name) for line, name in _full_names(running) if _OUTSIDE.fullmatch(name)]
        if _has_url(running):
            found += [
                (line, f"{name} with a URL")
                for line, name in _full_names(running)
                if _READERS.fullmatch(name)
            ]
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return []  # The sandbox reports code that does not load.
    if not found:
        return []
    line, name = min(found)
    text = (
        f"line {line} of the code uses {name}, which a computation cannot do, and the whole file would be "
        "public for ever, with any key in it: for your own API, use `noria oracle gateway`"
    )
    return [SourceDoubt(Concern.SECRET, text)]


def _has_url(module: ast.Module) -> bool:
    values = (node.value for node in ast.walk(module) if isinstance(node, ast.Constant))
    return any(isinstance(value, str) and value.startswith(("http://", "https://")) for value in values)


def _full_names(module: ast.Module) -> Iterator[tuple[int, str]]:
    """Yield the line and the full name of each name and attribute, with imports' aliases resolved."""
    imported: dict[str, str] = {}
    for node in ast.walk(module):
        if isinstance(node, ast.Import):
            imported |= {alias.asname: alias.name for alias in node.names if alias.asname}
        elif isinstance(node, ast.ImportFrom):
            imported |= {alias.asname or alias.name: f"{node.module}.{alias.name}" for alias in node.names}
    for node in ast.walk(module):
        if isinstance(node, ast.Name | ast.Attribute):
            first, dot, rest = ast.unparse(node).partition(".")
            yield node.lineno, imported.get(first, first) + dot + rest


# Finds keys and passwords in what a source would make public. No warning quotes the secret.


_SECRET: Final = re.compile(
    r"(^|[-_]|api|access)key$|([-_]|api|access|auth)token$|secret|password|authorization|cookie|^app[-_]?id$"
)
"""The names that mean a secret in a request."""
_CREDENTIAL: Final = re.compile(
    r"((api|access|app|auth|private|secret)[-_]?(key|token)|secret|password|authorization)$"
)
"""The names that suggest one anywhere. In code, a mere key or token is usually a dictionary's, or a coin."""
_TOKEN_SECRET: Final = re.compile(r"(?!0x)(?=.*[0-9]).{16,}")
"""A value of ``token`` that is neither a coin's name nor its Ethereum address."""
_QUERY_PAIR: Final = re.compile(r"[?&]([\w-]+)=([^&]*)")
_CODE_PAIR: Final = re.compile(
    r"""(?<![\w-])([\w-]{1,64})["'\]]{0,2}(?:: ?(?:str|bytes|Final))? ?[=:] ?b?["'](?:Bearer |Basic )?"""
    r"""([^"'\s{]{6,200})["']"""
)
"""A name with a literal value. Comments count, because they become public too."""
_CODE_QUERY_PAIR: Final = re.compile(r"""[?&]([\w-]{1,64})=([^&"'\s{]{6,200})""")
_PATH_KEY: Final = re.compile(r"/(?:v\d+|(?:api[-_]?)?key)/(?!0x)[\w-]{0,32}?(?=[A-Za-z]*\d)[A-Za-z\d]{16}")
"""A long random word directly after an API's version, where providers of RPC put their keys."""


def exposed_secrets(source: SourceDocument, args: bytes = b"") -> list[SourceDoubt]:
    """Return a warning for each header, query parameter, argument or constant that looks like a secret."""
    pairs = [
        (f"page {number}:", name, value)
        for number, page in enumerate(source.pages, 1)
        for name, value in [*page.headers.items(), *_QUERY_PAIR.findall(page.url)]
    ]
    code = source.code
    in_code: list[tuple[str, str]] = []
    if (computation := source.computation) is None:
        pairs += [("the argument", name, value) for name, value in decode_arguments(args).items()]
    else:
        in_code += [("the argument", each.partition(" ")[2]) for each in computation.inputs]
        code = computation.code.decode() if computation.function else ""
    in_code += _constants(code)
    found = [(place, name) for place, name, value in pairs if _is_secret(name, value)]
    others = [(place, name) for place, name, value in pairs if not _is_secret(name, value)] + in_code
    found += [(place, name) for place, name in others if _CREDENTIAL.search(name.lower())]
    named = {place for place, _ in found}
    found += [(place, kind) for place, kind in _by_form(source, code) if place not in named]
    return [_warning(*each) for each in found]


def _by_form(source: SourceDocument, code: str) -> Iterator[tuple[str, str]]:
    """Yield the place and kind of each secret that its form betrays, whatever its name."""
    texts = {f"page {number}:": f"{page.url} {page.headers}" for number, page in enumerate(source.pages, 1)}
    texts |= {f"line {line} of the code:": text for line, text in enumerate(code.split("\n"), 1)}
    for place, text in texts.items():
        if kind := credential_in(text.encode(errors="replace")):
            yield place, kind
        elif _PATH_KEY.search(text):
            yield place, "a part of the URL's path"


def _is_secret(name: str, value: str) -> bool:
    name = name.lower()
    if name == "token":
        return _TOKEN_SECRET.match(value) is not None
    return _SECRET.search(name) is not None


def _constants(code: str) -> Iterator[tuple[str, str]]:
    """Yield the place and name of each literal value, unless it only names a secret, as "api_key" does."""
    for line, text in enumerate(code.split("\n"), 1):
        for name, value in _CODE_PAIR.findall(text) + _CODE_QUERY_PAIR.findall(text):
            if not (re.fullmatch(r"[A-Za-z_-]+", value) and _CREDENTIAL.search(value.lower())):
                yield f"line {line} of the code:", name


def _warning(place: str, name: str) -> SourceDoubt:
    return SourceDoubt(
        Concern.SECRET,
        f"{place} {name} looks like a secret, and anyone can read a published source and its arguments for "
        "ever: remove it, or keep it on your machine with `noria oracle gateway` or `noria oracle serve`",
    )
