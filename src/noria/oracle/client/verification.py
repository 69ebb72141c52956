"""Runs the records of a posted report again, and checks their enclave evidence."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from noria.account.providers.node_errors import NO_METHOD, CallFailed
from noria.account.providers.rpc_access import RpcAccess
from noria.oracle.client.reports import PostedReport
from noria.oracle.client.requests import quote, show_text
from noria.oracle.evidence import EvidenceSummary, InvalidEvidence, PageNotSigned, summarise, verify_evidence
from noria.oracle.fetching.page import Page
from noria.oracle.hub.views import read_miner_of
from noria.oracle.observation import SignedObservation, is_number
from noria.oracle.observer import Reading, observe_computation, replay
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.record import InvalidRecord
from noria.oracle.request_names import RequestName, page_headers
from noria.oracle.sources.document import SourceDocument
from noria.oracle.sources.staleness import has_only_stale_pages
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.types import Address
from noria.work.units.ids import blob_id

if TYPE_CHECKING:
    from noria.attestation.quotes import Claims

RECORDS_AT_ONCE: Final = 4


class _SimulatedEnclavesField(msgspec.Struct):
    """The one field of the RPC method ``noria_parameters`` that this module reads."""

    simulatedEnclaves: bool = False


@dataclass(frozen=True, slots=True)
class CheckedObservation:
    """One reporter's observation. `detail` explains the outcome; `claims` is set if the evidence is valid."""

    signer: Address
    miner: Address
    signed: SignedObservation
    outcome: Literal["reproduced", "false", "gone"]
    detail: str
    pages: tuple[Page | None, ...] = ()
    claims: Claims | None = None


@dataclass(frozen=True, slots=True)
class Verification:
    """The checks of one report. A report of named signers has no observations to run."""

    posted: PostedReport
    observations: tuple[CheckedObservation, ...]

    @property
    def verdict(self) -> Literal["signed", "reproduced", "partly reproduced", "false", "gone"]:
        """The outcome of all observations together. One false record outweighs the others."""
        outcomes = {each.outcome for each in self.observations}
        if "false" in outcomes:
            return "false"
        if len(outcomes) > 1:
            return "partly reproduced"
        return outcomes.pop() if outcomes else "signed"

    @property
    def is_frozen(self) -> bool:
        """Whether a reproduced observation had only stale pages."""
        source = self.posted.source
        return source is not None and any(
            has_only_stale_pages(source, each.pages, self.posted.report.time)
            for each in self.observations
            if each.pages and each.outcome == "reproduced"
        )

    @property
    def evidence(self) -> EvidenceSummary:
        """The enclave evidence of the observations that were reproduced."""
        return summarise([each.claims for each in self.observations])


async def verify_report(
    access: RpcAccess,
    posted: PostedReport,
    sandbox: FunctionSandbox,
    codes: Collection[bytes] | None = None,
    min_evaluation: int | None = None,
) -> Verification:
    """Fetch each signer's record through the node and run it.

    `codes` and `min_evaluation` say which enclaves count, as in `verify_evidence`.
    """
    if (source := posted.source) is None:
        return Verification(posted, ())
    if source.computation is not None:
        return await _verify_computation(access, posted, source, sandbox)
    simulated = (await access.ask("noria_parameters", kind=_SimulatedEnclavesField)).simulatedEnclaves
    slots = asyncio.Semaphore(RECORDS_AT_ONCE)
    time = posted.report.time

    def claims_of(pages: Sequence[Page | None], miner: Address, request: RequestName | None) -> Claims | None:
        headers = [page_headers(source, rule, request) for rule in source.pages]
        return verify_evidence(
            [(page, sent) for page, sent in zip(pages, headers, strict=True) if page],
            genesis_root=access.genesis_root,
            time=time,
            simulated=simulated,
            miner=miner,
            codes=codes,
            min_evaluation=min_evaluation,
        )

    async def check(signer: Address, signed: SignedObservation) -> CheckedObservation:
        miner = await read_miner_of(access, signer) or signer
        async with slots:
            if (record := await _fetch_record(access, signer, signed)) is None:
                return CheckedObservation(signer, miner, signed, "gone", "no reporter supplies its record")
            try:
                reading = await replay(record, source, posted.args, time, sandbox)
            except InvalidRecord as error:
                return CheckedObservation(signer, miner, signed, "false", f"its record is invalid: {error}")
        used = f"{reading.problems.count('')} of {len(source.pages)} pages"
        detail = f"its record gives {_show(source, reading)}, from {used}"
        checked = CheckedObservation(signer, miner, signed, "reproduced", detail, reading.pages)
        if reading.value != signed.value:
            claimed = source.show(signed.value) if is_number(signed.value) else posted.shown
            return replace(checked, outcome="false", detail=f"it signed {claimed}, but {detail}")
        try:
            try:
                claims = claims_of(reading.pages, miner, posted.request)
            except PageNotSigned:
                # Reporters up to release 0.5.0 name no request, and a record does not show the headers.
                claims = claims_of(reading.pages, miner, None)
        except InvalidEvidence as error:
            return replace(checked, detail=f"{detail}; its enclave evidence does not count: {error}")
        return replace(checked, claims=claims)

    checks = map(check, posted.signers, posted.report.observations)
    return Verification(posted, tuple(await asyncio.gather(*checks)))


async def _verify_computation(
    access: RpcAccess, posted: PostedReport, source: SourceDocument, sandbox: FunctionSandbox
) -> Verification:
    """Check every signer with one run. The record follows from the request, so nobody has to keep it."""
    reading = await observe_computation(source, posted.args, sandbox, (posted.request or posted.report).time)
    detail = f"a new run gives {_show(source, reading)}"
    if all(signed.record != reading.record_id for signed in posted.report.observations):
        former = await observe_computation(source, posted.args, sandbox, None)
        if any(signed.record == former.record_id for signed in posted.report.observations):
            reading = former
            detail = f"a new run on 2026-01-01, the date of older reporters, gives {_show(source, former)}"
    checked = []
    for signer, signed in zip(posted.signers, posted.report.observations, strict=True):
        miner = await read_miner_of(access, signer) or signer
        if signed.value == reading.value:
            checked.append(CheckedObservation(signer, miner, signed, "reproduced", detail))
        else:
            lie = f"it signed {posted.shown}, but {detail}"
            checked.append(CheckedObservation(signer, miner, signed, "false", lie))
    return Verification(posted, tuple(checked))


async def _fetch_record(access: RpcAccess, signer: Address, signed: SignedObservation) -> bytes | None:
    try:
        found = await access.ask(
            "noria_record", format_data(signed.record), format_data(signer), kind=str | None
        )
    except CallFailed as error:
        if error.code != NO_METHOD:
            raise
        return None
    record = None if found is None else parse_data(found)
    # Other bytes than those that were signed prove nothing against the signer.
    return record if record is not None and blob_id(record) == signed.record else None


def _show(source: SourceDocument, reading: Reading) -> str:
    if reading.error is not None:
        return f"the error {quote(reading.error)}"
    return source.show(reading.value) if reading.text is None else show_text(source, reading.text)
