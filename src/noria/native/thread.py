"""Hire the miners of a native job, and run it in a background thread."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Callable, Collection, Container, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from noria.account.funding.sponsors import seek_admission
from noria.bindings.access import ChainAccessError
from noria.bindings.lost_branches import is_in_group
from noria.bindings.market.calls import ASSIGNMENTS_MAX
from noria.bindings.members import is_member, read_members
from noria.bindings.sending import confirmation_wait_seconds
from noria.client.files.executor_files import ExecutorFiles
from noria.client.job.settings import JobThreadSettings
from noria.client.job.setup import JobProgram, choose_budget, job_config
from noria.client.job.thread import JobThread
from noria.client.logs.publisher import LogPublisher
from noria.client.logs.store import LogWriter
from noria.client.maps.chunk_sizes import CHUNKS_PER_WORKER
from noria.jail.gpus.prices import asked_gpu_prices, gpu_prices
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND, OUTPUT_BYTES_MAX, PROGRAM, Call, InvalidCall
from noria.jail.protocol.shapes import NO_PROJECT
from noria.market.messages import NATIVE_DETAILS, NativeOffer
from noria.market.requester.errors import BudgetSpent, JobError, NoMachine
from noria.market.requester.inside import grant_seconds_left
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.warnings import JobWaits
from noria.market.requester.lifecycle.workload import TICK_SECONDS
from noria.market.requester.machine_names import machine_name
from noria.market.requester.status import JobView
from noria.market.requester.units import WorkUnit
from noria.native.assignment.ahead import AHEAD_CALLS, may_go_ahead
from noria.native.job.installations import drop_line
from noria.native.job.recruiting import LateHiring
from noria.native.job.runner import NativeJob
from noria.native.job.watchdog import QUEUE_SECONDS, WARN_SECONDS
from noria.native.logs import native_publisher
from noria.native.matchmaking.adoption import reason_against_miners
from noria.native.matchmaking.opening_record import OpeningRecord
from noria.native.matchmaking.opening_wait import Answers, OpeningWait, require_units
from noria.native.matchmaking.search import (
    NOT_NATIVE,
    SWITCHED_OFF,
    MinerOffer,
    NativeSearch,
    NoNativeOffer,
    call_of,
    choose_miners,
    shortfalls,
    split_answers,
    split_by_features,
)
from noria.native.matchmaking.sizes import MachineSize, sizes_offered
from noria.native.matchmaking.sleepers import ASLEEP, Sleepers
from noria.native.matchmaking.software import Software, SoftwareSurvey, first_question
from noria.native.private_folder import PrivateFolder
from noria.network.transport import Transport
from noria.primitives.amounts import exact_amount
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Address, Wei
from noria.primitives.voice import Once

if TYPE_CHECKING:
    from noria.native.joining.joiner import Joiner

AHEAD_PART: Final = 8
"""For calls that are ordered ahead, the first caps grow to at most the budget divided by this."""
SURVEY_SECONDS: Final = 120.0
NOT_OPEN: Final = (
    "The job is not open yet: it waits for the miners' offers, or for a block with its payment. "
    "`noria network status` shows whether the nodes make blocks, and whether their disks are full."
)


def native_config(
    config: JobConfig,
    offers: Mapping[Address, MinerOffer],
    call: Call,
    unfit: Collection[Address] = (),
    *,
    has_kept_units: bool = False,
) -> JobConfig:
    """Direct a job to these miners, with caps that suit its first call; raise `BudgetSpent` if none can.

    The miners `unfit` cannot run that call. A cap could strand money there, so all caps then start at 0.
    A job that `has_kept_units` opens with any budget, because they may be paid already.
    """
    plan = config.plan
    count = len(offers)
    limits = sorted(call.fuel_limit * offer.price for miner, offer in offers.items() if miner not in unfit)
    if not (has_kept_units or config.tops_up):
        require_budget(plan.budget, sum(limits[: plan.replicas]))
    # Money in a cap cannot move, so half of it stays free, unless every call runs on every miner.
    most = plan.budget // (count if count == plan.replicas else 2 * count)
    # For each call that the largest miner runs at once, the cap starts with three limits. A held result and
    # the call that follows it each reserve one, and the third pays for finished calls.
    at_once = limits[-1] * max(offer.machine.cores // call.cores for offer in offers.values())
    if config.max_running is not None:
        at_once = min(at_once, limits[-1] * config.max_running)
    share = min(most, 3 * at_once)
    if may_go_ahead(call) and config.max_running is None:
        # Calls that are ordered ahead reserve their limits too, but most of the budget stays free.
        share = max(share, min((3 + AHEAD_CALLS) * at_once, plan.budget // (AHEAD_PART * count)))
    return directed_config(config, tuple(offers), Wei(share if share >= limits[-1] and not unfit else 0))


def require_budget(budget: int, reserved: int) -> None:
    """Raise `BudgetSpent` unless a budget covers the wei that one call reserves."""
    if reserved > budget:
        raise BudgetSpent(
            f"one call reserves {exact_amount(reserved)} for its whole time limit, but the budget is "
            f"{exact_amount(budget)}: raise the budget, or lower the time limit"
        )


def directed_config(config: JobConfig, miners: tuple[Address, ...], share: Wei) -> JobConfig:
    """Return the terms of a native job with these miners, whose caps start at `share`."""
    return replace(
        config,
        plan=replace(
            config.plan, details=NATIVE_DETAILS, public=False, named=miners, miners=len(miners), share=share
        ),
        rules=replace(config.rules, public=False, output_bytes_max=OUTPUT_BYTES_MAX, is_native=True),
    )


class NativeJobThread(JobThread):
    """A `JobThread` for native units, whose results are `NativeResult`. The first unit hires the miners.

    Returned files arrive in `spool_folder`. Calls wait `queue_seconds` for their turn at busy miners, and
    for a group's machines that sleep. The job hires only miners that allow all of `connect`, the canonical
    destinations of its calls.

    It inherits the funding, the guard, lingering and the shutdown, and overrides these hooks of `JobThread`:

    - `_find_program` returns a fixed program, because native calls need no runtime from the chain.
    - `_new_logs` keeps reports out of the logs, and does not treat a later attempt as a repetition, because
      native code may print something else each time.
    - `_add` also wakes the wait for a sleeping machine, because the new unit may fit one that is awake.
      So does `_stop`, because other processes see how many units wait.
    - `_new_runner` hires miners before it builds a `NativeJob`, because their offers decide the job's caps.
    - `_run_job` also warns of a slow opening, because a `NativeJob` watches the time only once it is open.
    - `view` marks the snapshot as native, because the base class builds it while there is no runner.

    `DetachedThread` never calls `_new_runner`. It hands `_hire` and `_ask_miners` to its `DetachedOpener`
    instead, so a change to them affects both kinds of job.

    Attributes
    ----------
    on_hired
        Called in the thread of the results, once `calls_at_once` knows the job's miners.
    on_installation
        Called in that thread now and then, with a line on what the miners install.
    """

    def __init__(
        self,
        settings: JobThreadSettings,
        queue_seconds: float | None = None,
        *,
        connect: tuple[str, ...] = (),
    ) -> None:
        self._connect = connect
        self.spool_folder: Path | None = None
        self._queue_seconds = queue_seconds or QUEUE_SECONDS
        self._machines: Sequence[NativeOffer] | None = None
        """The offers of the job's miners, or before that of all that it could hire."""
        self._surveying = asyncio.Lock()
        self._named_without_project = Once()
        self.on_hired: Callable[[], None] = lambda: None
        self.on_installation: Callable[[str], None] = drop_line
        self.held: Joiner | None = None
        """Has the calls that wait for each other, or share a unit."""
        self._software = SoftwareSurvey(self._ask_about)
        super().__init__(settings)
        self._sleepers: Sleepers | None = None
        """Only a group has them. Elsewhere, nothing suggests that a silent miner will return."""
        self._opening: OpeningWait | None = None
        if self._connected.access.facts.is_group:
            self._sleepers = Sleepers(self._connected.access, self._queue_seconds, self._warn_of_sleepers)
            self._opening = OpeningWait(self._sleepers, self._software)

    def download_for(self, files: ExecutorFiles) -> None:
        """Fetch the calls' files, and pause while the disk of `files` is full. Call this first."""
        room = files.room
        self._is_paused = lambda: room.is_full
        spools = PrivateFolder()
        self.spool_folder = spools.path
        # `NoAgreement` keeps files in there.
        weakref.finalize(self, PrivateFolder.remove, spools)

    def _warn_of_sleepers(self, message: str) -> None:
        """Warn also beside a progress bar, which would not show that the wait may last for days."""
        self._warn(message, JobWaits)

    def deliver(self, call: Callable[[], None]) -> None:
        """Queue a call for the thread of the results."""
        self._threads.deliver(call)

    def close(self, *, wait: bool, cancel_queued: bool, stop_running: bool) -> None:
        """Act like `JobThread.close`, also for the `held` calls."""
        if cancel_queued and self.held is not None:
            self.held.cancel(stop_running=stop_running)
        super().close(wait=wait, cancel_queued=cancel_queued, stop_running=stop_running)

    def calls_at_once(self, call: Call, usual: int) -> int:
        """Return how many such calls the job's miners can run at once, at most `usual` unless they are large.

        It is 1 until their offers are known.
        """
        machines = self._machines or ()
        count = sum(each.cores // call.cores for each in machines)
        # A cluster grows only while calls wait for it.
        if count >= usual or any(each.has_agents for each in machines):
            return self.map_window(CHUNKS_PER_WORKER * usual) // CHUNKS_PER_WORKER
        return max(1, count)

    def _workers_to_fill(self) -> int:
        return max(super()._workers_to_fill(), sum(each.cores for each in self._machines or ()))

    def machine_sizes(self, call: Call, python: str) -> list[MachineSize]:
        """Return the sizes of the job's machines, awake or remembered. The first use waits for the offers."""
        if self._machines is None:
            self._threads.ask(self._survey(call), None)
        asleep = [] if self._sleepers is None else self._sleepers.offers
        return sizes_offered([*(self._machines or ()), *asleep], python, self.wish.labels)

    def is_refused(self, call: Call) -> bool:
        """Return whether the miners lack the software of a job's first call. It waits for their offers."""
        self._threads.ask(self._survey(call), None)
        return self._software.is_refused(call)

    def has_project_view(self, call: Call) -> bool:
        """Return whether calls like this one can get the project view. The first use waits for the offers.

        If no machine answers or is remembered, they ask for it. The job then fails aloud if none has it.
        """
        if self._sleepers is None:
            return False
        if self._machines is None:
            self._threads.ask(self._survey(msgspec.structs.replace(call, project=())), None)
        machines = [*(self._machines or ()), *self._sleepers.offers]
        usable = [each for each in machines if each.has_project and self.wish.labels.issubset(each.labels)]
        return not machines or len(usable) >= self.settings.choice.replicas

    def payable_core_seconds(self) -> int | None:
        """Return about what the rest of a default budget buys; None if the user has set it, or it grows."""
        if not self.settings.has_default_budget or is_in_group(self._connected.access):
            return None
        view = self.view()
        return (int(view.budget) - int(view.spent)) // (max(self.usual_price(), 1) * FUEL_PER_CORE_SECOND)

    def keeps(self, unit: WorkUnit, call: Call) -> bool:
        """Return whether a miner has a unit from an earlier job. The first use waits for the offers."""
        if self._machines is None:
            self._threads.ask(self._survey(call), None)
        kept = {each for machine in self._machines or () for each in machine.kept}
        unit.match_kept(kept)
        return unit.unit_id in kept

    def priced_unit(self, call: Call, make: Callable[[Call], WorkUnit]) -> WorkUnit:
        """Return the unit of a call, with a price for its GPUs. The first such call waits for the offers."""
        if not call.gpus or call.gpu_cores:
            return make(call)
        if self._machines is None:
            self._threads.ask(self._survey(call), None)
        machines = self._machines or ()
        replicas = self.settings.choice.replicas
        if self._sleepers is not None and len(asked_gpu_prices(machines, call)) < replicas:
            machines = [*machines, *self._sleepers.offers]
        prices = gpu_prices(machines, call, replicas)
        calls = [msgspec.structs.replace(call, gpu_cores=price) for price in prices]
        # An earlier run may have agreed on another miner's price. A new unit would be paid again.
        if call.is_resumable and (kept := {unit for each in machines for unit in each.kept}):
            for other in calls[1:]:
                with suppress(InvalidCall):
                    unit = make(other)
                    unit.match_kept(kept)
                    if unit.unit_id in kept:
                        return unit
        return make(calls[0])

    async def _survey(self, call: Call) -> None:
        """Learn the offers. After a failure there are none, and hiring reports the reason."""
        offers: dict[Address, MinerOffer] = {}
        async with self._surveying:
            with suppress(JobError, ChainAccessError, TimeoutError):
                async with asyncio.timeout(SURVEY_SECONDS + grant_seconds_left()):
                    # An earlier call is hiring.
                    while self._running is not None and self._runner is None:
                        await asyncio.sleep(TICK_SECONDS)
                    if self._machines is None:
                        self._journal = self._journal or JobJournal()
                        self._transport = self._transport or await self._connected.transport()
                        plan = (await job_config(self._connected, self.program, self.settings)).plan
                        offers, _ = await self._ask_for(
                            plan, call, self.settings.named or await self._members()
                        )
                        offers, _ = self._usable(offers, call)
            if self._machines is None:
                self._machines = [each.machine for each in offers.values()]

    def _new_logs(self, writer: LogWriter) -> LogPublisher:
        return native_publisher(self.settings.logs, writer)

    def _find_program(self) -> JobProgram:
        return JobProgram(PROGRAM, False, None)

    def _add(self, unit: WorkUnit) -> None:
        super()._add(unit)
        if self._opening is not None:
            self._opening.has_new_unit.set()

    def _stop(self, unit: WorkUnit) -> None:
        super()._stop(unit)
        if self._opening is not None:
            self._opening.has_new_unit.set()

    async def _run_job(self, tasks: BackgroundTasks) -> None:
        def warn_unless_open() -> None:
            if self.view().state == "opening" and not (self._opening and self._opening.problem):
                self._warn_waiting(NOT_OPEN)

        seconds = WARN_SECONDS + confirmation_wait_seconds(self._connected.access)
        timer = asyncio.get_running_loop().call_later(seconds, warn_unless_open)
        try:
            await super()._run_job(tasks)
        finally:
            timer.cancel()

    async def _new_runner(self, transport: Transport, journal: JobJournal) -> tuple[NativeJob, JobConfig]:
        config = await job_config(self._connected, self.program, self.settings)
        record = OpeningRecord(journal, config, self.wallet.address, self.view)
        offers, first = await self._hire_patiently(config.plan, record)
        unfit = {miner for miner, lack in shortfalls(offers, first).items() if lack}
        kept = {unit for offer in offers.values() for unit in offer.machine.kept}
        has_kept_units = bool(kept) and any(each.unit_id in kept for each in self._early)
        call = call_of(first)

        def directed(budget: Wei, terms: JobConfig = config) -> JobConfig:
            terms = replace(terms, plan=replace(terms.plan, budget=budget))
            return native_config(terms, offers, call, unfit, has_kept_units=has_kept_units)

        async def choose_plan() -> JobPlan:
            usual = self.settings.budget
            if not config.tops_up:
                return directed(await self._fund(usual)).plan
            reserved = config.plan.replicas * call.fuel_limit * max(each.price for each in offers.values())
            return directed(await choose_budget(self._connected, self.wallet, usual, reserved)).plan

        chain = self._connected.job_contract(self.wallet)
        wanted = directed(config.plan.budget)
        objection = partial(reason_against_miners, wanted, offers, call, chain, transport)
        adopted = await self._adopt(wanted, chain, objection)
        # The funding may have lowered the budget.
        config = adopted or directed(self.settings.budget)
        if self.settings.may_lower_budget and adopted is None:
            config = replace(config, choose_plan=choose_plan)
        job = NativeJob(
            chain,
            transport,
            config,
            {miner: offer.machine for miner, offer in offers.items()},
            journal=journal,
            spool_folder=self.spool_folder,
            warn=self._warn_for_job,
            on_installation=lambda line: self._threads.deliver(partial(self.on_installation, line)),
            queue_seconds=self._queue_seconds,
            is_paused=self._is_paused,
            hiring=self._late_hiring(config.plan, call),
            survey=self._software,
            ask_offer=self._ask_offer,
        )
        if self._lingering is not None:
            self._lingering.attach(job)
        self._threads.deliver(self.on_hired)
        return job, config

    def _late_hiring(self, plan: JobPlan, call: Call) -> LateHiring | None:
        """Return how a group's job finds further miners. Elsewhere, a draw would bring only strangers."""
        access = self._connected.access
        if (sleepers := self._sleepers) is None:
            return None

        async def ask(known: Container[Address]) -> dict[Address, NativeOffer]:
            miners = self.settings.named or await read_members(access) or ()
            sleepers.keep_only(miners)
            if not (others := [miner for miner in miners if miner not in known]):
                return {}
            offers, _ = await self._ask_for(plan, call, others)
            offers, _ = self._usable(offers, call)
            return {miner: offer.machine for miner, offer in offers.items()}

        def on_hired() -> None:
            assert isinstance(self._runner, NativeJob)
            self._machines = list(self._runner.machines.values())
            self._threads.deliver(self.on_hired)

        most = ASSIGNMENTS_MAX if self.settings.may_grow else self.settings.miners
        return LateHiring(ask, sleepers, most, on_hired)

    async def _hire_patiently(
        self, plan: JobPlan, record: OpeningRecord
    ) -> tuple[dict[Address, MinerOffer], WorkUnit]:
        """Act like `_hire` for the early units, but wait while they fit only a group's sleeping machines."""
        if self._opening is not None:
            self._opening.require_wanted()
        ask = partial(self._find_offers, plan, self._early)
        offers, problems = await ask()
        # A member's node has just answered. If no miner does, a firewall is likelier than their sleep.
        is_heard = bool(offers or self.settings.named) or NOT_NATIVE in problems.values()
        if self._opening is not None and is_heard:
            offers, problems = await self._opening.until_one_fits(
                plan, self._early, (offers, problems), ask, record
            )
        return self._choose(plan, self._early, offers, problems)

    async def _hire(
        self, plan: JobPlan, units: Sequence[WorkUnit]
    ) -> tuple[dict[Address, MinerOffer], WorkUnit]:
        """Return the offers to take, and the first unit that can run. The `units` may change meanwhile."""
        return self._choose(plan, units, *await self._find_offers(plan, units))

    async def _find_offers(self, plan: JobPlan, units: Sequence[WorkUnit]) -> Answers:
        """Ask all miners that the job may use, and learn which of them have the units' software."""
        miners = self.settings.named or await self._members()
        require_units(units)
        first = units[0]
        offers, problems = await self._ask_miners(plan, first, miners)
        offers, refusing = self._usable(offers, call_of(first))
        await self._software.learn(lambda: map(call_of, units), offers)
        # If no miner fits, a later call still gets the present prices.
        self._machines = [each.machine for each in offers.values()]
        if offers and self._sleepers is not None:
            # Others answer, so the details of a failed dial would only mislead.
            problems |= {miner: ASLEEP for miner in problems if miner in self._sleepers}
        return offers, problems | refusing

    def _usable(self, offers: Mapping[Address, MinerOffer], call: Call) -> Answers:
        """Return the offers that a job with this first call may take, and what the others lack."""
        connect = self._connect or call.connect
        usable, lacking = split_by_features(offers, connect, needs_project=bool(call.project))
        for miner, lack in lacking.items() if usable and not self.settings.named else ():
            if lack == NO_PROJECT and self._named_without_project.claim(miner):
                self._warn_network(f"the job leaves out {machine_name(miner)}, which {lack}")
        return usable, lacking

    def _choose(
        self,
        plan: JobPlan,
        units: Sequence[WorkUnit],
        offers: dict[Address, MinerOffer],
        problems: dict[Address, str],
    ) -> tuple[dict[Address, MinerOffer], WorkUnit]:
        settings = self.settings
        require_units(units)
        kept = {unit for offer in offers.values() for unit in offer.machine.kept}
        for unit in units:
            unit.match_kept(kept)
        offers, first = choose_miners(offers, problems, units, plan, settings.miners)
        self._machines = [each.machine for each in offers.values()]
        for miner, problem in problems.items() if settings.named else ():
            self._warn_network(f"the job leaves out {machine_name(miner)}, which {problem}")
        for miner, lack in shortfalls(offers, first).items() if settings.named else ():
            if lack:
                self._warn_network(f"the first call cannot run on {machine_name(miner)}, which {lack}")
        return offers, first

    async def _ask_miners(self, plan: JobPlan, unit: WorkUnit, miners: Sequence[Address]) -> Answers:
        return await self._ask_for(plan, call_of(unit), miners)

    async def _ask_for(self, plan: JobPlan, call: Call, miners: Sequence[Address]) -> Answers:
        """Return the miners' offers, whose prices include the royalty, and why the others make none."""
        assert self._journal is not None
        royalty = await self._connected.royalty(PROGRAM)
        banned = self._journal.bans(self._connected.access.genesis_root)
        search = self._search(self._connect or call.connect)
        answers = await search.ask(miners, first_question(call), plan.max_price - royalty, banned)
        if self._sleepers is not None:
            await self._sleepers.update(answers)
        offers, problems = split_answers(answers)
        for miner, each in offers.items():
            offers[miner] = MinerOffer(each.price + royalty, each.machine, self._software.of(miner))
        return offers, problems

    async def _ask_about(self, miner: Address, command: str) -> None:
        await self._search(self._connect).offer_of(miner, command)

    async def _ask_offer(self, miner: Address) -> NativeOffer | NoNativeOffer:
        return await self._search(self._connect).offer_of(miner, "")

    def _search(self, connect: tuple[str, ...]) -> NativeSearch:
        assert self._transport is not None
        return NativeSearch(self._connected.access, self._transport, self.wallet.key, connect, self._note)

    def _note(self, miner: Address, offer: NativeOffer | None, software: Software) -> None:
        self._software.note(miner, software)
        if self._sleepers is not None:
            self._sleepers.memory.note(miner, offer, software)

    async def _members(self) -> list[Address]:
        """Return the miners that are members, or raise `NoMachine` if the wallet cannot be one."""
        access = self._connected.access
        if (members := await read_members(access)) is None:
            raise NoMachine(
                "this network has no members, so no miner runs native code for the others: use a group from "
                "`noria network create --native`, or name miners that run `noria mine --native-for`"
            )
        if not await is_member(access, self.wallet.address) and (
            reason := await seek_admission(access, self.wallet.key)
        ):
            assert self._transport is not None
            search = NativeSearch(access, self._transport, self.wallet.key)
            raise NoMachine(SWITCHED_OFF if await search.is_switched_off(members) else reason)
        return members

    def view(self) -> JobView:
        """Return the job's snapshot."""
        view = msgspec.structs.replace(super().view(), is_native=True)
        if self.held is not None:
            view = self.held.added_to(view)
        # Only the runner sends the opening.
        is_hiring = self._runner is None and view.state == "opening"
        if self._opening is not None and (is_hiring or self._opening.problem):
            return msgspec.structs.replace(view, problem=self._opening.problem, is_asking=True)
        return view
