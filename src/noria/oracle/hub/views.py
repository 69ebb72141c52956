"""Readers of the oracle's contracts at the main chain's head.

All raise `NoOracle` before the fork ``oracle``, and another `ChainAccessError` if the chain is unavailable or
its answer is invalid.
"""

from __future__ import annotations

from typing import Any, Final

from noria.bindings.access import CallReverted, ChainAccess, ChainAccessError
from noria.bindings.views import UndecodableReturnData, read_view
from noria.execution.contract import Consensus, Contract, OracleHub, ReporterRegistry
from noria.execution.spec.checks import SpecError
from noria.execution.spec.oracle_parameters import OracleParameters
from noria.execution.system_contracts import ORACLE_HUB
from noria.oracle.hub.events import Asked, decode_event, topic_of
from noria.oracle.hub.state import Calendar, FeedState, Panel, PublishedSource, Request, Round, Seat
from noria.oracle.terms import (
    PANEL_MIN,
    SERVED_MAX,
    SIGNERS_MAX,
    FeedDefinition,
    FeedTerms,
    InvalidTerms,
    SourceTerms,
    request_question,
)
from noria.primitives.hashes import keccak256
from noria.primitives.types import Address, Hash32, Wei

REQUESTS_SEARCHED: Final = 16_384
SEATS_READ_MAX: Final = 65_536
_VALID_PANELS_MAX: Final = 10
"""A replaced panel lasts a minute, and the shortest epoch eight seconds."""
_PAGE: Final = 256


class NoOracle(ChainAccessError):
    """The chain has no oracle."""

    is_final = True


async def has_oracle(access: ChainAccess) -> bool:
    """Return whether the fork ``oracle`` is active."""
    return bool(await access.call(ORACLE_HUB, OracleHub.encode("feed_count")))


async def read_genesis_root(access: ChainAccess) -> Hash32:
    """Return the root for the oracle's signatures, which is known from the first block on.

    It equals ``access.genesis_root`` except on a development chain, whose node reports its genesis hash.
    """
    return Hash32(await _read(access, "genesis_root", of=Consensus))


async def read_parameters(access: ChainAccess) -> OracleParameters:
    """Return the panel's periods and prices."""
    values = await _read(access, "parameters")
    try:
        return OracleParameters(*values[2:])
    except SpecError:
        raise _invalid("parameter") from None


async def read_calendar(access: ChainAccess) -> Calendar:
    """Return the chain's epochs and terms."""
    values = await _read(access, "parameters")
    if not all(values[1:3]):
        raise _invalid("parameter")
    return Calendar(*values[:3])


async def read_source(access: ChainAccess, source: Hash32) -> PublishedSource | None:
    """Return a source, checked against its name, or None if it is not published."""
    stored = await _read(access, "sources", source)
    if not stored["shape"]:
        return None
    terms = stored["shape"].to_bytes(32) + stored["royalty"].to_bytes(32)
    document = await access.call(stored["document"], b"")
    if keccak256(terms + document) != source:
        raise _invalid("source")
    try:
        return PublishedSource(SourceTerms.decode(terms), document)
    except InvalidTerms:
        raise _invalid("source") from None


async def read_credit(access: ChainAccess, who: Address) -> Wei:
    """Return what an account can claim or spend on requests."""
    return Wei(await _read(access, "credit", who))


async def read_price(access: ChainAccess, source: Hash32, callback_gas: int, base_fee: int) -> Wei:
    """Return the credit that a request takes now, in a block with this base fee."""
    return Wei(await _read(access, "price", source, callback_gas, base_fee))


async def read_round_price(access: ChainAccess, source: Hash32) -> Wei:
    """Return what a panel's feed of a published source pays for each round."""
    return Wei(await _read(access, "round_price", source))


async def read_feed_count(access: ChainAccess) -> int:
    """Return the number of feeds."""
    return int(await _read(access, "feed_count"))


async def read_feed(access: ChainAccess, address: Address) -> FeedState | None:
    """Return a feed, with its definition checked against the address, or None if there is none."""
    record, args, signers, status = await _read(access, "feed", address)
    if not (word := record["terms"]):
        return None
    _, decimals, _, every, heartbeat, deviation, spread, max_age = _unpack(word, 64, 8, 16, *[32] * 5)
    try:
        terms = FeedTerms(every, heartbeat, deviation, max_age, spread, decimals)
        definition = FeedDefinition(record["source"], args, terms, tuple(signers))
    except InvalidTerms:
        raise _invalid("feed") from None
    if definition.address != address:
        raise _invalid("feed")
    latest, money, round_price, served, overdue_at, paid_word = status
    paid = Round.from_word(paid_word)
    return FeedState(
        address=address,
        definition=definition,
        latest=Round.from_word(latest) if latest else None,
        money=money,
        round_price=round_price,
        served=bool(served),
        paid_time=paid.time,
        paid_value=paid.value,
        overdue_at=overdue_at,
        charged_until=record["account"] >> 128,
    )


async def read_feeds(access: ChainAccess, first: int = 0, limit: int = 1_024) -> list[FeedState]:
    """Return up to `limit` feeds in the order of their opening, counted from 0."""
    indices = range(first, min(first + limit, await read_feed_count(access)))
    addresses = [await _read(access, "feed_at", index) for index in indices]
    return [feed for address in addresses if (feed := await read_feed(access, address))]


async def read_served_feeds(access: ChainAccess) -> list[FeedState]:
    """Return the feeds that the panel serves."""
    addresses = await _read(access, "admitted")
    feeds = [await read_feed(access, address) for address in addresses[:SERVED_MAX]]
    return [feed for feed in feeds if feed and feed.served]


async def read_panel(access: ChainAccess, number: int | None = None) -> Panel | None:
    """Return a panel, by default the newest, even if it has ended; None if there is no such panel."""
    count = await _read(access, "panel_count")
    number = count if number is None else number
    if not 1 <= number <= count:
        return None
    word, term, until, words, members = await _read(access, "panel", number)
    if max(members[:SIGNERS_MAX]) >> 160:
        raise _invalid("answer")
    signers = tuple(Address(member.to_bytes(20)) for member in members[:SIGNERS_MAX])
    drawn_at, size, collected = _unpack(word, 32, 8, 1)
    if not PANEL_MIN <= size <= SIGNERS_MAX:
        raise _invalid("panel")
    paid, *counts = (count for each in words for count in _unpack(each, *[32] * 8))
    return Panel(number, term, drawn_at, until, bool(collected), paid, signers[:size], (*counts[:size],))


async def read_valid_panels(access: ChainAccess) -> list[Panel]:
    """Return the panels whose reports count at the head's time, newest first."""
    now = (await access.head()).timestamp
    panel = await read_panel(access)
    panels: list[Panel] = []
    while panel and now < panel.valid_until and len(panels) < _VALID_PANELS_MAX:
        panels.append(panel)
        panel = await read_panel(access, panel.number - 1)
    return panels


async def read_seat(access: ChainAccess, miner: Address) -> Seat | None:
    """Return a miner's seat, or None if the registry holds no bond of it."""
    seat = Seat(**await _read(access, "seat", miner, of=ReporterRegistry))
    return seat if seat.bond else None


async def read_miner_of(access: ChainAccess, signer: Address) -> Address | None:
    """Return the miner that has or once had a signer, or None if the key is unused."""
    miner = await _read(access, "miner_of", signer, of=ReporterRegistry)
    return Address(miner) if any(miner) else None


async def read_seat_counts(access: ChainAccess) -> tuple[int, int]:
    """Return the number of seats in this term's list and in the next term's."""
    current, upcoming = await _read(access, "counts", of=ReporterRegistry)
    return current, upcoming


async def read_seats(access: ChainAccess, upcoming: bool = False) -> list[Seat]:
    """Return this term's list or the next term's, up to `SEATS_READ_MAX`."""
    seats: list[Seat] = []
    for first in range(0, SEATS_READ_MAX, _PAGE):
        rows = await _read(access, "seats", first, upcoming, of=ReporterRegistry)
        seats += (Seat(**row) for row in rows)
        if len(rows) != _PAGE:
            break
    return seats


async def read_renewed_term(access: ChainAccess, signer: Address) -> int | None:
    """Return the term in which a signer last renewed its seat, or None before the fork ``safeguards``."""
    try:
        return int(await _read(access, "renewed_term", signer, of=ReporterRegistry))
    except CallReverted:
        return None


async def read_stale_miners(access: ChainAccess) -> list[Address]:
    """Return the miners whose seats can lapse. It needs the fork ``safeguards``."""
    _, upcoming = await read_seat_counts(access)
    miners: list[Address] = []
    for first in range(0, min(upcoming, SEATS_READ_MAX), _PAGE):
        miners += (await _read(access, "stale", first, of=ReporterRegistry))[:_PAGE]
    return miners


async def read_request_count(access: ChainAccess) -> int:
    """Return the number of all requests, which is also the newest id."""
    return int((await _read(access, "request_counts"))[0])


async def read_request(access: ChainAccess, number: int) -> Request | None:
    """Return the request with the id `number`, or None if it is not open."""
    return await _request(access, number, await read_parameters(access))


async def read_open_requests(access: ChainAccess) -> list[Request]:
    """Return the open requests among the newest `REQUESTS_SEARCHED`, oldest first."""
    newest, count = await _read(access, "request_counts")
    if max(newest, count) >> 128:
        raise _invalid("answer")
    if not count:
        return []
    numbers: list[int] = []
    for last in range(newest, max(newest - REQUESTS_SEARCHED, 0), -_PAGE):
        first = max(last - _PAGE, 0) + 1
        bits = await _read(access, "open_requests", first)
        numbers[:0] = (number for number in range(first, last + 1) if bits >> (number - first) & 1)
        if len(numbers) >= count:
            break
    parameters = await read_parameters(access)
    return [request for number in numbers if (request := await _request(access, number, parameters))]


async def read_asked(access: ChainAccess, request: Request) -> Asked | None:
    """Return a request's source and arguments, or None if its block has left the chain."""
    topics = [[topic_of(Asked)], [Hash32(request.id.to_bytes(32))]]
    for log in await access.logs([ORACLE_HUB], topics, request.block, request.block):
        event = decode_event(log)
        if isinstance(event, Asked) and request.question == request_question(
            access.chain_id, event.id, event.requester, event.source, event.args
        ):
            return event
    return None


async def _request(access: ChainAccess, number: int, parameters: OracleParameters) -> Request | None:
    record = await _read(access, "requests", number)
    if not (head := record["head"]):
        return None
    gas, time, block = _unpack(head, 24, 32, 40)
    requester = head.to_bytes(32)[:20]
    expires = block + parameters.ask_blocks
    return Request(number, requester, record["question"], block, time, gas, expires, record["money"] % 2**96)


def _unpack(word: int, *widths: int) -> list[int]:
    """Split a word into fields of so many bits, lowest first."""
    fields = []
    for width in widths:
        word, field = divmod(word, 1 << width)
        fields.append(field)
    return fields


async def _read(access: ChainAccess, view: str, *arguments: object, of: Contract = OracleHub) -> Any:
    return await read_view(access, of, view, *arguments, missing=_missing)


def _missing(chain_id: int) -> NoOracle:
    return NoOracle(f"chain {chain_id} has no oracle: use a main chain on which the fork oracle is active")


def _invalid(what: str) -> UndecodableReturnData:
    return UndecodableReturnData(f"the node sent an invalid {what} of the oracle: use another node")
