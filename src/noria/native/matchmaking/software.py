"""Find out which machines have a call's command, allow its conda channels, and know the option ``mirror``.

An offer answers for one command only. A job therefore asks each of its miners again when a new command
appears. Ordering the call instead would show the same, but only after an upload, and after a cap has taken
money that no other miner can use. A miner that leaves the question open may get the call, and refuse it.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Final, TypeAlias

from noria.bindings.access import ChainAccessError
from noria.jail.conda.locks import NEED_PREFIX, conda_need
from noria.jail.programs import HOW_TO_ADD
from noria.jail.protocol.calls import Call
from noria.primitives.concurrency.background import BackgroundTasks, loop_time
from noria.primitives.types import Address

NEEDS_MAX: Final = 128
"""How many commands a job asks one miner about. It finds out about further ones by ordering their calls."""
HOLD_SECONDS: Final = 2.0
"""How long a question holds a call back. A miner that answers slowly cannot delay it for longer."""
FRESH_SECONDS: Final = 10.0
"""A call fails only on answers as recent as this, because an owner may just have installed the command."""
REPEAT_SECONDS: Final = 300.0
"""While other machines have a command and its calls wait, those that lack it are asked this often."""
POLL_SECONDS: Final = 0.02

Software: TypeAlias = Mapping[str, bool]
"""Whether a machine has each command. What is missing here is unknown."""


_conda_need: Final = lru_cache(NEEDS_MAX)(conda_need)
"""Placing asks for each call and miner, and a lock has hundreds of lines."""


def first_question(call: Call) -> str:
    """Return the command for which a request for offers asks."""
    return _conda_need(call.conda) if call.conda else call.machine_program


def needs_of(call: Call) -> list[str]:
    """Return the keys of `Software` that a call depends on."""
    program = first_question(call)
    # A relative path names one of the call's own files.
    return [program] if program and ("/" not in program or program.startswith("/")) else []


def software_lack(software: Software, call: Call) -> str:
    """Say what a machine is known to lack for a call; empty if nothing."""
    for need in needs_of(call):
        if software.get(need, True):
            continue
        return _conda_lack(need) if call.conda else f"lacks the command {need!r} ({HOW_TO_ADD})"
    return ""


def _conda_lack(need: str) -> str:
    """Explain a "no", which does not say which of the channels a machine refuses."""
    channels, _, subdir = need.removeprefix(NEED_PREFIX).partition("@")
    named = f"all of the conda channels {channels}" if "," in channels else f"the conda channel {channels}"
    platform = f" on {subdir}" if subdir else ""
    return (
        f"does not allow {named} (its owner can add `--native-conda {channels}`; the machine or its agents "
        f"also need Noria's extra conda{platform})"
    )


def has_software(software: Software, call: Call) -> bool:
    """Return whether a machine is known to have all that a call needs."""
    return all(software.get(need, False) for need in needs_of(call))


class SoftwareSurvey:
    """What one executor knows of its miners' software.

    `ask` gets a miner's offer for a command, and passes the answer to `note`. Without it, nobody is asked.

    Attributes
    ----------
    on_answer
        Called when a question has ended, with or without an answer.
    """

    def __init__(self, ask: Callable[[Address, str], Awaitable[object]] | None = None) -> None:
        self._ask = ask
        self._software = defaultdict[Address, dict[str, bool]](dict)
        self._asked_at = defaultdict[Address, dict[str, float]](dict)
        self._open = set[tuple[Address, str]]()
        self._turns = defaultdict[Address, asyncio.Lock](asyncio.Lock)
        self._tasks = BackgroundTasks("software-survey")
        self.on_answer: Callable[[], None] = lambda: None

    def of(self, miner: Address) -> Software:
        """Return a miner's software. The mapping follows its later answers."""
        return self._software[miner]

    def note(self, miner: Address, software: Software) -> None:
        """Record a miner's answer."""
        self._software[miner].update(software)
        self._asked_at[miner].update(dict.fromkeys(software, loop_time()))

    def is_refused(self, call: Call) -> bool:
        """Return whether miners have answered a call's first question, and all of them with "no"."""
        need = first_question(call)
        answers = [software[need] for software in self._software.values() if need in software]
        return bool(answers) and not any(answers)

    def holds(self, call: Call, miners: Iterable[Address]) -> bool:
        """Put the questions that are due for a call, and return whether it should wait for their answers."""
        if self._ask is None or not (needs := needs_of(call)):
            return False
        miners = list(miners)
        is_held = False
        for need in needs:
            doubtful = [miner for miner in miners if not self._software[miner].get(need)]
            is_anywhere = len(doubtful) < len(miners)
            for miner in doubtful:
                self._ask_if_due(miner, need, REPEAT_SECONDS if is_anywhere else FRESH_SECONDS)
                # An earlier "no" is good enough, as long as the call can go elsewhere.
                if not is_anywhere or need not in self._software[miner]:
                    is_held |= self._expects_answer(miner, need)
        return is_held

    async def learn(self, calls: Callable[[], Iterable[Call]], miners: Collection[Address]) -> None:
        """Wait until no call is held. `calls` may return further ones meanwhile."""
        # The list puts the questions of all calls at once.
        while any([self.holds(call, miners) for call in calls()]):  # noqa: C419
            await asyncio.sleep(POLL_SECONDS)

    def _expects_answer(self, miner: Address, need: str) -> bool:
        return (miner, need) in self._open and loop_time() - self._asked_at[miner][need] < HOLD_SECONDS

    def _ask_if_due(self, miner: Address, need: str, pause_seconds: float) -> None:
        asked_at = self._asked_at[miner]
        if need in asked_at:
            is_due = loop_time() - asked_at[need] >= pause_seconds and (miner, need) not in self._open
        else:
            is_due = len(asked_at) < NEEDS_MAX
        if is_due:
            asked_at[need] = loop_time()
            self._open.add((miner, need))
            self._tasks.spawn(self._put(miner, need))

    async def _put(self, miner: Address, need: str) -> None:
        assert self._ask is not None
        try:
            # A miner limits the requests of each peer, and the job's orders count towards the same limit.
            async with self._turns[miner]:
                with suppress(ChainAccessError):
                    await self._ask(miner, need)
        finally:
            self._open.remove((miner, need))
            self.on_answer()
