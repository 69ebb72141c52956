"""The faults and pauses of a story. A fault begins at once and ends by itself, while the story goes on."""

import asyncio
import contextvars
import math
from collections.abc import Callable
from dataclasses import dataclass

from noria.bindings.market.calls import open_directed_call
from noria.bindings.market.job_search import REORGANISED_BLOCKS
from noria.bindings.transactions import sign_transaction
from noria.execution.system_contracts import JOB_MARKET
from noria.jail.protocol.calls import PROGRAM
from tests.hosting.chain import PRICE, STRANGER
from tests.simulation.jobs.invariants import check_leaving, own_jobs
from tests.simulation.jobs.sweep import User
from tests.simulation.kernel.processes import Computer, Process
from tests.simulation.kernel.trace import say

AIM_SECONDS = 5
"""A fault that waits for a step of its process comes after this time at the latest."""


def later(seconds: float, action: Callable[[], object]) -> None:
    Process.loop.call_later(seconds, action, context=contextvars.Context())


async def aim(process: Process, step: int, action: Callable[[], object]) -> None:
    """Act before a step of a process, and wait for that."""
    reached = asyncio.Event()

    def act() -> None:
        if not reached.is_set():
            reached.set()
            action()

    process.before_step(step, act)
    later(AIM_SECONDS, act)
    await reached.wait()


def _process_on(user: User, name: str) -> Process | None:
    if name == "laptop":
        return user.running and user.running.process
    return next(
        (each.process for each in user.miners if each.computer.name == name and each.is_running), None
    )


@dataclass(frozen=True)
class Pause:
    seconds: float

    async def play(self, _: User) -> None:
        await asyncio.sleep(self.seconds)


@dataclass(frozen=True)
class Wait:
    """Wait until the running program ends."""

    seconds: float = 60

    async def play(self, user: User) -> None:
        await user.wait(self.seconds)


@dataclass(frozen=True)
class StayAway:
    """After a script that could leave, wait until its calls have run."""

    async def play(self, user: User) -> None:
        await check_leaving(user)


@dataclass(frozen=True)
class Interrupt:
    async def play(self, user: User) -> None:
        await user.interrupt()


@dataclass(frozen=True)
class Kill:
    """Kill the running program before its `step` from now."""

    step: int = 0

    async def play(self, user: User) -> None:
        if program := user.running:
            user.faults += 1
            await aim(program.process, self.step, program.process.kill)
            await user.wait(1)


@dataclass(frozen=True)
class Restart:
    """End a miner for some seconds: with SIGTERM, or with SIGKILL before its `step` from now."""

    miner: int
    seconds: float
    step: int | None = None

    async def play(self, user: User) -> None:
        miner = user.miners[self.miner]
        if not miner.is_running:
            return
        if self.step is None:
            await miner.stop()
        else:
            await aim(miner.process, self.step, miner.process.kill)
        user.note_trouble(miner.computer, "restart", self.seconds)
        later(self.seconds, miner.start)


@dataclass(frozen=True)
class Stall:
    """Suspend the process on a computer, as a closed lid does."""

    computer: str
    seconds: float
    step: int = 0

    async def play(self, user: User) -> None:
        if process := _process_on(user, self.computer):
            await aim(process, self.step, lambda: process.stall(self.seconds))
            user.note_trouble(process.computer, "stall", self.seconds)


@dataclass(frozen=True)
class FillDisk:
    computer: str
    seconds: float
    step: int = 0

    async def play(self, user: User) -> None:
        computer = user.computer(self.computer)

        def set_free(free_bytes: int) -> None:
            say(computer.name, "has room again" if free_bytes else "has a full disk")
            computer.free_bytes = free_bytes

        if process := _process_on(user, self.computer):
            await aim(process, self.step, lambda: set_free(0))
            user.note_trouble(computer, "disk", self.seconds)
            later(self.seconds, lambda: set_free(Computer.free_bytes))


@dataclass(frozen=True)
class Cut:
    computer: str
    seconds: float

    async def play(self, user: User) -> None:
        user.note_trouble(user.computer(self.computer), "network", self.seconds)
        user.world.network.cut(user.computer(self.computer), self.seconds)


@dataclass(frozen=True)
class Delay:
    computer: str
    seconds: float
    by: float

    async def play(self, user: User) -> None:
        user.note_trouble(user.computer(self.computer), "network", self.seconds + self.by)
        user.world.network.delay(user.computer(self.computer), self.by, self.seconds)


@dataclass(frozen=True)
class Lose:
    """Lose a share of the answers."""

    computer: str
    seconds: float
    share: float

    async def play(self, user: User) -> None:
        user.note_trouble(user.computer(self.computer), "network", self.seconds)
        user.world.network.lose(user.computer(self.computer), self.share, self.seconds)


@dataclass(frozen=True)
class Slow:
    """Give a computer a slow line for the rest of the story. All invariants must still hold."""

    computer: str
    up_mbit: float
    down_mbit: float

    async def play(self, user: User) -> None:
        user.world.network.shape(user.computer(self.computer), self.up_mbit, self.down_mbit)


@dataclass(frozen=True)
class Skew:
    """Set a computer's wall clock ahead, until the weather is calm."""

    computer: str
    by: float

    async def play(self, user: User) -> None:
        say(f"the clock of {self.computer} is {self.by} s ahead")
        user.faults += 1
        user.computer(self.computer).clock_offset = self.by


@dataclass(frozen=True)
class Congest:
    seconds: float

    async def play(self, user: User) -> None:
        user.faults += 1
        user.chain.congest(self.seconds)


@dataclass(frozen=True)
class StallFinality:
    seconds: float

    async def play(self, user: User) -> None:
        user.chain.stall_finality(self.seconds)


@dataclass(frozen=True)
class Reorganise:
    """Replace blocks. If it `renumbers`, a stranger's job overtakes the jobs that they opened.

    So do the stranger's `copies`, which have the session key of the wallet's latest job.
    """

    depth: int
    renumbers: bool = False
    copies: int = 0

    async def play(self, user: User) -> None:
        access = user.chain.direct.access
        latest = [each.job.session_key for each in await own_jobs(user)][-1:] if self.copies else []
        keys = [STRANGER.address] * self.renumbers + latest * self.copies

        async def open_others() -> None:
            for key in keys:
                await open_another(key)

        async def open_another(session_key: bytes) -> None:
            data = open_directed_call(
                program_id=PROGRAM,
                details_hash=bytes(32),
                session_key=session_key,
                max_price=PRICE,
                replicas=1,
                public=False,
                share=0,
                named=[user.miners[0].key.address],
                deadline=0,
            )
            nonce = await access.nonce(STRANGER.address)
            # The tip lets it overtake the transactions that have returned to the mempool.
            fields = {"tip": 10**8, "fee": 10**9, "gas": 10**6, "to": JOB_MARKET, "value": 1, "data": data}
            await access.send(sign_transaction(STRANGER, chain_id=access.chain_id, nonce=nonce, **fields))

        user.note_trouble(user.chain.process.computer, "reorganisation", 0)
        await self._replace(user, open_others)
        await asyncio.sleep(1)

    async def _replace(self, user: User, first: Callable) -> None:
        user.chain.reorganise(self.depth, first)


@dataclass(frozen=True)
class BeginBranch:
    """Stop finality, and make more blocks than any ordinary reorganisation replaces."""

    async def play(self, user: User) -> None:
        user.chain.stall_finality(math.inf)
        await user.chain.grow(3 * REORGANISED_BLOCKS)


@dataclass(frozen=True)
class LoseBranch(Reorganise):
    """Let the head fall to the final block, after which finality returns."""

    depth: int = 0
    replays: bool = True

    async def _replace(self, user: User, first: Callable) -> None:
        await user.chain.lose_branch(user.chain.final_number, first, replays=self.replays)
        user.chain.stall_finality(0)
