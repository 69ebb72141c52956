"""A member's two parts in each round: it hands its observation on, and it collects those of the others."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import cycle
from typing import Final

from noria.oracle.hub.state import FeedState, Panel, Request
from noria.oracle.observation import is_number
from noria.oracle.panel.choice import collectors, fair_report, round_seed
from noria.oracle.panel.follower import HubFollower
from noria.oracle.panel.guard import AHEAD_SECONDS
from noria.oracle.panel.inbox import Inbox
from noria.oracle.panel.links import Links, NoAnswer
from noria.oracle.panel.messages import RoundKey, Statement, Submit
from noria.oracle.panel.posting import Poster
from noria.oracle.panel.schedule import RoundPlan, current_rounds
from noria.oracle.panel.signer import Signer
from noria.oracle.panel.witness import Witness
from noria.oracle.terms import DEFAULT_SPREAD, TRY_DELAYS_SECONDS
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Address

ACKNOWLEDGE_SECONDS: Final = 1.0
POST_BLOCKS: Final = 2
"""Blocks that a collector gets to bring a due report on chain."""
GRACE_SECONDS: Final = 0.25
"""How long a collector with a quorum waits for the other members."""
PATIENT_SECONDS: Final = 6.0
"""How long it waits in some rounds for members that no paid report has counted yet."""
PATIENT_REPORTS: Final = range(100, 400)
"""It does so while the panel has this many paid reports. From 300 on, such a member would lose its seat."""
PATIENT_ONE_IN: Final = 8
ROUNDS_MAX: Final = 1_024


@dataclass(slots=True)
class _Round:
    plan: RoundPlan
    panel: Panel
    signer: Signer
    first_block: int
    post_from_block: int
    own: Statement | None = None
    is_observed: bool = False
    arrived: asyncio.Event = field(default_factory=asyncio.Event)
    tasks: tuple[asyncio.Task[None], ...] = ()


class Rounds:
    """Runs the rounds of the newest panel while `signer` returns one of its members."""

    def __init__(
        self,
        hub: HubFollower,
        links: Links,
        witness: Witness,
        poster: Poster,
        signer: Callable[[], Signer | None],
        clock: Callable[[], float],
    ) -> None:
        self._hub = hub
        self._links = links
        self._witness = witness
        self._poster = poster
        self._signer = signer
        self._clock = clock
        self._rounds: dict[RoundKey, _Round] = {}
        self._tasks = BackgroundTasks("oracle rounds")
        self._connected_panel = 0
        self.inbox = Inbox()

    async def run(self) -> None:
        """Start and end rounds at each new head and each full second, until cancelled."""
        try:
            while True:
                now = self._clock()
                self._end_rounds(now)
                self._start_rounds(now)
                with suppress(TimeoutError):
                    async with asyncio.timeout(1.001 - now % 1):
                        await self._hub.changed()
        finally:
            await self._tasks.stop()

    def receive(self, signer: Address, key: RoundKey, statement: Statement) -> bool:
        """Take a member's verified statement. Return False if it has sent another one for this round."""
        if key in self._rounds:
            self._rounds[key].arrived.set()
        return self.inbox.add(signer, key, statement)

    def _end_rounds(self, now: float) -> None:
        self.inbox.keep_only(self._hub.state.signers)
        for key, each in list(self._rounds.items()):
            # If a reorganisation brings the request back, its round starts again.
            is_over = each.is_observed and not self._subjects(each.plan)
            if is_over or not each.plan.time - AHEAD_SECONDS <= now < each.plan.until:
                for task in self._rounds.pop(key).tasks:
                    task.cancel()

    def _start_rounds(self, now: float) -> None:
        state = self._hub.state
        signer = self._signer()
        panel = next(iter(state.panels), None)
        if signer is None or panel is None or signer.address not in panel.signers or now >= panel.valid_until:
            return
        if self._connected_panel != panel.number:
            self._connected_panel = panel.number
            for member in panel.signers:
                self._tasks.spawn(self._links.connect(member))
        latest = {question: each for (question, _), each in self._rounds.items()}
        for plan in current_rounds(state, now):
            if plan.key in self._rounds or len(self._rounds) >= ROUNDS_MAX:
                continue
            # The report of the previous round may be on its way, and the hub would not pay for a second one.
            earlier = latest.get(plan.key[0])
            post_from = earlier.first_block + POST_BLOCKS if earlier and self._expects_report(earlier) else 0
            new = self._rounds[plan.key] = _Round(plan, panel, signer, state.head.number, post_from)
            new.tasks = (self._tasks.spawn(self._contribute(new)), self._tasks.spawn(self._collect(new)))

    # ------------------------------------------------------------ as a member

    async def _contribute(self, this: _Round) -> None:
        """Hand the observation to one collector after another, as long as a due report is not on chain."""
        key = this.plan.key
        this.own = await self._witness.statement(this.plan, this.signer.key)
        this.is_observed = True
        if this.own is None:
            return
        self.receive(this.signer.address, key, this.own)
        request = Submit(*key, this.own.encode())
        for collector in cycle(collectors(this.panel.signers, key)):
            try:
                if collector != this.signer.address:
                    await self._links.request(collector, request, ACKNOWLEDGE_SECONDS)
            except NoAnswer:
                continue
            await self._hub.reach(this.post_from_block)
            await asyncio.sleep(PATIENT_SECONDS if self._overlooked(this) else GRACE_SECONDS)
            await self._hub.reach(self._hub.state.head.number + POST_BLOCKS)
            while not self._expects_report(this):
                await self._hub.changed()

    def _expects_report(self, this: _Round) -> bool:
        """Judge by the member's own value and the chain, because a collector could say anything."""
        own = this.own
        plan = this.plan
        return own is not None and any(
            self._is_due(subject, plan.time, own.signed.value) for subject in self._subjects(plan)
        )

    # ------------------------------------------------------------ as a collector

    async def _collect(self, this: _Round) -> None:
        """Post what is due, at most once for each feed or request, if a quorum turns to this member."""
        plan = this.plan
        signers = this.panel.signers
        await self._gather(this, lambda found: len(found) >= this.panel.quorum, None)
        await self._gather(this, lambda found: len(found) == len(signers), GRACE_SECONDS)
        await self._gather(this, lambda found: self._overlooked(this) <= found.keys(), PATIENT_SECONDS)
        await self._hub.reach(this.post_from_block)
        posted: set[Address | int] = set()
        while (panel := self._panel(this)) is not None:
            this.arrived.clear()
            statements = self.inbox.of(plan.key, signers)
            observed = {signer: statement.signed for signer, statement in statements.items()}
            for subject in self._subjects(plan):
                name = subject.id if isinstance(subject, Request) else subject.address
                spread = DEFAULT_SPREAD if isinstance(subject, Request) else subject.terms.spread
                report = None if name in posted else fair_report(plan.time, panel, observed, spread)
                if report is not None and self._is_due(subject, plan.time, report.value):
                    posted.add(name)
                    text = statements[signers[report.positions[0]]].text
                    self._poster.post(this.signer.sender, subject, panel, report, text)
            await asyncio.sleep(GRACE_SECONDS)  # A member can repeat its message at will.
            await this.arrived.wait()

    async def _gather(
        self, this: _Round, is_enough: Callable[[dict[Address, Statement]], bool], seconds: float | None
    ) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not is_enough(self.inbox.of(this.plan.key, this.panel.signers)):
                    this.arrived.clear()
                    await this.arrived.wait()

    def _overlooked(self, this: _Round) -> set[Address]:
        """Return the members to wait for in this round, because their seats are in danger."""
        panel = this.panel
        if panel.paid_reports not in PATIENT_REPORTS or round_seed(this.plan.key)[0] % PATIENT_ONE_IN:
            return set()
        return {signer for signer, count in zip(panel.signers, panel.counts, strict=True) if not count}

    # ------------------------------------------------------------ the hub's state

    def _panel(self, this: _Round) -> Panel | None:
        """Return the round's panel with its newest counts, or None if it is no longer valid."""
        for panel in self._hub.state.panels:
            if (panel.number, panel.signers) == (this.panel.number, this.panel.signers):
                return panel
        return None

    def _subjects(self, plan: RoundPlan) -> list[FeedState | Request]:
        """Return the open request or the served feeds for which the round's observations count."""
        state = self._hub.state
        question, time = plan.key
        if (request := state.requests.get(question)) is not None:
            return [request] if time - request.time in TRY_DELAYS_SECONDS else []
        return [feed for feed in state.feeds_of.get(question, ()) if time % feed.terms.every == 0]

    def _is_due(self, subject: FeedState | Request, time: int, value: int) -> bool:
        if isinstance(subject, Request):
            return True
        return is_number(value) and subject.is_due(time, value, self._hub.state.parameters)
