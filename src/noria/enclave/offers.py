"""Asks the miners for their enclaves, and verifies each quote on this machine."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace

from noria.account.providers.network_access import RequesterAccess
from noria.attestation.patch_levels import find_shortfall
from noria.attestation.quotes import Claims
from noria.client.job.setup import Connected
from noria.market.enclaves.evidence import EnclaveRejected, Objection
from noria.market.enclaves.rule import EnclaveRule
from noria.market.enclaves.verifier import EnclaveVerifier
from noria.market.requester.confidential.enclave_search import (
    ASKED_AT_ONCE,
    ASKED_MAX,
    Candidate,
    EnclaveSearch,
)
from noria.work.runtimes import SCIENCE, pinned


@dataclass(frozen=True, slots=True)
class SurveyedEnclave:
    """One miner's enclave, as this machine has found it after asking for its quote.

    `claims` is None if it gave no valid quote, and `accepted` is None without a rule. `problem` says why a
    requester would refuse it.
    """

    candidate: Candidate
    accepted: bool | None
    claims: Claims | None = None
    runtimes: tuple[str, ...] = ()
    takes_files: bool = False
    problem: str = ""


@dataclass(frozen=True, slots=True)
class OfferSurvey:
    """The miners' enclaves, the cheapest first, and the numbers of miners without one and not asked."""

    offers: list[SurveyedEnclave]
    without_enclave: int
    not_asked: int


async def survey_offers(access: RequesterAccess, rule: EnclaveRule | None = None) -> OfferSurvey:
    """Ask up to `ASKED_MAX` miners. Those that the rule lists come first."""
    async with await Connected(access).transport() as transport:
        search = EnclaveSearch(EnclaveVerifier(access), transport)
        candidates = await search.candidates()
        if rule is not None and (listed := rule.miners) is not None:
            candidates.sort(key=lambda each: each.miner not in listed)
        asked = sorted(candidates[:ASKED_MAX], key=lambda each: (each.price, each.miner))
        answers: list[SurveyedEnclave | None] = []
        for first in range(0, len(asked), ASKED_AT_ONCE):
            group = asked[first : first + ASKED_AT_ONCE]
            answers += await asyncio.gather(*(_ask(search, each, rule) for each in group))
    offers = [each for each in answers if each is not None]
    return OfferSurvey(offers, len(answers) - len(offers), len(candidates) - len(asked))


async def _ask(
    search: EnclaveSearch, candidate: Candidate, rule: EnclaveRule | None
) -> SurveyedEnclave | None:
    """Return a miner's offer, or None if it says that it has no enclave."""
    offer = SurveyedEnclave(candidate, accepted=None if rule is None else False)
    answer = await search.ask(candidate)
    if isinstance(answer, EnclaveRejected):
        return None if answer.objection is Objection.NO_ENCLAVE else replace(offer, problem=str(answer))
    try:
        claims = (await search.verifier.describe(candidate.miner, answer)).claims
        programs = search.programs[candidate.miner]
        names = [name for name in ("python", SCIENCE) if pinned(name).program_id in programs]
        offer = replace(offer, claims=claims, runtimes=tuple(names), takes_files=bool(programs))
        if rule is not None:
            await search.verifier.accept(candidate.miner, answer, rule)
            offer = replace(offer, accepted=True)
        elif shortfall := find_shortfall(claims):
            offer = replace(offer, problem=f"refused by default, because {shortfall}")
    except EnclaveRejected as rejection:
        offer = replace(offer, problem=str(rejection))
    return offer
