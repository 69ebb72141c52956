"""One gateway from its start: the real classes, on a job whose chain is a model."""

import asyncio
import itertools
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace

from noria.inference.engine.formats import Request, decode_input
from noria.inference.engine.language_model import LanguageModel
from noria.inference.gateway.completion import Completion
from noria.inference.gateway.errors import ApiError
from noria.inference.gateway.gateway import Gateway
from noria.inference.gateway.settings import CheckerKind, CheckMode, GatewaySettings
from noria.inference.gateway.standing_job import StandingJob
from noria.inference.streaming import job as streaming
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.budget import AssignmentBudget, JobBudget
from noria.market.requester.verification.claim_checks import Claimant
from noria.work.units.receipts import Status
from noria.work.workers import MachineFailure
from tests.simulation.answers.miners import CHECK_SECONDS, MODEL, TOKENS, FakeMiner, true_verdict
from tests.simulation.answers.steps import (
    Announce,
    BrokenMachine,
    Habit,
    LateHonestMiners,
    Serve,
    SlowChecks,
    SpentCaps,
)
from tests.simulation.kernel.trace import now, say

CAP = 10**12
LATE_SECONDS = streaming.CHOOSE_SECONDS - 1
_salts = itertools.count()


def replace_model_and_chain() -> None:
    def lifecycle(workload, chain, transport, config, **_) -> SimpleNamespace:
        assignments = []
        return SimpleNamespace(
            config=config,
            roster=SimpleNamespace(current=assignments, everyone=assignments),
            budget=JobBudget(0),
            ended=asyncio.Event(),
            number=1,
            problem="",
            writer=None,
        )

    streaming.JobLifecycle = lifecycle
    LanguageModel.open = lambda _: MODEL


class Stage:
    """A gateway with its miners. `on_ban` gets each miner that it bans, with the reason."""

    def __init__(self, steps: list, dice: random.Random, on_ban: Callable[[FakeMiner, str], None]) -> None:
        self._steps = steps
        self._dice = dice
        self._on_ban = on_ban
        self.options: Serve = next(iter(self._all(Serve)), Serve())
        self.is_machine_broken = bool(self._all(BrokenMachine))
        self.miners: list[FakeMiner] = []
        self._job = StandingJob(self._open_job, CAP, _log)
        settings = GatewaySettings(CheckMode(self.options.check), CheckerKind(self.options.checker))
        installed = SimpleNamespace(name="model", program_id=b"")
        self._gateway = Gateway(installed, self._job, SimpleNamespace(run=self._run_locally), settings, _log)
        self._gateway._checker._has_run_locally = self.is_machine_broken
        self._tasks = [asyncio.create_task(self._job.run())]

    @property
    def has_liar(self) -> bool:
        """Whether a member with the habit of lying may still get a question."""
        return not self.miners or any(
            habit.act == "lie" and not miner.channel.is_over
            for miner in self.miners
            for habit in miner.habits or ()
        )

    async def ask(self, prompt: tuple[int, ...]) -> tuple[Completion, ApiError | None]:
        request = Request(next(_salts).to_bytes(16), 0, 0, 1000, TOKENS, (), prompt, ())
        choices = self._gateway.start([request], None, is_streamed=self.options.is_streamed)
        try:
            while await choices.next_part():
                pass
        except ApiError as error:
            return choices.completions[0], error
        return choices.completions[0], None

    async def stop(self) -> None:
        await self._gateway.stop()
        for task in self._tasks:
            if not task.cancel():
                task.result()

    def _all(self, kind: type) -> list:
        return [step for step in self._steps if isinstance(step, kind)]

    async def _run_locally(self, input: bytes, fuel_limit: int) -> SimpleNamespace:
        await asyncio.sleep(CHECK_SECONDS)
        if self.is_machine_broken:
            raise MachineFailure("the disk is full")
        return SimpleNamespace(status=Status.OK, output=true_verdict(*decode_input(input)[1:]))

    @asynccontextmanager
    async def _open_job(self, budget: int) -> AsyncIterator[streaming.StreamingJob]:
        named = tuple(bytes([number]) * 20 for number in range(self.options.miners))
        plan = SimpleNamespace(named=named, budget=budget, share=0, require_named_miners=lambda: None)
        job = streaming.StreamingJob(None, None, SimpleNamespace(plan=plan))
        for number, address in enumerate(named):
            self._hire(job, number, address)
        self._tasks.append(asyncio.create_task(_tick(job)))
        yield job

    def _hire(self, job: streaming.StreamingJob, number: int, address: bytes) -> None:
        is_member = number < self.options.members
        is_unpaid = self._all(SpentCaps) and not is_member and number < self.options.miners - 1
        channel = MinerChannel(
            Claimant(bytes(32), 1, number, address),
            SimpleNamespace(domain=None, session_key=None, job=1),
            AssignmentBudget(price=1, cap=0 if is_unpaid else CAP),
            on_ban=lambda reason: self._on_ban(miner, reason),
            clock=now,
        )
        assignment = job.on_assigned(channel)
        job.lifecycle.roster.current.append(assignment)
        miner = FakeMiner(
            assignment,
            [habit for habit in self._all(Habit) if habit.member == number] if is_member else None,
            self._dice,
            workers=max((step.workers for step in self._all(Announce) if step.member == number), default=1),
            check_seconds=max((step.seconds for step in self._all(SlowChecks)), default=CHECK_SECONDS),
        )
        self.miners.append(miner)
        is_late = self._all(LateHonestMiners) and not is_member
        self._tasks.append(asyncio.create_task(miner.run(LATE_SECONDS if is_late else 0)))


async def _tick(job: streaming.StreamingJob) -> None:
    # The real pause is shorter, which would only cost time here: all limits are several seconds long.
    while True:
        job.tick()
        await asyncio.sleep(2)


def _log(line: str) -> None:
    if not line.startswith("answered"):
        say(line)
