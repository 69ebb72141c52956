"""The user's scripts and commands, and what befalls guards. The other faults are those of the jobs."""

import asyncio
import os
import signal
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from functools import partial

from noria import Executor, NativeExecutor
from noria.account.jobs.closing import cancel_job
from noria.bindings.sending import send_transaction
from noria.client.job import setup
from noria.market.requester.journal import JobJournal
from noria.primitives.keys import PrivateKey
from tests.simulation.jobs import calls
from tests.simulation.jobs.functions import compute
from tests.simulation.jobs.laptop import WALLET
from tests.simulation.jobs.steps import aim
from tests.simulation.jobs.sweep import Program
from tests.simulation.kernel.chain import ChainView
from tests.simulation.kernel.network import SimulatedTransport
from tests.simulation.kernel.processes import PROCESSES, current
from tests.simulation.kernel.trace import now, say
from tests.simulation.lingering import invariants
from tests.simulation.lingering.desk import COST, Desk, Turn
from tests.simulation.lingering.guards import GuardProcess


@dataclass(frozen=True)
class Script:
    """Start a script with some `executors` in a row. Each submits calls that take these `seconds`.

    Its `budget` counts in the cost of one replica, and each of its `miners` runs every call.
    """

    seconds: tuple[int, ...] = (1,)
    linger: int = 20
    budget: int = 1000
    miners: int = 1
    executors: int = 1
    choose: str = "lot"

    async def play(self, desk: Desk) -> None:
        await desk.launch(
            self, lambda program: [self._take_turn(desk, program) for _ in range(self.executors)]
        )

    def _take_turn(self, desk: Desk, program: Program) -> None:
        first = sum(len(each.numbers) for each in desk.turns)
        turn = Turn(program, self.budget * COST, self.miners, [*range(first, first + len(self.seconds))])
        desk.turns.append(turn)
        terms = {"miners": self.miners, "replicas": self.miners, "title": program.process.name}
        if desk.is_native:
            terms["miners"] = [each.key.address for each in desk.miners[: self.miners]]
            # The model of the jails enforces no time limit. This one lets a call reserve ten times its cost.
            make = partial(NativeExecutor, memory="1 GiB", time_limit=1, output="out")
        else:
            make = partial(Executor, choose=self.choose)
        try:
            with make(turn.budget, wallet=WALLET, linger=self.linger, **terms) as executor:
                self._call(desk, turn, executor)
        finally:
            turn.has_shut_down = not current().is_dead
        if turn.has_shut_down:
            turn.view = executor.stats()
            turn.ended = now()
            say(f"job {turn.view.job} is {turn.view.state} and has cost {int(turn.view.spent) / COST:g}")
            invariants.check_last_words(desk, turn)

    def _call(self, desk: Desk, turn: Turn, executor: Executor | NativeExecutor) -> None:
        arguments = map(calls.argument, turn.numbers, self.seconds)
        if desk.is_native:
            futures = [executor.submit_command(["compute", each]) for each in arguments]
        else:
            futures = [executor.submit(compute, each) for each in arguments]
        for number, future in zip(turn.numbers, futures, strict=True):
            if error := future.exception():
                desk._note_error(turn.program, error)
            else:
                desk.world.require(future.result() == calls.value(number), "each call gets its own result")
                turn.results.append(number)


@dataclass(frozen=True)
class CtrlC:
    """Interrupt the latest running program. The others go on."""

    async def play(self, desk: Desk) -> None:
        if (program := desk.running) and not (program.process.is_dead or program.process.stalled_until):
            say("Ctrl-C for", program.process.name)
            desk.faults += 1
            os.kill(program.process.pid, signal.SIGINT)
            await asyncio.sleep(0.01)


@dataclass(frozen=True)
class Cancel:
    """Start ``noria job cancel``."""

    async def play(self, desk: Desk) -> None:
        @asynccontextmanager
        async def connect(node: str | None):
            yield (await setup.connect(node)).access

        async def cancel() -> None:
            with closing(JobJournal()) as journal:
                for latest in journal.jobs(limit=1):
                    words = await cancel_job(None, journal, latest, connect)
                    say("prints:", words)
                    invariants.check_cancelled(desk, latest, words)

        await desk.command(self, cancel)


@dataclass(frozen=True)
class Pay:
    """Start ``noria send``, for this `share` of the wallet's free balance and `more` costs of a replica.

    With `by_node`, a node on the laptop sends it, as for a miner whose account is its owner's wallet.
    """

    share: float = 0.0
    more: float = 1
    by_node: bool = False

    async def play(self, desk: Desk) -> None:
        receiver = PrivateKey.generate().address
        wei = round(self.share * await desk.chain.direct.access.balance(WALLET.address) + self.more * COST)
        desk.payments[receiver] = wei, None

        async def pay() -> None:
            node = ChainView(desk.chain, SimulatedTransport(desk.world.network, current().name, []))
            access = node if self.by_node else (await setup.connect(None)).access
            result = await send_transaction(access, WALLET.key, receiver, b"", value=wei)
            desk.payments[receiver] = wei, result.block_hash

        await desk.command(self, pay)


def _latest_guard(desk: Desk) -> GuardProcess | None:
    return next((each for each in reversed(desk.guards) if not each.process.is_dead), None)


@dataclass(frozen=True)
class KillGuard:
    """Kill the latest living guard, at once or before its `step` from now."""

    step: int | None = None

    async def play(self, desk: Desk) -> None:
        if guard := _latest_guard(desk):
            desk.faults += 1
            desk.unguarded.add(guard.client)
            if self.step is None:
                guard.process.kill()
            else:
                guard.process.before_step(self.step, guard.process.kill)


@dataclass(frozen=True)
class StallGuard:
    """Suspend the latest living guard before its `step` from now."""

    seconds: float
    step: int = 0

    async def play(self, desk: Desk) -> None:
        if guard := _latest_guard(desk):
            await aim(guard.process, self.step, lambda: guard.process.stall(self.seconds))
            desk.note_trouble(desk.laptop.computer, "stall", self.seconds)


@dataclass(frozen=True)
class Reboot:
    """End all the laptop's processes, guards included. Its disk loses nothing."""

    async def play(self, desk: Desk) -> None:
        say("the laptop restarts")
        desk.faults += 1
        desk.boots += 1
        for process in [each for each in PROCESSES.values() if each.computer is desk.laptop.computer]:
            desk.unguarded.add(process)
            process.kill()
        await asyncio.sleep(1)
