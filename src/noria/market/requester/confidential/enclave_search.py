"""Find the miners whose enclaves satisfy a rule, before a job locks any money."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass
from typing import Final

from noria.bindings.attestation_registry import read_unbonded_miners, read_unbonded_terms
from noria.bindings.market.views import read_eligible_price
from noria.bindings.miner_list import read_miner_addresses
from noria.market.enclaves.evidence import EnclaveRejected, Objection
from noria.market.enclaves.rule import EnclaveRule
from noria.market.enclaves.verifier import EnclaveVerifier
from noria.market.messages import AskEnclave, Attest, Attestation, EnclaveOffer, MalformedWorkMessage
from noria.market.protocol import work_protocol
from noria.market.requester.assignment.connection import (
    ANSWER_SECONDS,
    Connection,
    MinerRefused,
    NotReachable,
    OtherRelease,
    WorkTransport,
)
from noria.market.requester.errors import NoEnclave, plain_text
from noria.market.requester.machine_names import machine_name
from noria.primitives.types import Address
from noria.primitives.voice import Once
from noria.work.runtimes import SCIENCE, pinned
from noria.work.units.ids import ProgramId

ASKED_AT_ONCE: Final = 64
ASKED_MAX: Final = 256
"""Most miners that one search contacts. A requester's transport has no more connections."""
STARTING_SECONDS: Final = 120.0
"""How long a search waits for enclaves that are starting, if it cannot do without them."""
RETRY_SECONDS: Final = 1.0
WITHOUT_OFFER: Final = (
    Objection.NO_ENCLAVE,
    Objection.UNREACHABLE,
    Objection.OTHER_RELEASE,
    Objection.NOT_ELIGIBLE,
    Objection.NOT_ASKED,
    Objection.BANNED,
)


@dataclass(frozen=True, slots=True)
class Candidate:
    """A miner that a directed job can hire, with its price in wei per fuel."""

    miner: Address
    price: int
    is_bonded: bool


class EnclaveSearch:
    """Asks miners for their enclaves. All methods raise `ChainAccessError` if the node does not answer.

    `warn` is called once, with the reason, if `choose` has to wait for an enclave. `programs` holds what each
    attested miner has announced.
    """

    def __init__(
        self,
        verifier: EnclaveVerifier,
        transport: WorkTransport,
        warn: Callable[[str], None] = lambda _: None,
    ) -> None:
        self.verifier = verifier
        self._warn = warn
        self._access = verifier.access
        self._transport = transport
        self.programs: dict[Address, list[bytes]] = {}

    async def candidates(self, among: Sequence[Address] | None = None) -> list[Candidate]:
        """Return the miners that can be hired, the cheapest first, and equal ones in random order."""
        if among is None:
            among = [*await read_miner_addresses(self._access), *await read_unbonded_miners(self._access)]
        miners = random.SystemRandom().sample(sorted(set(among)), len(set(among)))
        found: list[Candidate | None] = []
        for first in range(0, len(miners), ASKED_AT_ONCE):
            found += await asyncio.gather(*map(self._candidate, miners[first : first + ASKED_AT_ONCE]))
        return sorted(filter(None, found), key=lambda candidate: candidate.price)

    async def _candidate(self, miner: Address) -> Candidate | None:
        if (price := await read_eligible_price(self._access, miner)) is not None:
            return Candidate(miner, price, is_bonded=True)
        terms = await read_unbonded_terms(self._access, miner)
        return None if terms is None else Candidate(miner, terms.ask_price, is_bonded=False)

    async def ask(self, candidate: Candidate) -> Attestation | EnclaveRejected:
        """Return a miner's unverified attestation, or the reason why there is none."""
        contact = await self._access.contact(candidate.miner)
        if contact is None:
            return EnclaveRejected(Objection.NOT_ELIGIBLE, "it is no longer registered")
        connection = Connection(self._transport, work_protocol(self._access.genesis_root).name)
        try:
            await connection.connect_for_work(candidate.miner, contact)
            attestation = await connection.ask(Attest(), Attestation, timeout_seconds=ANSWER_SECONDS)
            offer = await connection.ask(AskEnclave(), EnclaveOffer, timeout_seconds=ANSWER_SECONDS)
            self.programs[candidate.miner] = offer.programs
            return attestation
        except OtherRelease as other:
            return EnclaveRejected(Objection.OTHER_RELEASE, f"it {other.problem}")
        except MinerRefused as refusal:
            if refusal.name == "busy":
                return EnclaveRejected(Objection.STARTING, plain_text(str(refusal)))
            return EnclaveRejected(Objection.NO_ENCLAVE, "it has no enclave")
        except (NotReachable, MalformedWorkMessage) as error:
            return EnclaveRejected(Objection.UNREACHABLE, plain_text(str(error)))

    async def choose(
        self,
        rule: EnclaveRule,
        *,
        miners: int,
        replicas: int,
        max_price: int,
        named: Sequence[Address] = (),
        banned: Container[Address] = (),
        program: ProgramId | None = None,
    ) -> tuple[Address, ...]:
        """Return the cheapest miners that the rule accepts: at least `replicas`, and at most `miners`.

        With several replicas, no two of them share a platform. `max_price` is in wei per fuel, without the
        royalty. `named` limits the search to some miners. The default `program` is Python.

        Raises
        ------
        NoEnclave
            If too few miners are acceptable.
        """
        among = named or rule.miners
        candidates = await self.candidates(among)
        choice = _EnclaveSelection(rule, miners, replicas, max_price, program or pinned("python").program_id)
        for miner in set(among or ()) - {each.miner for each in candidates}:
            choice.reject(miner, Objection.NOT_ELIGIBLE, "it is not registered, lacks a bond or is in jail")
        queue: list[Candidate] = []
        for each in candidates:
            if each.miner in banned:
                choice.reject(each.miner, Objection.BANNED, "it sent an invalid result in an earlier job")
            elif len(queue) == ASKED_MAX:
                choice.reject(each.miner, Objection.NOT_ASKED, "there are too many: list miners in the rule")
            else:
                queue.append(each)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + STARTING_SECONDS
        once = Once()
        while True:
            await self._consider(queue, choice)
            if len(choice.platforms) >= replicas:
                return tuple(choice.platforms)
            queue = [each for each in queue if choice.is_starting(each.miner)]
            if len(choice.platforms) + len(queue) < replicas or loop.time() >= deadline:
                raise NoEnclave(choice.explain())
            if once.claim():
                miner = queue[0].miner
                self._warn(f"waiting for the enclave of {machine_name(miner)}: {choice.rejected[miner]}")
            await asyncio.sleep(RETRY_SECONDS)

    async def _consider(self, queue: list[Candidate], choice: _EnclaveSelection) -> None:
        """Ask the miners in groups, and verify their answers only until enough are acceptable."""
        for first in range(0, len(queue), ASKED_AT_ONCE):
            group = queue[first : first + ASKED_AT_ONCE]
            for candidate, answer in zip(group, await asyncio.gather(*map(self.ask, group)), strict=True):
                try:
                    if isinstance(answer, EnclaveRejected):
                        raise answer
                    enclave = await self.verifier.accept(candidate.miner, answer, choice.rule)
                except EnclaveRejected as rejection:
                    choice.rejected[candidate.miner] = rejection
                else:
                    choice.offer(candidate, enclave.claims.platform, self.programs[candidate.miner])
                if len(choice.platforms) == choice.miners:
                    return


class _EnclaveSelection:
    """The miners chosen so far with their platforms, and the reasons against the others."""

    def __init__(
        self,
        rule: EnclaveRule,
        miners: int,
        replicas: int,
        max_price: int,
        program: ProgramId,
    ) -> None:
        self._program = program
        self.rule = rule
        self.miners = miners
        self._replicas = replicas
        self._max_price = max_price
        self.platforms: dict[Address, bytes] = {}
        self.rejected: dict[Address, EnclaveRejected] = {}

    def reject(self, miner: Address, objection: Objection, message: str) -> None:
        self.rejected[miner] = EnclaveRejected(objection, message)

    def is_starting(self, miner: Address) -> bool:
        return miner in self.rejected and self.rejected[miner].objection is Objection.STARTING

    def offer(self, candidate: Candidate, platform: bytes, programs: list[bytes]) -> None:
        miner = candidate.miner
        if self._program not in programs:
            name = SCIENCE if self._program == pinned(SCIENCE).program_id else "python"
            advice = "its miner must run `noria enclave build --science`, or a network with --science"
            remedy = f": {advice}" if name == SCIENCE else ""
            self.reject(miner, Objection.NO_PROGRAM, f"its enclave has no {name}{remedy}")
        elif candidate.price > self._max_price:
            self.reject(
                miner, Objection.EXPENSIVE, f"it asks {candidate.price} wei per fuel: raise max_price"
            )
        elif self._replicas > 1 and platform in self.platforms.values():
            self.reject(miner, Objection.SAME_PLATFORM, "replicas need different machines: use fewer")
        else:
            self.rejected.pop(miner, None)
            self.platforms[miner] = platform

    def explain(self) -> str:
        counts = Counter(rejection.objection for rejection in self.rejected.values())
        words = {
            each: f"{counts[each]} {each.value[1 if counts[each] > 1 else 0]}"
            for each in Objection
            if counts[each]
        }
        reasons = [text for each, text in words.items() if each not in WITHOUT_OFFER]
        others = [text for each, text in words.items() if each in WITHOUT_OFFER]
        if self.platforms:
            reasons.append(f"only {len(self.platforms)} can serve {self._replicas} replicas")
        offers = len(self.platforms) + sum(n for each, n in counts.items() if each not in WITHOUT_OFFER)
        if offers:
            subject = "1 miner offers an enclave" if offers == 1 else f"{offers} miners offer enclaves"
            text = f"{subject}: {', '.join(reasons)}"
            if others:
                text += f"; of the others, {', '.join(others)}"
        else:
            text = "no miner offers an enclave"
            if others:
                text += f": {', '.join(others)}"
        examples = [each for each in self.rejected.items() if each[1].objection is not Objection.NO_ENCLAVE]
        if not examples and not offers:
            return (
                f"{text}. Start one with `noria mine --enclave`, or `noria network up --enclaves` for tests"
            )
        if examples:
            miner, rejection = min(examples, key=lambda each: (each[1].objection in WITHOUT_OFFER, each[0]))
            text += f" ({machine_name(miner)}: {rejection})"
        return f"{text}. No money is locked; `noria enclave list` shows the offers"
