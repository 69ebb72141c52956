"""Decide whether a call that fits no awake machine of a group waits for one that sleeps.

A member that does not answer may fit or not, so its remembered answers decide:

- If they show that it lacks something, the call does not wait for it.
- If they show that it fits, or the call names it, the call waits as long as it would for its turn.
- If they leave that open, the call waits for a day, and only for a machine that has run within the last day.
  A mistyped command therefore does not wait for a machine that is gone.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from weakref import WeakKeyDictionary

import msgspec

from noria.account.providers.saved_network import network_file
from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.market.views import read_miner_terms
from noria.bindings.miner_list import read_inactive
from noria.jail.protocol.calls import Call
from noria.market.messages import NativeOffer
from noria.market.requester.machine_names import machine_name
from noria.market.requester.units import WorkUnit
from noria.native.matchmaking.search import NOT_NATIVE, MinerOffer, NoNativeOffer, lacks
from noria.native.matchmaking.software import NEEDS_MAX, Software, has_software, needs_of
from noria.primitives.concurrency.background import loop_time
from noria.primitives.disk.files import PRIVATE, write_atomically
from noria.primitives.times import format_duration
from noria.primitives.types import Address
from noria.primitives.voice import Once

DAY_SECONDS: Final = 86_400
MEMORY_DAYS: Final = 14
"""An answer counts for this long. That covers a holiday, but not a machine that has been given up."""


DOUBT_SECONDS: Final = float(DAY_SECONDS)
"""How long a call waits for a machine that may not fit. One that sleeps at night is back within this time."""
NAMED_MAX: Final = 3
ASLEEP: Final = "is asleep or unreachable"
GONE: Final = "has been away for more than a day, and is not known to fit"


@dataclass(frozen=True, slots=True)
class AwaitedMachine:
    """A sleeping machine that is not known to lack anything for a call.

    Attributes
    ----------
    is_sure
        Whether it is known to fit, or the call names it.
    since
        When the call began to wait for it, in the loop's time; infinite if the job limits that wait itself.
    """

    miner: Address
    is_sure: bool
    since: float


class Sleepers:
    """The members of a group that have not answered an executor's latest request for offers.

    Calls wait up to `queue_seconds` for them. `warn` gets one message for each command and set of machines.
    """

    def __init__(self, access: ChainAccess, queue_seconds: float, warn: Callable[[str], None]) -> None:
        self.memory = OfferMemory(access.genesis_root)
        self._access = access
        self._queue_seconds = queue_seconds
        self._warn = warn
        self._is_gone: dict[Address, bool] = {}
        """For each sleeper, whether the chain calls it inactive, as it does after a day without its votes."""
        self._told = Once()
        self._first_seen = WeakKeyDictionary[WorkUnit, float]()
        """The units that have waited before the job's opening. Their limits count from that time."""

    def __contains__(self, miner: object) -> bool:
        """Return whether a member sleeps."""
        return miner in self._is_gone

    @property
    def offers(self) -> list[NativeOffer]:
        """The sleepers' remembered offers."""
        machines = map(self.memory.recall, self._is_gone)
        return [each.offer for each in machines if each is not None and each.offer is not None]

    async def update(self, answers: Mapping[Address, MinerOffer | NoNativeOffer]) -> None:
        """Take the members' answers."""
        for miner, answer in answers.items():
            # A machine that has just woken refuses requests until its node has caught up.
            if isinstance(answer, NoNativeOffer) and (
                answer.is_silent or (answer.is_refusal and miner in self)
            ):
                self._is_gone[miner] = await self._is_inactive(miner)
            else:
                self._is_gone.pop(miner, None)

    def keep_only(self, members: Container[Address]) -> None:
        """Forget the sleepers that have left the group."""
        self._is_gone = {miner: is_gone for miner, is_gone in self._is_gone.items() if miner in members}

    async def _is_inactive(self, miner: Address) -> bool:
        with suppress(ChainAccessError):
            terms = await read_miner_terms(self._access, miner)
            return terms is None or terms.index is None or await read_inactive(self._access, terms.index)
        return False

    def first_seen(self, unit: WorkUnit) -> float:
        """Return when a unit began to wait for the job's opening. The first use for a unit notes the time."""
        return self._first_seen.setdefault(unit, loop_time())

    def judge(
        self, call: Call, unit: WorkUnit, added_at: float
    ) -> tuple[list[AwaitedMachine], dict[Address, str]]:
        """Return the sleepers that a call may wait for, and why it would not wait for each of the others."""
        verdicts = {miner: self.judge_one(miner, call, unit, added_at) for miner in self._is_gone}
        awaited = [each for each in verdicts.values() if isinstance(each, AwaitedMachine)]
        return awaited, {miner: each for miner, each in verdicts.items() if isinstance(each, str)}

    def judge_one(
        self, miner: Address, call: Call, unit: WorkUnit, added_at: float, *, absent_seconds: float = 0.0
    ) -> AwaitedMachine | str:
        """Return how a call would wait for a machine, or why not. `absent_seconds` is for a hired one."""
        lack, is_known = self._lack(miner, call, unit)
        is_sure = is_known or miner in unit.wish.miners
        if lack:
            return lack
        if not is_sure and (self._is_gone.get(miner) or absent_seconds > DOUBT_SECONDS):
            return GONE
        return AwaitedMachine(miner, is_sure, self._first_seen.get(unit, added_at))

    def _lack(self, miner: Address, call: Call, unit: WorkUnit) -> tuple[str, bool]:
        """Return what a sleeper lacks for a call, and whether its answers cover all that the call needs."""
        if unwanted := unit.wish.lack(miner, None):
            return unwanted, True
        if (machine := self.memory.recall(miner)) is None:
            return "", False
        lack = NOT_NATIVE
        if machine.offer is not None:
            # A machine consents to destinations anew for each request, so the memory has no consent.
            unconnected = msgspec.structs.replace(call, connect=())
            lack = lacks(miner, machine.offer, unconnected, unit, machine.software)
        if lack:
            return f"{ASLEEP}, and as last seen, it {lack}", True
        return "", has_software(machine.software, call) and not call.connect

    def wait_for(
        self, call: Call, machines: Sequence[AwaitedMachine], count: int, problems: dict[Address, str]
    ) -> tuple[Address, ...]:
        """Return the machines for which a call waits, if at least `count` are left, and tell the user once.

        `problems` gets the reason for each machine whose time is over.
        """
        left = []
        for each in machines:
            if loop_time() - each.since < self._limit(each):
                left.append(each)
            else:
                waited = format_duration(self._limit(each))
                problems[each.miner] = f"{ASLEEP}, and has not answered within the limit of {waited}"
        if len(left) < count:
            return ()
        sure = [each for each in left if each.is_sure]
        awaited = sure if len(sure) >= count else left
        miners = tuple(each.miner for each in awaited)
        # A mistyped command must not wait in silence, only because another call waits for the same machine.
        topic = frozenset(miners), tuple(needs_of(call))
        if self._told.claim(topic):
            self._warn(self._message(call, awaited))
        return miners

    def end_of_wait(self, machines: Sequence[AwaitedMachine], miners: Container[Address]) -> float:
        """Return the loop's time at which a call gives up on the `miners` that `wait_for` has returned."""
        return min(each.since + self._limit(each) for each in machines if each.miner in miners)

    def _limit(self, machine: AwaitedMachine) -> float:
        return self._queue_seconds if machine.is_sure else min(self._queue_seconds, DOUBT_SECONDS)

    def _message(self, call: Call, machines: Sequence[AwaitedMachine]) -> str:
        subject = f"a call of {call.command[0]!r:.100}" if call.command else "a call"
        limit = format_duration(min(map(self._limit, machines)))
        names = name_sleepers([each.miner for each in machines])
        text = f"{subject} fits no machine that is awake, so it waits up to {limit} for {names}"
        if not all(each.is_sure for each in machines):
            text += ". It may not fit there either: check its command and its size"
        return f"{text}. Wake the machine, or cancel the call. In Python, `patience` limits the wait"


def name_sleepers(miners: Sequence[Address]) -> str:
    """Return words such as ``ws3 or ws4, which are asleep or unreachable``."""
    names = [machine_name(miner) for miner in miners[:NAMED_MAX]]
    if len(miners) > NAMED_MAX:
        names.append(f"{len(miners) - NAMED_MAX} more")
    return f"{' or '.join(names)}, which {'is' if len(miners) == 1 else 'are'} asleep or unreachable"


# Remember what a group's machines have offered to this user, for the hours in which they sleep.
#
# The memory decides only whether a call waits for a sleeping machine. No call is ever placed by it, so a file
# that is lost, damaged or overwritten by another process costs at most a needless wait or a `NoMachine`.


class RememberedMachine(msgspec.Struct, frozen=True):
    """A machine's latest answers. Their times count in days, so that the file seldom changes.

    Attributes
    ----------
    offer
        None if the machine runs no native code.
    answers
        For each key of `Software`, the answer and its day, the latest last.
    """

    day: int
    offer: NativeOffer | None
    answers: dict[str, tuple[bool, int]]

    @property
    def software(self) -> Software:
        """The answers that still count."""
        return {need: has for need, (has, day) in self.answers.items() if _counts(day)}


class OfferMemory:
    """The remembered machines of one group."""

    def __init__(self, genesis_root: bytes) -> None:
        self._path = network_file().with_name(f"offers-{genesis_root.hex()[:16]}.json")
        self._machines = _read(self._path)

    def recall(self, miner: Address) -> RememberedMachine | None:
        """Return what a machine has answered lately, if anything."""
        machine = self._machines.get(miner.hex())
        return machine if machine is not None and _counts(machine.day) else None

    def note(self, miner: Address, offer: NativeOffer | None, software: Software) -> None:
        """Record an answer."""
        if offer is not None:
            # These fields answer one request, and do not describe the machine.
            offer = msgspec.structs.replace(offer, has_command=False, kept=[], connect=(), missing=())
        if self._updated(miner, offer, software) == self.recall(miner):
            return
        # The user's other programs write the file too.
        self._machines |= _read(self._path)
        self._machines[miner.hex()] = self._updated(miner, offer, software)
        with suppress(OSError):
            self._path.parent.mkdir(parents=True, exist_ok=True)
            data = msgspec.json.encode(self._machines)
            write_atomically(self._path, data, sync="nothing", mode=PRIVATE, shared=True)

    def _updated(self, miner: Address, offer: NativeOffer | None, software: Software) -> RememberedMachine:
        former = self.recall(miner)
        answers = (
            [] if former is None else [each for each in former.answers.items() if each[0] not in software]
        )
        answers += [(need, (has, _today())) for need, has in software.items()]
        return RememberedMachine(_today(), offer, dict(answers[-NEEDS_MAX:]))


def _today() -> int:
    return int(time.time()) // DAY_SECONDS


def _counts(day: int) -> bool:
    return _today() - day <= MEMORY_DAYS


def _read(path: Path) -> dict[str, RememberedMachine]:
    try:
        machines = msgspec.json.decode(path.read_bytes(), type=dict[str, RememberedMachine])
    except (OSError, ValueError, msgspec.MsgspecError):
        return {}
    return {miner: machine for miner, machine in machines.items() if _counts(machine.day)}
