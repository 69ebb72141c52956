"""Find the miners that can run a native call, before a job locks any money."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from noria.bindings.access import ChainAccess
from noria.jail.connections.destinations import (
    AllowList,
    InvalidDestination,
    check_canonical,
    parse_destinations,
)
from noria.jail.protocol.calls import Call, split_input
from noria.jail.protocol.shapes import NO_PROJECT, price_lack, shape_lack, shapes_of, too_little
from noria.jail.python_versions import how_to_add
from noria.market.messages import NOT_MEMBER, MalformedWorkMessage, Native, NativeOffer, native_digest
from noria.market.protocol import work_protocol
from noria.market.requester.assignment.connection import (
    ANSWER_SECONDS,
    Connection,
    MinerRefused,
    NotReachable,
    OtherRelease,
    WorkTransport,
)
from noria.market.requester.confidential.enclave_search import ASKED_MAX
from noria.market.requester.errors import NoMachine, plain_text
from noria.market.requester.inside import RETRY_SECONDS, current_grant, grant_seconds_left
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.lifecycle.named_miners import groups, hiring_terms
from noria.market.requester.machine_names import machine_name
from noria.market.requester.units import WorkUnit
from noria.native.matchmaking.software import Software, software_lack
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

LISTED_MAX: Final = 32
NOT_NATIVE: Final = "runs no native code: its owner can start it with --native"
SWITCHED_OFF: Final = (
    "no miner that answers runs native code: switch it on with `noria network up --native`, for a local "
    "network or on each machine of a group. A single miner needs `noria mine --native`"
)


@dataclass(frozen=True, slots=True)
class MinerOffer:
    """A miner's ask price in wei per fuel, its machine, and what is known of its software."""

    price: int
    machine: NativeOffer
    software: Software = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class NoNativeOffer:
    """Why a miner makes no usable offer. `reason` continues a sentence that begins with the miner.

    A miner `is_silent` if it cannot be reached or is stopping. Any other refusal that may pass `is_refusal`.
    """

    reason: str
    is_for_members: bool = False
    is_silent: bool = False
    is_refusal: bool = False

    @property
    def may_pass(self) -> bool:
        """Whether a stall of the miner can explain the answer."""
        return self.is_silent or (self.is_refusal and not self.is_for_members)


def lacks(miner: Address, machine: NativeOffer, call: Call, unit: WorkUnit, software: Software) -> str:
    """Say what a machine is known to lack for a unit; empty if it may fit."""
    if unwanted := unit.wish.lack(miner, machine.labels):
        return unwanted
    found = []
    # Another machine would charge again for a kept result, whatever this one has uninstalled since.
    if (lack := software_lack(software, call)) and unit.unit_id not in machine.kept:
        found.append(lack)
    if call.python and call.python not in machine.pythons:
        versions = plain_text(", ".join(machine.pythons)) or "none"
        found.append(f"lacks Python {call.python} (it has {versions}; {how_to_add(call.python)})")
    if lack := shape_lack(shapes_of(machine), call) or price_lack(machine.gpu_cores, call):
        found.append(lack)
    # A miner hands over a kept result without any connection.
    if call.connect and unit.unit_id not in machine.kept and (lack := consent_lack(machine, call.connect)):
        found.append(lack)
    if call.project and not machine.has_project:
        found.append(NO_PROJECT)
    files = 0 if unit.folder is None else unit.folder.folder.size
    if files > machine.storage_bytes:
        found.append(too_little(machine.storage_bytes, files, "storage"))
    return ", ".join(found)


def no_machine(problems: Mapping[Address, str], replicas: int) -> NoMachine:
    """Return the error that lists why miners cannot run a call."""
    if set(problems.values()) == {NOT_NATIVE}:
        return NoMachine(SWITCHED_OFF)
    lines = [f"{machine_name(miner)} {problem}" for miner, problem in problems.items()]
    who = "no miner" if replicas == 1 else f"fewer than {replicas} miners"
    listed = lines[-LISTED_MAX:] or ["the network has too few miners that are members"]
    # The command line prints an error as one line.
    return NoMachine(f"{who} can run this call:\n  " + ";\n  ".join(listed))


def split_answers(
    answers: Mapping[Address, MinerOffer | NoNativeOffer],
) -> tuple[dict[Address, MinerOffer], dict[Address, str]]:
    """Return the offers, the most useful first, and why the other miners cannot serve."""
    offers = [(miner, each) for miner, each in answers.items() if isinstance(each, MinerOffer)]
    offers.sort(key=lambda pair: (not pair[1].machine.kept, pair[1].price, -pair[1].machine.cores))
    problems = {miner: each.reason for miner, each in answers.items() if isinstance(each, NoNativeOffer)}
    return dict(offers), problems


def split_by_features(
    offers: Mapping[Address, MinerOffer], connect: Sequence[str], *, needs_project: bool
) -> tuple[dict[Address, MinerOffer], dict[Address, str]]:
    """Return the offers that allow a job's destinations and have its view, and what the other miners lack."""
    lacking = {miner: consent_lack(offer.machine, connect) for miner, offer in offers.items()}
    if needs_project:
        lacking |= {miner: NO_PROJECT for miner, offer in offers.items() if not offer.machine.has_project}
    consenting = {miner: offer for miner, offer in offers.items() if not lacking[miner]}
    return consenting, {miner: lack for miner, lack in lacking.items() if lack}


def choose_miners(
    offers: Mapping[Address, MinerOffer],
    problems: Mapping[Address, str],
    units: Sequence[WorkUnit],
    plan: JobPlan,
    most: int,
) -> tuple[dict[Address, MinerOffer], WorkUnit]:
    """Return up to `most` miners for a job, and the unit that sizes its caps.

    That is the first of `units` that miners fit, and if possible one that the budget covers. Later calls may
    have any size, so the job also hires the largest machines, and then those that are too small for now.
    Machines without the unit's software come last, because later calls are likely to need it too.

    Raises
    ------
    NoMachine
        If too few miners fit any of the units.
    """
    possible = []
    for unit in units:
        fitting = [miner for miner, lack in shortfalls(offers, unit).items() if not lack]
        if len(fitting) >= plan.replicas:
            prices = sorted(offers[miner].price for miner in fitting)[: plan.replicas]
            if unit.fuel_limit * sum(prices) <= plan.budget:
                possible = [(unit, fitting)]
                break
            possible = possible or [(unit, fitting)]
    if not possible:
        lacking = {miner: lack for miner, lack in shortfalls(offers, units[0]).items() if lack}
        raise no_machine({**problems, **lacking}, plan.replicas)
    unit, fitting = possible[0]
    ranked = list(dict.fromkeys([*fitting, *offers]))
    call = call_of(unit)
    equipped = [miner for miner in ranked if not software_lack(offers[miner].software, call)]
    by_cores = sorted(equipped, key=lambda miner: -offers[miner].machine.cores)[: plan.replicas]
    by_memory = sorted(equipped, key=lambda miner: -offers[miner].machine.memory_bytes)[: plan.replicas]
    with_gpus = [miner for miner in equipped if offers[miner].machine.gpus][: plan.replicas]
    largest = [*by_cores, *by_memory, *with_gpus]
    keepers = [miner for miner in fitting if offers[miner].machine.kept]
    chosen = list(dict.fromkeys([*fitting[: plan.replicas], *keepers, *largest, *equipped, *ranked]))[:most]
    return {miner: offers[miner] for miner in ranked if miner in chosen}, unit


def call_of(unit: WorkUnit) -> Call:
    """Return a native unit's header."""
    return split_input(unit.parts[0].data)[0]


def shortfalls(offers: Mapping[Address, MinerOffer], unit: WorkUnit) -> dict[Address, str]:
    """Return what each miner `lacks` for a unit."""
    call = call_of(unit)
    return {miner: lacks(miner, each.machine, call, unit, each.software) for miner, each in offers.items()}


class NativeSearch:
    """Asks miners for their offers to the account of `key`, for calls with the destinations `connect`.

    `on_answer` gets each miner that has answered, its offer or None if it runs no native code, and what the
    answer shows of its software.
    """

    def __init__(
        self,
        access: ChainAccess,
        transport: WorkTransport,
        key: PrivateKey,
        connect: tuple[str, ...] = (),
        on_answer: Callable[[Address, NativeOffer | None, Software], None] = lambda *_: None,
    ) -> None:
        self._connect = connect
        self._access = access
        self._transport = transport
        self._signature = key.sign(native_digest(access.genesis_root, transport.peer_id))
        self._on_answer = on_answer

    async def ask(
        self, miners: Sequence[Address], command: str, max_price: int, banned: Container[Address]
    ) -> dict[Address, MinerOffer | NoNativeOffer]:
        """Return each miner's answer. A machine makes an offer whether or not it has the `command`."""

        async def answer(miner: Address) -> MinerOffer | NoNativeOffer:
            terms = await hiring_terms(self._access, miner, max_price, banned)
            if isinstance(terms, str):
                return NoNativeOffer(f"is {terms}")
            machine = await self.offer_of(miner, command)
            return machine if isinstance(machine, NoNativeOffer) else MinerOffer(terms.price, machine)

        answers: dict[Address, MinerOffer | NoNativeOffer] = {}
        grant = current_grant()
        while True:
            for group in groups(list(dict.fromkeys(miners))[:ASKED_MAX]):
                answers.update(zip(group, await asyncio.gather(*map(answer, group)), strict=True))
            # A script's stalled host makes all machines seem silent, and then refuses until it has caught up.
            own = None if grant is None else answers.get(Address(grant.host))
            is_stalled = isinstance(own, NoNativeOffer) and own.may_pass
            if not (is_stalled and grant_seconds_left()):
                return answers
            await asyncio.sleep(RETRY_SECONDS)

    async def is_switched_off(self, miners: Sequence[Address]) -> bool:
        """Return whether miners say that they run no native code, and none says that it would."""
        reasons = set()
        for group in groups(list(miners)[:ASKED_MAX]):
            for answer in await asyncio.gather(*(self.offer_of(miner, "") for miner in group)):
                if not isinstance(answer, NoNativeOffer) or answer.is_for_members:
                    return False
                reasons.add(answer.reason)
        return NOT_NATIVE in reasons

    async def renew(self, miner: Address, machine: NativeOffer, *, needs_labels: bool = False) -> NativeOffer:
        """Return a hired miner's stored offer, or a new one if that lacks consent or the job `needs_labels`.

        A miner that gives no offer keeps its stored one, so it gets no call with the new destinations.
        """
        if not (needs_labels or consent_lack(machine, self._connect)):
            return machine
        renewed = await self.offer_of(miner, "")
        if isinstance(renewed, NoNativeOffer):
            return machine
        # The job presumes that kept units are paid, which holds only for those from before its start.
        return msgspec.structs.replace(renewed, kept=machine.kept, has_command=machine.has_command)

    async def offer_of(self, miner: Address, command: str) -> NativeOffer | NoNativeOffer:
        """Ask one miner for its machine, and whether that has a command."""
        if (contact := await self._access.contact(miner)) is None:
            return NoNativeOffer("is not registered")
        connection = Connection(self._transport, work_protocol(self._access.genesis_root).name)
        request = Native(self._signature, command[:4096], self._connect)
        try:
            await connection.connect_for_work(miner, contact)
            machine = await connection.ask(request, NativeOffer, timeout_seconds=ANSWER_SECONDS)
            check_canonical(machine.connect)
        except OtherRelease as other:
            return NoNativeOffer(other.problem)
        except MinerRefused as refusal:
            if refusal.name == "no-native":
                self._on_answer(miner, None, {})
                return NoNativeOffer(NOT_NATIVE)
            verb = "serves only members" if refusal.name == NOT_MEMBER else "refuses"
            return NoNativeOffer(
                f"{verb}: {plain_text(str(refusal).partition(':')[2], 300) or plain_text(refusal.name)}",
                is_for_members=refusal.name == NOT_MEMBER,
                is_silent=refusal.name == "not-mining",
                is_refusal=True,
            )
        except (NotReachable, MalformedWorkMessage) as error:
            reason = f"is unreachable: {plain_text(str(error))}"
            return NoNativeOffer(reason, is_silent=isinstance(error, NotReachable))
        except InvalidDestination:
            return NoNativeOffer("has sent an offer with a malformed list of destinations")
        software = {command: machine.has_command} if command else {}
        self._on_answer(miner, machine, software)
        return machine


def consent_lack(machine: NativeOffer, connect: Sequence[str]) -> str:
    """Say which of a user's entries an offer does not allow; empty if it allows all.

    Silence is no consent: an offer allows only what it repeats from the request and does not call missing.
    """
    if not connect:
        return ""
    unconfirmed = _granted(machine).missing(connect)
    if not unconfirmed:
        return ""
    names = ", ".join(map(str, unconfirmed))
    if machine.missing:
        return f"does not allow {names} (its owner allows destinations with --native-connect)"
    return (
        f"has not agreed to {names} (a detached job has hired it for another list: run the script again "
        "while the miner is online)"
    )


def _granted(machine: NativeOffer) -> AllowList:
    return AllowList(parse_destinations(set(machine.connect) - set(machine.missing)))
