"""Reads the report behind a feed's round or an answer, and checks its signatures."""

from __future__ import annotations

from dataclasses import dataclass

from noria.account.providers.rpc_access import RpcAccess
from noria.oracle.client.errors import NotVerifiable, Unanswered
from noria.oracle.client.history import TOO_OLD, find_event, find_request, transaction_input
from noria.oracle.client.requests import show_answer
from noria.oracle.descriptions import published_document
from noria.oracle.hub.calls import report_in_call
from noria.oracle.hub.events import Answered, Reported
from noria.oracle.hub.state import FeedState
from noria.oracle.hub.views import read_genesis_root, read_panel
from noria.oracle.observation import Report
from noria.oracle.request_names import RequestName
from noria.oracle.sources.document import SourceDocument
from noria.oracle.sources.values import show_number
from noria.oracle.terms import request_question
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Address, Hash32


@dataclass(frozen=True, slots=True)
class PostedReport:
    """A report that the hub counted.

    Attributes
    ----------
    subject, shown
        What it answers, and its value, for people.
    signers, eligible
        The signer of each observation, and the number of accounts that could have signed.
    source
        None for named signers, who keep no records.
    request
        The name of a request to a gateway, or for a computation.
    """

    subject: str
    shown: str
    report: Report
    signers: tuple[Address, ...]
    eligible: int
    source: SourceDocument | None
    args: bytes
    request: RequestName | None = None


async def round_report(access: RpcAccess, feed: FeedState, number: int | None = None) -> PostedReport:
    """Return the report of a feed's round, by default the latest, or raise `NotVerifiable`."""
    name = checksum_address(feed.address)
    definition = feed.definition
    if feed.latest is None:
        raise NotVerifiable(f"{name} has no report yet: see `noria oracle explain {name}`")
    number = feed.latest.number if number is None else number
    subject = f"round {number} of {name}"
    if not 1 <= number <= feed.latest.number:
        raise NotVerifiable(f"there is no {subject}: the latest is {feed.latest.number}")
    if (found := await find_event(access, Reported, int.from_bytes(feed.address), number)) is None:
        raise NotVerifiable(f"{subject} {TOO_OLD}")
    event, log = found
    report = _counted(subject, report_in_call("report", await transaction_input(access, log)), event)
    eligible = definition.signers or await _members(access, event.panel)
    signers = report.verify(await read_genesis_root(access), definition.question, eligible, feed.terms.spread)
    source = await _source(access, definition.source) if definition.uses_panel else None
    shown = show_number(event.value, feed.terms.decimals)
    return PostedReport(subject, shown, report, signers, len(eligible), source, definition.args)


async def answer_report(access: RpcAccess, number: int) -> PostedReport:
    """Return the report that answered a request, or raise `NotVerifiable` or `Unanswered`."""
    asked, origin = await find_request(access, number)
    if (found := await find_event(access, Answered, number, oldest=origin.block_number)) is None:
        raise Unanswered(f"request {number} has no answer: see `noria oracle explain {number}`")
    event, log = found
    subject = f"answer {number}"
    source = await _source(access, asked.source)
    report = _counted(subject, report_in_call("answer", await transaction_input(access, log)), event)
    question = request_question(access.chain_id, number, asked.requester, asked.source, asked.args)
    eligible = await _members(access, event.panel)
    signers = report.verify(await read_genesis_root(access), question, eligible)
    shown = show_answer(source, event)
    block = await access.block(origin.block_number) if source.is_gateway or source.computation else None
    name = None if block is None else RequestName(question, block.timestamp)
    return PostedReport(subject, shown, report, signers, len(eligible), source, asked.args, name)


def _counted(subject: str, report: Report | None, event: Reported | Answered) -> Report:
    """Refuse a decoy: a sender with code can give the hub another report than its transaction shows."""
    if report is None or report.hash != event.report_hash:
        raise NotVerifiable(
            f"the transaction of {subject} does not show the report that the hub counted: it went through a "
            "contract, which Noria's own signers never do"
        )
    return report


async def _members(access: RpcAccess, number: int) -> tuple[Address, ...]:
    if (panel := await read_panel(access, number)) is None:
        raise NotVerifiable(f"the node does not know panel {number}: try again, or use another node")
    return panel.signers


async def _source(access: RpcAccess, name: Hash32) -> SourceDocument:
    if (source := await published_document(access, name)) is None:
        raise NotVerifiable("the source is invalid, so no honest reporter signed this: do not use the value")
    return source
