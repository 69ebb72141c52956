"""A member's two parts in each round: it hands its observation on, and it collects those of the others.

Usually all members hand their observations to the first collector, which posts the only transaction. Until
then nobody else gets them, because whoever holds a quorum chooses who is paid.

Members give each collector two blocks, so a few that acknowledge and post nothing could use up the round.
If a due report is still missing after `PRIVATE_SECONDS`, the first collectors therefore *pull*: they ask
for the observations themselves. One honest member among them suffices.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import cycle
from typing import Final

from noria.oracle.hub.state import FeedState, Panel, Request
from noria.oracle.observation import Report, SignedObservation, build_report, is_number
from noria.oracle.panel.follower import HubFollower
from noria.oracle.panel.guard import AHEAD_SECONDS
from noria.oracle.panel.inbox import Inbox
from noria.oracle.panel.links import Links, NoAnswer
from noria.oracle.panel.messages import RoundKey, Statement, Submit
from noria.oracle.panel.posting import Poster
from noria.oracle.panel.schedule import ROUND_SECONDS, RoundPlan, current_rounds
from noria.oracle.panel.signer import Signer
from noria.oracle.panel.witness import Witness
from noria.oracle.terms import DEFAULT_SPREAD, PRIVATE_SECONDS, TRY_DELAYS_SECONDS
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.hashes import keccak256
from noria.primitives.types import Address

ACKNOWLEDGE_SECONDS: Final = 1.0
POST_BLOCKS: Final = 2
"""Blocks that a collector gets to bring a due report on chain."""
GRACE_SECONDS: Final = 0.25
"""How long a collector with a quorum waits for the other members."""
FAIR_SECONDS: Final = 0.75
"""How much longer it waits for members that have earned less than those it would count.

Members that sign without fetching make the quorum early, and would otherwise starve the slower honest ones.
"""
PATIENT_SECONDS: Final = 6.0
"""How long it waits in some rounds for members that no paid report has counted yet."""
PATIENT_REPORTS: Final = range(100, 400)
"""It does so while the panel has this many paid reports. From 300 on, such a member would lose its seat."""
PATIENT_ONE_IN: Final = 8
PULL_ATTEMPTS: Final = 3
PULL_PAUSE_SECONDS: Final = 2.0
ROUNDS_MAX: Final = 3_072
"""Room for two tries of each request in progress, and for all feeds with a round every two seconds."""


@dataclass(slots=True)
class _Round:
    """The member's state in one round.

    `first_block` is the head at its start. No report is posted before `post_from_block`, which leaves time
    for that of the previous round. `own` is the member's statement, and `arrived` is set by each new
    statement.
    """

    plan: RoundPlan
    panel: Panel
    signer: Signer
    first_block: int
    post_from_block: int
    own: Statement | None = None
    is_observed: bool = False
    is_first_turn: bool = True
    """Whether the first collector that acknowledged still has time to post."""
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

    def is_private(self, key: RoundKey, own: Statement) -> bool:
        """Return whether a peer could use the member's statement to forestall the collector's paid report."""
        this = self._rounds.get(key)
        if this is None or not this.is_first_turn:
            return False
        # The clock of a collector that pulls may be a little ahead.
        is_early = self._clock() < this.plan.time + PRIVATE_SECONDS - AHEAD_SECONDS
        return is_early and self._makes_due(this.plan, own)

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
        if self._may_pull(this):
            this.tasks += (self._tasks.spawn(self._pull(this)),)
        submit = partial(
            self._links.request,
            request=Submit(*key, this.own.encode()),
            timeout_seconds=ACKNOWLEDGE_SECONDS,
            priority=this.plan.priority,
            wait_seconds=ACKNOWLEDGE_SECONDS,
        )
        for collector in cycle(collectors(this.panel.signers, key)):
            try:
                if collector != this.signer.address:
                    await submit(collector)
            except NoAnswer:
                continue
            await self._wait_for_collector(this)
            this.is_first_turn = False
            await self._wait_until_due(this)

    async def _wait_for_collector(self, this: _Round) -> None:
        """Give a collector its wait for other members, and then two blocks to bring a report on chain."""
        await self._hub.reach(this.post_from_block)
        await asyncio.sleep(GRACE_SECONDS + FAIR_SECONDS + (PATIENT_SECONDS if self._overlooked(this) else 0))
        await self._hub.reach(self._hub.state.head.number + POST_BLOCKS)

    async def _wait_until_due(self, this: _Round) -> None:
        while not self._expects_report(this):
            await self._hub.changed()

    def _expects_report(self, this: _Round) -> bool:
        """Judge by the member's own value and the chain, because a collector could say anything."""
        return this.own is not None and self._makes_due(this.plan, this.own)

    def _makes_due(self, plan: RoundPlan, own: Statement) -> bool:
        return any(self._is_due(subject, plan.time, own.signed.value) for subject in self._subjects(plan))

    # ------------------------------------------------------------ as a collector

    async def _collect(self, this: _Round) -> None:
        """Post what is due, at most once for each feed or request, if a quorum turns to this member."""
        plan = this.plan
        signers = this.panel.signers
        await self._gather(this, lambda found: len(found) >= this.panel.quorum, None)
        await self._gather(this, lambda found: len(found) == len(signers), GRACE_SECONDS)
        await self._gather(this, lambda found: not poorer_absentees(this.panel, found), FAIR_SECONDS)
        await self._gather(this, lambda found: self._overlooked(this) <= found.keys(), PATIENT_SECONDS)
        await self._hub.reach(this.post_from_block)
        posted: set[Address | int] = set()
        while (panel := self._panel(this)) is not None:
            if not self._poster.has_room(for_request=plan.is_request):
                await self._hub.changed()
                continue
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

    def _may_pull(self, this: _Round) -> bool:
        """Leave a request's earlier tries alone: in a flood, their answers may just wait for block space."""
        plan = this.plan
        if plan.is_request and not plan.is_last_try:
            return False
        return this.signer.address in pulling_collectors(this.panel, plan.key)

    async def _pull(self, this: _Round) -> None:
        """Ask the members for their statements if the collectors have brought no due report in time."""
        await self._wait_for_collector(this)
        await asyncio.sleep(this.plan.time + PRIVATE_SECONDS - self._clock())
        await self._wait_until_due(this)
        # Each statement counts as it arrives, so a member that hangs delays nothing.
        await asyncio.gather(*(self._pull_from(this, signer) for signer in this.panel.signers))

    async def _pull_from(self, this: _Round, signer: Address) -> None:
        plan = this.plan
        for _ in range(PULL_ATTEMPTS):
            if self.inbox.of(plan.key, [signer]) or not self._expects_report(this):
                return
            try:
                statement = await self._links.statement(
                    signer, plan.key, priority=plan.priority, wait_seconds=ROUND_SECONDS
                )
            except NoAnswer:
                await asyncio.sleep(PULL_PAUSE_SECONDS)
            else:
                self.receive(signer, plan.key, statement)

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


# Who collects a round, and which observations go into its report.


def round_seed(key: RoundKey) -> bytes:
    """Return the hash from which all members derive the same choices for a round."""
    question, time = key
    return keccak256(question + time.to_bytes(8, "big"))


def collectors(signers: Sequence[Address], key: RoundKey) -> list[Address]:
    """Return all members in the order in which they collect a round.

    Each round has its own order, so faulty members that sit side by side delay no more rounds than others.
    But a member can choose a key that comes first in some rounds, so no bound may rest on the order.
    """
    seed = round_seed(key)
    return sorted(signers, key=lambda signer: keccak256(seed + signer))


def pulling_collectors(panel: Panel, key: RoundKey) -> list[Address]:
    """Return the first collectors: the fewest that include an honest one, as long as a quorum is honest."""
    return collectors(panel.signers, key)[: len(panel.signers) - panel.quorum + 1]


def poorer_absentees(panel: Panel, present: Collection[Address]) -> set[Address]:
    """Return the members that have earned less than one of the poorest quorum among `present`."""
    earned = dict(zip(panel.signers, panel.counts, strict=True))
    richest_counted = max(sorted(earned[signer] for signer in present)[: panel.quorum], default=0)
    return {signer for signer, count in earned.items() if count < richest_counted and signer not in present}


def fair_report(
    time: int, panel: Panel, observed: Mapping[Address, SignedObservation], spread: int
) -> Report | None:
    """Return a report from the agreeing members that have earned least, or None if too few agree.

    Taking the first or the closest values would always omit the same members, and cost them their seats.
    """
    report = build_report(time, panel.number, panel.signers, observed, spread)
    if report is None:
        return None
    earned = dict(zip(panel.signers, panel.counts, strict=True))
    chosen = sorted((panel.signers[position] for position in report.positions), key=earned.__getitem__)
    for other in sorted((signer for signer in observed if signer not in chosen), key=earned.__getitem__):
        if earned[other] >= earned[chosen[-1]]:
            break
        trial = {signer: observed[signer] for signer in (other, *chosen[:-1])}
        if (fairer := build_report(time, panel.number, panel.signers, trial, spread)) is not None:
            report = fairer
            chosen = list(trial)
    return report
