"""A lab whose users share its machines, in virtual time. `test_stories.py` shows how to script one.

Hiring, placing, caps, vouchers and signatures are real, and so is the whole miner with its journal. The
jails, the transport and the chain are models. Clients have no journal and no live logs, and they notice at
once that a machine is gone.

`EXACT` keeps all timers. A month would then take 200 million polls, so `QUICK` saves work in four ways:

- A poll that only repeats itself is held back until something happens at its miner, and counts as answered
  meanwhile. News still arrives within a heartbeat, unless nothing but the miner's clock has caused it.
- A job ticks, and dials an absent miner, only every few minutes. A decision that depends on a timer, such as
  a top-up or the move of a waiting call, can therefore be off by a tick.
- A job places calls a fifth of a second after its news, and remembers its sums while it does so.
- Parties hear at once of the blocks that change their jobs, and of few others.
"""

import asyncio
import logging
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import structlog

from noria.bindings.market.views import read_eligible_price, read_miner_terms
from noria.bindings.members import is_member, read_members
from noria.bindings.miner_list import read_inactive
from noria.market.miner import assignment
from noria.market.miner.abandoned import AbandonedUnits
from noria.market.miner.assignment import Assignment
from noria.market.miner.scheduling.turns import FairShare
from noria.market.requester.assignment import log_poller, session
from noria.market.requester.assignment.channel import MinerChannel
from noria.native.job import runner, watchdog
from noria.native.matchmaking import sleepers
from tests.market.requester.fakes import PRICE
from tests.native.fake_miners import GIB, now
from tests.simulation.sharing.chain import BLOCK_SECONDS, Ledger, answering
from tests.simulation.sharing.machines import Workstation
from tests.simulation.sharing.placing import PassMemory
from tests.simulation.sharing.users import UserCall, UserJob

HOUR = 3_600
DAY = 24 * HOUR


@dataclass(frozen=True, slots=True)
class Pace:
    """How often things happen while nothing changes."""

    holds_polls: bool = False
    tick_seconds: float = runner.TICK_SECONDS
    gather_seconds: float = 0
    dial_seconds: float = session.RETRY_SECONDS[1]
    client_head_seconds: float = BLOCK_SECONDS
    miner_head_seconds: float = BLOCK_SECONDS


EXACT = Pace()
BRISK = Pace(True, tick_seconds=1, client_head_seconds=10, miner_head_seconds=HOUR)
QUICK = Pace(
    holds_polls=True,
    tick_seconds=240,
    gather_seconds=0.2,
    dial_seconds=600,
    client_head_seconds=240,
    miner_head_seconds=HOUR,
)
"""Its tick is shorter than a job's patience, so that one unlucky tick fails no call."""


class SharedLab:
    """The machines by name, the jobs, and all calls by nonce."""

    def __init__(self, folder: Path, pace: Pace, group: asyncio.TaskGroup) -> None:
        self.folder = folder
        self.pace = pace
        self.ledger = Ledger()
        self.machines: dict[str, Workstation] = {}
        self.jobs: list[UserJob] = []
        self.calls: dict[bytes, UserCall] = {}
        self._group = group
        self._tasks: list[asyncio.Task] = []

    async def machine(self, cores: int, *, memory=None, owner=None, **options) -> Workstation:
        """Let a machine join the group, and start it."""
        name = f"ws{len(self.machines) + 1}"
        machine = Workstation(self, name, cores, memory or 4 * GIB * cores, owner, **options)
        await machine.start()
        self.machines[name] = machine
        self.ledger.members[machine.key.address] = machine.chain
        return machine

    def job(self, user: str, **options) -> UserJob:
        """Return a user's new job, with the options of a `NativeExecutor`."""
        self.jobs.append(UserJob(self, user, **options))
        return self.jobs[-1]

    def spawn(self, work) -> asyncio.Task:
        """Run something until the lab closes. Its error ends the story."""
        self._tasks.append(self._group.create_task(work))
        return self._tasks[-1]

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.gather(*(each.stop() for each in self.machines.values()))


@asynccontextmanager
async def shared_lab(pace: Pace = EXACT, seconds_max: float = HOUR) -> AsyncIterator[SharedLab]:
    """Open an empty lab on a virtual loop. A story that outlasts `seconds_max` raises `TimeoutError`."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stack.callback(structlog.configure, **structlog.get_config())
        structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
        async with asyncio.TaskGroup() as group:
            lab = SharedLab(folder, pace, group)
            stack.enter_context(patch.object(sleepers, "network_file", lambda: folder / "network"))
            for change in (*_chain_reads(lab.ledger), *_timers(lab)):
                stack.enter_context(change)
            try:
                async with asyncio.timeout(seconds_max):
                    yield lab
            finally:
                await lab.close()


def _chain_reads(ledger: Ledger) -> Iterator:
    """Answer the hiring's contract calls from the model, in each module that has imported them."""

    async def members(_) -> list[bytes]:
        return list(ledger.members)

    async def terms(_, miner: bytes) -> SimpleNamespace:
        return SimpleNamespace(capacity=1, index=list(ledger.members).index(miner))

    async def is_inactive(_, index: int) -> bool:
        return list(ledger.members)[index] in ledger.inactive

    models = {
        read_members: members,
        is_member: answering(True),
        read_eligible_price: answering(PRICE),
        read_miner_terms: terms,
        read_inactive: is_inactive,
    }
    for name, module in list(sys.modules.items()):
        if name.startswith(("noria.native", "noria.market.requester")):
            for real, model in models.items():
                if vars(module).get(real.__name__) is real:
                    yield patch.object(module, real.__name__, model)


def _timers(lab: SharedLab) -> Iterator:
    def answered_at(channel: MinerChannel) -> float:
        port = lab.ledger.members[channel.claimant.miner].machine.port
        return now() if channel.claimant.job in port.held else vars(channel)["answered_at"]

    def note_answer(channel: MinerChannel, seconds: float) -> None:
        vars(channel)["answered_at"] = seconds

    def notify(assignment: Assignment, original=Assignment.notify) -> None:
        original(assignment)
        lab.ledger.members[assignment.on_chain.miner].machine.port.stir()

    clock = asyncio.get_running_loop().time
    stretch = lab.pace.tick_seconds - runner.TICK_SECONDS
    yield patch("time.monotonic", clock)
    yield patch.object(FairShare.__init__, "__defaults__", (clock,))
    yield patch.object(AbandonedUnits.__init__, "__defaults__", (clock,))
    yield patch.object(MinerChannel, "answered_at", property(answered_at, note_answer), create=True)
    yield patch.object(Assignment, "notify", notify)
    if lab.pace.holds_polls:
        yield patch.object(assignment, "WANTED_SECONDS", DAY)
    yield patch.object(log_poller, "POLL_SECONDS", DAY)
    yield patch.object(session, "RETRY_SECONDS", (session.RETRY_SECONDS[0], lab.pace.dial_seconds))
    if lab.pace.gather_seconds:
        yield from PassMemory().patches()
    for module, name in (
        (runner, "TICK_SECONDS"),
        (watchdog, "TICK_SECONDS_MAX"),
        (watchdog, "BLOCK_SECONDS_MAX"),
    ):
        yield patch.object(module, name, getattr(module, name) + stretch)
