"""A user whose scripts and commands run side by side, and what a story remembers of them."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager, closing, nullcontext
from dataclasses import dataclass, field

from noria.account.jobs import closing as cancelling
from noria.account.providers.rpc_access import RpcAccess
from noria.jail.protocol.calls import Call
from noria.market.requester.job import JobRunner
from noria.market.requester.journal import JobJournal, StoredJob
from noria.market.requester.status import JobView
from noria.native.job.runner import NativeJob
from noria.node.services.market_access import NodeAccess
from noria.primitives.errors import Error
from noria.primitives.keys import PrivateKey
from noria.primitives.system import identity
from noria.primitives.system.identity import HOST_NAMESPACE
from tests.hosting.chain import PRICE
from tests.simulation.jobs.calls import SANDBOX_FUEL
from tests.simulation.jobs.laptop import WALLET
from tests.simulation.jobs.sweep import LIMIT, Program, Sweep, User
from tests.simulation.kernel.chain import ChainView
from tests.simulation.kernel.processes import Process, current
from tests.simulation.kernel.trace import now, say
from tests.simulation.kernel.world import World
from tests.simulation.lingering.guards import simulate_guards

COST = SANDBOX_FUEL * PRICE
"""The wei that one replica of a call costs."""
WALLET_WEI = 4_000 * COST
"""So little that a payment can need the money of a lingering job."""


@dataclass(frozen=True)
class Market:
    """How many miners the chain has, and which tier the scripts use. It is a story's first step."""

    miners: int = 2
    is_native: bool = False


@dataclass
class Turn:
    """One executor's time with a job.

    Attributes
    ----------
    runner
        Runs the job; None if the executor has not come so far.
    results
        The numbers of the calls whose results the script has got.
    has_shut_down
        Whether the executor has ended in order, if only after Ctrl-C.
    view
        The executor's ``stats()`` after its shutdown, at the time `ended`.
    """

    program: Program
    budget: int
    replicas: int
    numbers: list[int]
    runner: JobRunner | NativeJob | None = None
    results: list[int] = field(default_factory=list)
    has_shut_down: bool = False
    view: JobView | None = None
    ended: float = 0.0

    @property
    def key(self) -> bytes | None:
        """The address of the job's session key. A reorganisation may change the job's number."""
        return self.runner and self.runner.lifecycle.config.session_key.address


class Desk(User):
    """Has the miners and the laptop of the jobs' scenario, whose faults apply to the latest running program.

    Attributes
    ----------
    closers
        The commands that may close a lingering job early.
    unguarded
        The scripts whose guards a fault has killed.
    payments
        The wei for each receiver, and the hash of its block once the command has reported success.
    """

    def __init__(self, world: World, market: Market) -> None:
        kind = "native" if market.is_native else "verified"
        super().__init__(
            world, Sweep(kind, seconds=(), cores=(2,) * market.miners, wallet=WALLET_WEI / LIMIT)
        )
        self.is_native = market.is_native
        self.turns: list[Turn] = []
        self.closers: list[Program] = []
        self.unguarded: set[Process] = set()
        self.payments: dict[bytes, tuple[int, bytes | None]] = {}
        self.boots = 1

    async def prepare(self) -> None:
        await super().prepare()
        Call.fuel = lambda *_: SANDBOX_FUEL  # A call has one `COST` in both tiers.
        self.guards = simulate_guards(self.world)
        identity.this_machine = lambda: f"laptop boot{self.boots} {HOST_NAMESPACE}"
        cancelling.wallet_of = lambda _: WALLET
        ChainView.unlocking = lambda view, key, needed: self._unlocking(view, key, needed)

    def _unlocking(self, view: ChainView, key: PrivateKey, needed: int) -> AbstractAsyncContextManager:
        """All computers share the path of the journal, but only the laptop has one."""
        if current().computer is not self.laptop.computer:
            return nullcontext()
        return (RpcAccess if view._is_remote else NodeAccess).unlocking(view, key, needed)

    @property
    def running(self) -> Program | None:
        return next((each for each in reversed(self.programs) if not each.task.done()), None)

    async def launch(self, step: object, main: Callable[[Program], None]) -> None:
        """Start a script beside the running programs."""
        program = self._new_program(step, "script")

        def report_errors() -> None:
            try:
                main(program)
            except (Error, OSError) as error:
                self._note_error(program, error)
            say("exits")

        program.task = self.chain.process.serve(self.laptop.run(program.process, report_errors))
        await asyncio.sleep(0.001)

    async def command(self, step: object, main: Callable[[], Coroutine]) -> None:
        """Start a command that may close jobs, beside the running programs."""
        program = self._new_program(step, "command")
        self.closers.append(program)

        async def report_errors() -> None:
            try:
                await main()
            except Error as error:
                self._note_error(program, error)
            say("exits")

        program.task = self.chain.process.serve(program.process.run(report_errors()))
        await asyncio.sleep(0.001)

    def _new_program(self, step: object, name: str) -> Program:
        say(step)
        self.programs.append(Program(step, self.laptop.new_process(name), now()))
        return self.programs[-1]

    async def wait(self, seconds: float) -> bool:
        """Wait for all programs, and return whether they have ended."""
        if self.running:
            await asyncio.wait([each.task for each in self.programs], timeout=seconds)
        return not self.running

    def rows(self) -> list[StoredJob]:
        """Return the journal's rows, the latest first."""
        with closing(JobJournal()) as journal:
            return journal.jobs()
