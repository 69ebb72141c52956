"""Asks the panel's members what they observed, and says why that makes a report or not."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from noria.account.providers.rpc_access import RpcAccess
from noria.market.requester.errors import plain_text
from noria.oracle.client.errors import NotVerifiable
from noria.oracle.client.history import TOO_OLD, find_event, find_request
from noria.oracle.client.requests import quote, show_answer, show_text
from noria.oracle.client.trust import require_panel
from noria.oracle.computations.typed_values import show_data
from noria.oracle.descriptions import published_document
from noria.oracle.extract import FUNCTION_FAILED
from noria.oracle.hub.events import Answered
from noria.oracle.hub.state import FeedState
from noria.oracle.hub.views import read_panel, read_request
from noria.oracle.observation import error_value, within_spread
from noria.oracle.sources.checks import first_difference
from noria.oracle.sources.document import SourceDocument
from noria.oracle.terms import DEFAULT_SPREAD, PRIVATE_SECONDS, TRY_DELAYS_SECONDS, request_question
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.times import format_duration, format_time

ROUND_SECONDS: Final = 10
"""Time in which members finish fetching."""
EXCERPT_BYTES: Final = 30
INVALID_SOURCE: Final = "reporters ignore its source, which is invalid: check yours with `noria oracle try`"
GATEWAY_NOTE: Final = (
    f'for a gateway, "{FUNCTION_FAILED}" means only that a fetch got no result. The call may have failed, '
    "been late or been skipped, or a proxy may have refused the fetch: the gateway's log tells its owner more"
)


class MemberView(msgspec.Struct, frozen=True):
    """What one member observed, or why it did not: an entry of ``noria_observations``."""

    miner: str
    value: Annotated[str, msgspec.Meta(pattern=r"^-?[0-9]{1,78}\Z")] | None = None
    text: str | None = None
    problem: str | None = None


async def explain_request(access: RpcAccess, number: int) -> list[str]:
    """Describe a request's state and each of the panel's tries."""
    asked, log = await find_request(access, number)
    if (source := await published_document(access, asked.source)) is None:
        return [f"request {number}: {INVALID_SOURCE}"]
    if (block := await access.block(log.block_number)) is None:
        raise NotVerifiable(f"request {number} {TOO_OLD}")
    request = await read_request(access, number)
    until = (await access.head()).timestamp
    if found := await find_event(access, Answered, number, oldest=block.number):
        state = f"was answered with {show_answer(source, found[0])}"
        until = found[0].time
    else:
        state = "has expired" if request is None else "is still open"
    given = show_data(asked.args, source.computation.inputs) if source.computation else quote(asked.args)
    lines = [f"request {number} for {quote(source.title.encode())} with {given} {state}"]
    if source.is_gateway and (found is None or found[0].error == FUNCTION_FAILED.encode()):
        lines.append(GATEWAY_NOTE)
    if (panel := await read_panel(access)) and panel.is_stand_in:
        return [*lines, "`noria dev --oracle` stands in for the panel: its log gives the cause of an error"]
    question = request_question(access.chain_id, number, asked.requester, asked.source, asked.args)
    for attempt, delay in enumerate(TRY_DELAYS_SECONDS, 1):
        if (time := block.timestamp + delay) <= until:
            is_running = request is not None and until < time + PRIVATE_SECONDS
            label = f"try {attempt}"
            lines += await _round(
                access, label, source, question, time, DEFAULT_SPREAD, is_running=is_running
            )
    return lines


async def explain_feed(access: RpcAccess, feed: FeedState) -> list[str]:
    """Describe the last time that the panel read a feed's source, or say when it first will."""
    if not feed.definition.uses_panel:
        return ["named signers report this feed: only they know why, from the output of `noria oracle serve`"]
    if (source := await published_document(access, feed.definition.source)) is None:
        return [INVALID_SOURCE]
    if not feed.served or feed.money < feed.round_price:
        return [
            "the panel does not serve this feed, because it has too little money: see `noria oracle fund`"
        ]
    now = (await access.head()).timestamp
    every = feed.terms.every
    # With frequent rounds, the members could always be keeping the newest one private, so an older one is
    # shown.
    age = PRIVATE_SECONDS if every <= PRIVATE_SECONDS else ROUND_SECONDS
    time = (now - age) // every * every
    if feed.charged_until > feed.paid_time and time <= feed.charged_until:
        # The service began after that round, so no report can come of it.
        first = (feed.charged_until // every + 1) * every
        when = f"in {format_duration(first - now)}" if first > now else "and reporters are still fetching"
        return [f"the first round since the feed was funded is at {format_time(first)}, {when}"]
    is_running = now < time + PRIVATE_SECONDS and (feed.latest is None or feed.latest.time < time)
    label = f"{now - time} s ago"
    return await _round(access, label, source, feed.question, time, feed.terms.spread, is_running=is_running)


async def _round(
    access: RpcAccess,
    label: str,
    source: SourceDocument,
    question: bytes,
    time: int,
    spread: int,
    *,
    is_running: bool,
) -> list[str]:
    needed = (await require_panel(access)).quorum
    views = await access.ask("noria_observations", format_data(question), time, kind=list[MemberView])
    summary, *details = diagnose(source, views, needed, spread)
    if is_running and sum(view.value is not None for view in views) < min(needed, len(views)):
        end = format_time(time + PRIVATE_SECONDS)
        summary = f"too early to tell, because reporters may keep their values private until {end}"
    return [f"{label}: {summary}", *(f"  {line}" for line in details)]


def diagnose(source: SourceDocument, views: Sequence[MemberView], needed: int, spread: int) -> list[str]:
    """Return a summary of one round, then a line for each member."""
    numbers = list[int]()
    texts = Counter[bytes]()
    errors = Counter[bytes]()
    for view in views:
        if view.value is not None and view.text is None:
            numbers.append(int(view.value))
        elif view.value is not None:
            (errors if _is_error(view) else texts)[parse_data(view.text)] += 1
    numbers.sort()
    differs_at = first_difference(min(texts), max(texts)) if len(texts) > 1 else 0
    close = any(within_spread(numbers[at : at + needed], spread) for at in range(len(numbers) - needed + 1))
    if close or max((texts | errors).values(), default=0) >= needed:
        summary = f"enough reporters agree: a report needs {needed}"
    elif len(texts) > 1:
        summary = f"{texts.total()} reporters gave {len(texts)} different answers; " + (
            f"the first difference is at byte {differs_at}: is it a time?"
            if source.result_type is None
            else "an exact result must not change between fetches"
        )
    elif len(numbers) >= needed:
        summary = (
            f"{len(numbers)} reporters saw values from {source.show(numbers[0])} to "
            f"{source.show(numbers[-1])}, and no {needed} are within {spread / 100:g} % of each other"
        )
    else:
        count = len(numbers) + texts.total()
        summary = f"{count} of {len(views)} reporters have a value, and a report needs {needed}"
    return [summary, *(f"{plain_text(view.miner)}  {_show(source, view, differs_at)}" for view in views)]


def _is_error(view: MemberView) -> bool:
    text = parse_data(view.text)
    return bool(text) and view.value == str(error_value(text))


def _show(source: SourceDocument, view: MemberView, around: int) -> str:
    if view.value is None:
        return f"nothing: {plain_text(view.problem or 'it gives no reason')}"
    if view.text is None:
        return source.show(int(view.value))
    text = parse_data(view.text)
    if _is_error(view):
        return f"the error {quote(text)}"
    if source.computation is not None or source.result_type is not None:
        return show_text(source, text)
    start = max(around - EXCERPT_BYTES, 0)
    stop = around + EXCERPT_BYTES
    before = "…" if start > 0 else ""
    after = "…" if stop < len(text) else ""
    return before + quote(text[start:stop]) + after
