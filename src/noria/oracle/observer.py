"""Observes a source, and runs another machine's observation again from its record."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from fractions import Fraction
from typing import Any, Final, Protocol

from noria.functions.capture import values
from noria.functions.preludes.clock import CLOCK_FUEL, may_read_clock
from noria.market.requester.errors import plain_text
from noria.oracle import extract
from noria.oracle.computations.units import compute
from noria.oracle.fetching.page import CONTENT_BYTES_MAX, FetchError, Page
from noria.oracle.observation import error_value, is_number, text_value
from noria.oracle.observer_sandbox import CannotObserve, FunctionSandbox
from noria.oracle.record import InvalidRecord, Record, decode_record
from noria.oracle.request_names import RequestName, page_headers
from noria.oracle.sources.document import InvalidArguments, PageRule, SourceDocument
from noria.oracle.sources.result_types import ResultType
from noria.oracle.sources.staleness import Freshness
from noria.oracle.sources.values import page_json
from noria.oracle.terms import TEXT_BYTES_MAX
from noria.primitives.types import Hash32
from noria.work.guest.container import OUTPUT_MAGIC
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from noria.work.workers import Outcome

OUTPUT_BYTES_MAX: Final = 4096
LOCAL_RULES: Final = frozenset({"denied", "rate", "proxy", "busy"})
"""The fetching rules whose failure says nothing about the page."""


class Fetch(Protocol):
    """Gets pages."""

    def __call__(self, url: str, headers: Mapping[str, str], /, *, body: bytes = ...) -> Awaitable[Page]:
        """Return the page at a URL, with POST if there is a body, or raise `FetchError`."""


@dataclass(frozen=True, slots=True)
class Reading:
    """The result of an observation. Exactly one of `number`, `text` and `error` is set.

    Attributes
    ----------
    number
        The value in units of the source's last decimal.
    error
        One of `noria.oracle.extract.REASONS`.
    detail
        This machine's explanation of the error, on one line. It is never signed.
    problems
        For each page, why it does not count, or an empty string.
    unrounded, fuel
        The approximate number before rounding, and the fuel that a function burned.
    stale
        The indices of the pages that do not count because of their age.
    """

    number: int | None
    text: bytes | None
    error: bytes | None
    record: bytes = field(repr=False)
    pages: tuple[Page | None, ...] = field(repr=False)
    detail: str = ""
    problems: tuple[str, ...] = ()
    unrounded: float = 0.0
    fuel: int = 0
    stale: tuple[int, ...] = ()

    @property
    def value(self) -> int:
        """What a reporter signs: the number, or the hash of the text or the error."""
        if self.error is not None:
            return error_value(self.error)
        return text_value(self.text or b"") if self.number is None else self.number

    @property
    def record_id(self) -> Hash32:
        """The id of the unit's input."""
        return blob_id(self.record)


async def observe(
    source: SourceDocument,
    args: bytes,
    time: int,
    fetch: Fetch,
    sandbox: FunctionSandbox,
    turn: AbstractAsyncContextManager[None] | None = None,
    *,
    request: RequestName | None = None,
    freshness: Freshness | None = None,
) -> Reading:
    """Fetch the pages of the round at `time`, in Unix seconds, and compute the value.

    Bad arguments, pages and functions give a reading with an error.
    The pages are evaluated inside `turn`, which is entered only once they have arrived. A gateway is told
    the `request` that the round belongs to. A page that lacks the `freshness` counts as not fetched.

    Raises
    ------
    CannotObserve
        If this machine's sandbox, deny list, rate limit or proxy is the reason why there is no value, or a
        site has asked it to pause.
    """
    if source.computation is not None:
        return await observe_computation(source, args, sandbox, time)

    async def attempt(url: str, rule: PageRule) -> Page | FetchError:
        headers = page_headers(source, rule, request)
        try:
            body = rule.filled_body(args, time)
            return await (fetch(url, headers) if body is None else fetch(url, headers, body=body))
        except FetchError as error:
            return error

    replies: list[Page | FetchError | None]
    try:
        replies = [*await asyncio.gather(*map(attempt, source.urls(args, time), source.pages))]
    except InvalidArguments:
        replies = [None] * len(source.pages)
    async with turn or nullcontext():
        stale = freshness.stale_pages(source, _pages_among(replies), time) if freshness else {}
        for index, sign in stale.items():
            replies[index] = FetchError("stale", f"it is stale: {sign}")
        has_clock = source.function is not None and may_read_clock(source.code.encode())
        record = Record(source, args, time, _pages_among(replies), has_clock)
        reading = await _evaluate(record, replies, sandbox)
    for reply in replies:
        if reading.error and isinstance(reply, FetchError) and reply.rule in LOCAL_RULES:
            raise CannotObserve(str(reply))
    return replace(reading, stale=tuple(stale)) if stale else reading


def _pages_among(replies: Sequence[Page | FetchError | None]) -> tuple[Page | None, ...]:
    return tuple(reply if isinstance(reply, Page) else None for reply in replies)


async def observe_computation(
    source: SourceDocument, args: bytes, sandbox: FunctionSandbox, time: int | None
) -> Reading:
    """Run a source without pages, or raise `CannotObserve`. Without `time`, the date is 2026-01-01."""
    assert source.computation is not None
    result = await compute(source.computation, args, source.terms.fuel, sandbox, time)
    if isinstance(result.value, bytes):
        return Reading(None, result.value, None, result.record, (), fuel=result.fuel)
    detail = plain_text(result.detail, 1000)
    return Reading(None, None, result.value.encode(), result.record, (), detail, fuel=result.fuel)


async def replay(
    record: bytes, source: SourceDocument, args: bytes, time: int, sandbox: FunctionSandbox
) -> Reading:
    """Compute the value of an untrusted record. The caller checks the record's id and the signed value.

    Raises
    ------
    InvalidRecord
        If the record is malformed, or belongs to another source, arguments or time.
    SandboxUnavailable
        If this machine cannot run the source's function.
    """
    decoded = decode_record(record)
    if decoded.source.data != source.data:
        raise InvalidRecord("the record belongs to another source")
    if decoded.args != args:
        raise InvalidRecord("the record belongs to other arguments")
    if decoded.time != time:
        raise InvalidRecord(f"the record belongs to the time {decoded.time}, not {time}")
    return await _evaluate(decoded, decoded.pages, sandbox)


async def _evaluate(
    record: Record, replies: Sequence[Page | FetchError | None], sandbox: FunctionSandbox
) -> Reading:
    source = record.source
    data = record.encode()
    fuel = 0
    found, problems = _page_values(source, replies)
    try:
        source.urls(record.args, record.time)
    except InvalidArguments as error:
        return Reading(None, None, extract.BAD_ARGUMENTS.encode(), data, record.pages, str(error), problems)
    if source.function is None:
        value, more = extract.combine(found, source.scale, source.need)
    else:
        limit = fuel_limit(source, record.pages)
        outcome = await sandbox.run(data, limit + CLOCK_FUEL * record.has_clock)
        value, more = unit_result(outcome, source, limit)
        fuel = outcome.fuel
    if isinstance(value, int):
        return Reading(value, None, None, data, record.pages, "", problems, more, fuel)
    if isinstance(value, bytes):
        return Reading(None, value, None, data, record.pages, "", problems, fuel=fuel)
    causes = [more, *(f"page {number}: {problem}" for number, problem in enumerate(problems, 1) if problem)]
    detail = plain_text("; ".join(filter(None, causes)) or value, 1000)
    return Reading(None, None, value.encode(), data, record.pages, detail, problems, fuel=fuel)


def fuel_limit(source: SourceDocument, pages: Sequence[Page | None]) -> int:
    """Return the function's fuel. It grows with a trusted page that is larger than the panel's pages."""
    largest = max((len(page.content) for page in pages if page and page.is_trusted), default=0)
    return source.terms.fuel * max(1, math.ceil(largest / CONTENT_BYTES_MAX))


def unit_result(outcome: Outcome, source: SourceDocument, fuel: int | None = None) -> tuple[Any, Any]:
    """Return what `noria.oracle.extract.run` returned in a unit.

    A function can write any output, so the limits are checked again here.
    """
    if outcome.status == Status.OUT_OF_FUEL:
        return extract.OUT_OF_FUEL, f"its limit is {fuel or source.terms.fuel:,}"
    returned = OUTPUT_MAGIC + b"V"
    if outcome.status != Status.OK or not outcome.output.startswith(returned):
        return extract.FUNCTION_FAILED, "it ended the interpreter or exceeded a limit of the sandbox"
    with suppress(values.MalformedValue):
        match source.returns, values.decode(outcome.output[len(returned) :], limit=OUTPUT_BYTES_MAX):
            case "number", (int(number), float(unrounded)) if is_number(number) and math.isfinite(unrounded):
                return int(number), unrounded
            case "text", (bytes(text), None) if len(text) <= TEXT_BYTES_MAX:
                return text, None
            case _, (str(reason), str(detail)) if reason in extract.REASONS:
                return reason, detail
    return extract.BAD_RESULT, "it replaced the unit's output"


def _page_values(
    source: SourceDocument, replies: Sequence[Page | FetchError | None]
) -> tuple[list[Fraction | bytes], tuple[str, ...]]:
    """Return the values that the paths find, and each page's problem."""
    found = []
    problems = [""] * len(replies)
    for index, (rule, reply) in enumerate(zip(source.as_written.pages, replies, strict=True)):
        if not isinstance(reply, Page):
            problems[index] = str(reply or "it was not fetched")
            continue
        try:
            if source.function is None:
                found.append(_page_value(reply, rule, source.scale))
            elif rule.path is not None and source.result_type is not None:
                _check_typed_page(reply, rule, source.result_type)
        except extract.NoValue as error:
            problems[index] = str(error)
    return found, tuple(problems)


def _check_typed_page(page: Page, rule: PageRule, result: ResultType) -> None:
    """Raise `NoValue` for a page that the generated code passes over, so that its author learns why."""
    if page.status != 200:
        raise extract.NoValue(f"the server answered with status {page.status}")
    result.check_leaf(extract.select(page_json(page), rule.steps))


def _page_value(page: Page, rule: PageRule, decimals: int | None) -> Fraction | bytes:
    if page.is_trusted and page.status == 200:
        return extract.convert(extract.select(page_json(page), rule.steps), decimals)
    return extract.page_value(page.status, page.content, rule.steps, decimals)
