"""A source's document: which pages reporters fetch and how they get a value, or what they compute.

A document is JSON, followed by a zero byte and code if it has any. Any account can publish one, so this
module never compiles the code. ``docs/guide/oracle-sources.md`` and
``docs/protocol/oracle-hub.md`` list the fields.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from noria.oracle.extract import Numeral, parse_json
from noria.oracle.fetching.page import FetchError
from noria.oracle.fetching.target import check_body, check_headers
from noria.oracle.sources.errors import InvalidArguments, InvalidSource
from noria.oracle.sources.paths import Steps, leaves, parse_path
from noria.oracle.sources.result_types import ABI_TYPE, ResultType
from noria.oracle.sources.urls import (
    NAME,
    check_template,
    decode_arguments,
    fill_body,
    fill_template,
    template_arguments,
)
from noria.oracle.sources.values import show_leaf, show_number
from noria.oracle.terms import (
    COMPUTATION_FUEL_MAX,
    DECIMALS_MAX,
    DOCUMENT_BYTES_MAX,
    FUEL_MAX,
    PAGES_MAX,
    TEXT_BYTES_MAX,
    Kind,
    SourceTerms,
    source_id,
)
from noria.primitives.addresses import parse_address
from noria.primitives.amounts import parse_amount
from noria.primitives.types import ZERO_ADDRESS, Hash32
from noria.work.runtimes.catalogue import NAMES, pinned
from noria.work.units.ids import ProgramId

__all__ = [
    "DOCUMENT_BYTES_MAX",
    "Computation",
    "InvalidArguments",
    "InvalidSource",
    "PageRule",
    "SourceDocument",
    "build_source",
    "parse_published",
    "parse_source",
]

FORMAT: Final = "source/1"
COMPUTATION_FORMAT: Final = "source/2"
TITLE_CHARACTERS_MAX: Final = 100
DEFAULT_DECIMALS: Final = 8
"""What tools propose. A document always states its decimals."""

_FIELDS: Final = ("noria", "title", "returns", "decimals", "need", "get", "function", "fuel", "owner", "fee")
_RUNTIME_FIELDS: Final = {
    **dict.fromkeys(NAMES, ("function", "inputs", "output")),
    "wasm": (),
    "program": ("program",),
    "model": ("program", "max_tokens", "system"),
}
# `str.isprintable` depends on the version of Unicode, and all reporters must accept the same documents.
_CONTROLS: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")


@dataclass(frozen=True, slots=True)
class PageRule:
    """One page of a source: a URL template, and the path to its value unless the source has a function.

    `body` is the template of a POST request's body, or None for GET.
    """

    url: str = field(repr=False)
    path: str | None
    steps: Steps
    headers: Mapping[str, str] = field(repr=False, hash=False)
    body: str | None = field(default=None, repr=False)

    def filled_body(self, args: bytes, time: int) -> bytes | None:
        """Return the body for arguments that `SourceDocument.urls` has accepted."""
        if self.body is None:
            return None
        kind = next((value for name, value in self.headers.items() if name.lower() == "content-type"), "")
        return fill_body(self.body, decode_arguments(args), time, is_form="urlencoded" in kind.lower())


@dataclass(frozen=True, slots=True)
class Computation:
    """What a source without pages runs.

    Attributes
    ----------
    program
        The id of the runtime, program or model. It is None if `code` is a WebAssembly module.
    inputs, output
        The parameters as ``TYPE NAME`` and the result's type, if the function claims to use Solidity's ABI.
        Only commands read them.
    max_tokens, system
        A model's settings.
    """

    runtime: str
    program: ProgramId | None
    code: bytes = field(default=b"", repr=False)
    function: str | None = None
    inputs: tuple[str, ...] = ()
    output: str | None = None
    max_tokens: int = 0
    system: str = ""


@dataclass(frozen=True, slots=True)
class SourceDocument:
    """A valid document. `data` holds its exact bytes, and `function` names a function in its `code`.

    A `computation` returns a text, and has neither `pages` nor such a function.

    If this process has generated the code of a typed source, `authored` is a text source with the author's
    own paths or function. A document from the chain has none.
    """

    data: bytes = field(repr=False)
    terms: SourceTerms
    title: str
    need: int
    pages: tuple[PageRule, ...]
    function: str | None
    code: str = field(repr=False)
    computation: Computation | None = None
    authored: SourceDocument | None = field(default=None, repr=False, compare=False)

    @property
    def name(self) -> Hash32:
        """The hash by which contracts refer to the source."""
        return source_id(self.terms, self.data)

    @property
    def returns(self) -> Literal["number", "text"]:
        """The kind of value."""
        return "number" if self.terms.kind == Kind.NUMBER else "text"

    @property
    def result_type(self) -> ResultType | None:
        """The exact type that a text's code claims to encode. It serves only to show results."""
        return ResultType.of_code(self.code) if self.returns == "text" else None

    @property
    def is_gateway(self) -> bool:
        """Whether the code claims to read a gateway."""
        result = self.result_type
        return result is not None and result.is_gateway

    @property
    def as_written(self) -> SourceDocument:
        """The source with its author's paths or function, in place of generated code."""
        return self.authored or self

    @property
    def decimals(self) -> int:
        """The decimals of a number, or 0 for a text."""
        return self.terms.decimals

    @property
    def scale(self) -> int | None:
        """The decimals of a number, or None for a text, as `noria.oracle.extract` takes them."""
        return self.decimals if self.returns == "number" else None

    @property
    def url_arguments(self) -> tuple[str, ...]:
        """The sorted names of the arguments in the URLs and bodies."""
        return tuple(
            sorted({name for page in self.pages for name in template_arguments(page.url, page.body)})
        )

    def urls(self, args: bytes, time: int) -> tuple[str, ...]:
        """Return the URLs for the round at `time`, in Unix seconds, or raise `InvalidArguments`."""
        given = decode_arguments(args)
        needed = self.url_arguments
        if missing := [name for name in needed if name not in given]:
            raise InvalidArguments(f"the argument {missing[0]} is missing: add {missing[0]}=VALUE")
        if self.function is None and (unknown := [name for name in given if name not in needed]):
            raise InvalidArguments(
                f"the source has no argument {unknown[0]}: it takes {', '.join(needed) or 'none'}"
            )
        return tuple(fill_template(page.url, given, time) for page in self.pages)

    def show(self, value: int) -> str:
        """Format one of the source's numbers."""
        return show_number(value, self.decimals)

    def check_public(self) -> None:
        """Raise `InvalidSource` if reporters would refuse a URL, a header or a body."""
        for number, page in enumerate(self.pages, 1):
            with _about(f"page {number}"):
                check_body(None if page.body is None else page.body.encode(), trusted=False)
                check_headers(page.headers, host=check_template(page.url, trusted=False))


def parse_source(data: bytes) -> SourceDocument:
    """Parse an untrusted document, or raise `InvalidSource`. Its URLs may still be private."""
    if len(data) > DOCUMENT_BYTES_MAX:
        raise InvalidSource(f"the document has {len(data):,} bytes: shorten it to {DOCUMENT_BYTES_MAX:,}")
    head, separator, tail = data.partition(b"\0")
    with _about("the document"):
        fields = parse_json(head)
    if not isinstance(fields, dict) or fields.get("noria") not in (FORMAT, COMPUTATION_FORMAT):
        raise InvalidSource(
            f'this release reads only sources that contain "noria": "{FORMAT}" or "{COMPUTATION_FORMAT}"'
        )
    if fields["noria"] == FORMAT:
        _check_fields(fields, _FIELDS)
    title = _text(fields, "title")
    if not 0 < len(title) <= TITLE_CHARACTERS_MAX or _CONTROLS.search(title):
        raise InvalidSource(
            f'"title" must be one line of 1 to {TITLE_CHARACTERS_MAX} printable characters, '
            f"not {show_leaf(title)}"
        )
    if fields["noria"] == COMPUTATION_FORMAT:
        computation = _computation(fields, tail if separator else None)
        terms = _priced(fields, Kind.TEXT, 0, 0, _integer(fields, "fuel", 1, COMPUTATION_FUEL_MAX))
        return SourceDocument(data, terms, title, 0, (), None, "", computation)
    function, code = _function(fields, tail if separator else None)
    pages = _pages(fields.get("get"), has_function=function is not None)
    need = _integer(fields, "need", 1, len(pages), default=len(pages) // 2 + 1)
    return SourceDocument(data, _terms(fields, len(pages)), title, need, pages, function, code)


def parse_published(terms: SourceTerms, data: bytes) -> SourceDocument:
    """Parse a document from the chain, or raise `InvalidSource` if reporters must not serve it."""
    source = parse_source(data)
    if source.terms != terms:
        raise InvalidSource("the published terms differ from the document: use `noria oracle publish`")
    source.check_public()
    return source


def build_source(fields: Mapping[str, object], code: str | bytes = "") -> SourceDocument:
    """Make a document whose name does not depend on the order or the layout of its fields."""
    try:
        head = json.dumps({"noria": FORMAT, **fields}, sort_keys=True, separators=(",", ":"))
        tail = code.encode() if isinstance(code, str) else code
        data = head.encode() + (tail and b"\0" + tail)
    except (TypeError, ValueError) as error:
        raise InvalidSource(f"a source holds only texts and whole numbers: {error}") from None
    return parse_source(data)


def _computation(fields: Mapping[str, Any], code: bytes | None) -> Computation:
    runtime = _text(fields, "runtime")
    if runtime not in _RUNTIME_FIELDS:
        raise InvalidSource(f'"runtime" must be one of {", ".join(_RUNTIME_FIELDS)}')
    _check_fields(fields, ("noria", "title", "runtime", "fuel", "owner", "fee", *_RUNTIME_FIELDS[runtime]))
    if runtime == "wasm":
        if code is None or not code.startswith(b"\0asm"):
            raise InvalidSource("the code is not a WebAssembly module: compile it for wasm32-wasip1")
        return Computation(runtime, None, code)
    if runtime in NAMES:
        _text(fields, "function")
        function, text = _function(fields, code)
        return Computation(runtime, pinned(runtime).program_id, text.encode(), function, *_abi(fields))
    if code is not None or not re.fullmatch(r"0x[0-9a-f]{64}", _text(fields, "program")):
        raise InvalidSource('"program" must be an id in lower-case hexadecimal, and the source has no code')
    program = ProgramId(Hash32(bytes.fromhex(fields["program"][2:])))
    if runtime == "program":
        return Computation(runtime, program)
    system = _text(fields, "system") if "system" in fields else ""
    if re.search(r"[\ud800-\udfff]", system) or len(system.encode()) > TEXT_BYTES_MAX:
        raise InvalidSource(f'"system" must be valid Unicode of at most {TEXT_BYTES_MAX:,} bytes')
    max_tokens = _integer(fields, "max_tokens", 1, TEXT_BYTES_MAX)
    return Computation(runtime, program, max_tokens=max_tokens, system=system)


def _abi(fields: Mapping[str, Any]) -> tuple[tuple[str, ...], str | None]:
    if "inputs" not in fields and "output" not in fields:
        return (), None
    inputs = fields.get("inputs")
    output = _text(fields, "output")
    if not (
        isinstance(inputs, list)
        and all(type(one) is str and re.fullmatch(f"{ABI_TYPE} {NAME.pattern}", one) for one in inputs)
        and re.fullmatch(ABI_TYPE, output)
    ):
        raise InvalidSource(
            '"inputs" and "output" must be like ["int256 mm"] and "bool[]": give parameters plain names, and '
            "nest at most three lists"
        )
    return tuple(inputs), output


def _function(fields: Mapping[str, Any], code: bytes | None) -> tuple[str | None, str]:
    if "function" not in fields:
        if code is not None or "fuel" in fields:
            raise InvalidSource('only a source with a "function" has code or "fuel": name the function')
        return None, ""
    name = _text(fields, "function")
    if not NAME.fullmatch(name) or not code or b"\0" in code:
        raise InvalidSource('"function" needs a name and its code: write it as "FILE.py:NAME"')
    try:
        return name, code.decode()
    except UnicodeError:
        raise InvalidSource("the function's code is not valid Unicode: save it as UTF-8") from None


def _pages(entries: object, *, has_function: bool) -> tuple[PageRule, ...]:
    if not isinstance(entries, list) or not 1 <= len(entries) <= PAGES_MAX:
        raise InvalidSource(f'"get" must list 1 to {PAGES_MAX} pages, as in [{{"url": …, "path": …}}]')
    pages = []
    for number, entry in enumerate(entries, 1):
        with _about(f"page {number}"):
            pages.append(_page(entry, has_function))
    return tuple(pages)


def _page(fields: object, has_function: bool) -> PageRule:
    if not isinstance(fields, dict):
        raise InvalidSource('write it as {"url": …, "path": …}')
    _check_fields(fields, ("url", "path", "headers", "method", "body"))
    url = _text(fields, "url")
    headers = fields.get("headers", {})
    check_template(url, trusted=True)
    if not isinstance(headers, dict) or any(type(value) is not str for value in headers.values()):
        raise InvalidSource('"headers" must map names to texts, as in {"accept": "application/json"}')
    check_headers(headers, trusted=True)
    if not has_function:
        path = _text(fields, "path")
        return PageRule(url, path, parse_path(path), headers, _body(fields))
    if "path" in fields:
        raise InvalidSource('a source has either paths or a function: remove "path"')
    return PageRule(url, None, (), headers, _body(fields))


def _body(fields: Mapping[str, Any]) -> str | None:
    method = _text(fields, "method").upper() if "method" in fields else "POST" if "body" in fields else "GET"
    if method == "GET" and "body" not in fields:
        return None
    if method != "POST":
        raise InvalidSource('"method" must be "POST" for a page with a "body", and "GET" or "POST" without')
    body = fields.get("body", "")
    if isinstance(body, dict | list):
        # The source's file has been read with floats, which may have lost digits.
        if any(isinstance(leaf, Numeral) for _, leaf in leaves(body)):
            raise InvalidSource('"body" holds a number that is not whole: write the body as one text')
        return json.dumps(body, separators=(",", ":"))
    text = _text(fields, "body") if "body" in fields else ""
    if re.search(r"[\ud800-\udfff]", text):
        raise InvalidSource('"body" is not valid Unicode: correct its escapes')
    return text


def _terms(fields: Mapping[str, Any], pages: int) -> SourceTerms:
    returns = _text(fields, "returns")
    if returns == "number":
        kind = Kind.NUMBER
        decimals = _integer(fields, "decimals", 0, DECIMALS_MAX)
    elif returns != "text":
        raise InvalidSource(f'"returns" must be "number" or "text", not {show_leaf(returns)}')
    elif fields.get("decimals", 0) != 0:
        raise InvalidSource('a text has no "decimals": remove them, or return a number')
    else:
        kind = Kind.TEXT
        decimals = 0
    fuel = _integer(fields, "fuel", 1, FUEL_MAX, default=FUEL_MAX) if "function" in fields else 0
    return _priced(fields, kind, pages, decimals, fuel)


def _priced(fields: Mapping[str, Any], kind: Kind, pages: int, decimals: int, fuel: int) -> SourceTerms:
    with _about('"owner"'):
        owner = parse_address(fields["owner"]) if "owner" in fields else ZERO_ADDRESS
    amount = _text(fields, "fee") if "fee" in fields else "0 NOR"
    with _about('"fee"'):
        fee = parse_amount(amount)
        if fee and owner == ZERO_ADDRESS:
            raise InvalidSource('no account would earn it: add an "owner"')
        return SourceTerms(kind, pages, decimals, fuel, owner, fee)


def _check_fields(fields: Mapping[str, Any], known: Collection[str]) -> None:
    for name in fields:
        if name not in known:
            raise InvalidSource(f"{show_leaf(name)} is not a field: use {', '.join(known)}")


def _text(fields: Mapping[str, Any], name: str) -> str:
    if name not in fields:
        raise InvalidSource(f'"{name}" is missing: add it')
    value = fields[name]
    if type(value) is not str:
        raise InvalidSource(f'"{name}" must be a text in quotes, not {show_leaf(value)}')
    return value


def _integer(fields: Mapping[str, Any], name: str, least: int, most: int, default: int | None = None) -> int:
    value = fields.get(name, default)
    if type(value) is not int or not least <= value <= most:
        found = f"not {show_leaf(value)}" if name in fields else "but it is missing"
        raise InvalidSource(f'"{name}" must be a whole number from {least} to {most}, {found}')
    return value


@contextmanager
def _about(part: str) -> Iterator[None]:
    """Name the part of the document in which another parser finds an error."""
    try:
        yield
    except (ValueError, FetchError) as error:
        raise InvalidSource(f"{part}: {error}") from None
