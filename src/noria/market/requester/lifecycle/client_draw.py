"""Turn the client's draw into the plan with which a job opens, or into the error of a job without miners."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container
from dataclasses import replace
from typing import Final

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.market.requester.assignment.connection import WorkTransport
from noria.market.requester.errors import JobError, JobStalled, MinersUnreachable, NoMiners, first_of
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.lifecycle.live_market import LiveMarket
from noria.market.requester.lifecycle.tickets import DrawOutcome, draw_tickets, without_withdrawn
from noria.market.requester.timeouts import PATIENCE_SECONDS
from noria.primitives.amounts import format_amount
from noria.primitives.backoff import Backoff
from noria.primitives.types import Address, Wei

SILENT_SECONDS: Final = 20.0
"""A lot draws again for this long while no miner answers, because miners may be restarting."""
REDRAW_SECONDS: Final = (1.0, 30.0)
"""First and longest pause between such draws."""


class ClientDraw:
    """Draws the miners of one job, whose `config` has the rules for that. `warn` receives a warning.

    Attributes
    ----------
    is_asking
        Whether a draw is under way.
    problem
        Why the job must draw again; empty if it need not.
    """

    def __init__(
        self,
        access: ChainAccess,
        transport: WorkTransport,
        config: JobConfig,
        warn: Callable[[str], None],
        clock: Callable[[], float],
    ) -> None:
        assert config.draw is not None
        self.is_asking = False
        self.problem = ""
        self._market = LiveMarket(access, transport, config.protocol)
        self._rules = config.draw
        self._plan = config.plan
        self._patience = config.patience
        self._warn = warn
        self._clock = clock
        self._outcome = DrawOutcome(())

    async def plan(self, banned: Container[Address]) -> JobPlan:
        """Return the plan with its tickets, and draw them if there are none.

        Under ``choose="best"``, a plan without tickets leaves the draw to the contract.

        Raises
        ------
        NoMiners, MinersUnreachable, JobStalled, ChainAccessError
            If a lot gets no ticket.
        """
        if not self._outcome.tickets:
            self.is_asking = True
            try:
                self._outcome = await (self._lot(banned) if self._rules.is_lot else self._best(banned))
            finally:
                self.is_asking = False
                self.problem = ""
                self._market.disconnect_others(self._outcome.miners)
            self._warn_if_thin()
        plan = self._plan
        outcome = self._outcome
        # Money cannot leave a cap, so further holders divide the first caps among them.
        share = plan.share * plan.miners // max(plan.miners, len(outcome.miners))
        return replace(plan, drawn=outcome.tickets, spares=outcome.spares, share=Wei(share))

    async def remove_withdrawn(self) -> bool:
        """Remove the miners that have changed their terms since the draw; return whether any has."""
        former = self._outcome
        self._outcome = await without_withdrawn(self._market, former)
        return self._outcome != former

    async def _best(self, banned: Container[Address]) -> DrawOutcome:
        """Draw, or return no miners where only the contract's draw lets the job wait for its miners.

        That draw is repeated until a miner registers or the node answers. A resting miner refuses its jobs
        until it can work, whereas it would let the units of a job that names it wait.
        """
        try:
            outcome = await draw_tickets(self._market, self._rules, banned)
        except ChainAccessError:
            return DrawOutcome(())
        lacks_resting = outcome.has_resting and len(outcome.tickets) < self._rules.miners
        return DrawOutcome(()) if lacks_resting or not outcome.tickets else outcome

    async def _lot(self, banned: Container[Address]) -> DrawOutcome:
        """Draw until there is a ticket. A draw without any shows nothing that a cartel could select by."""
        began = self._clock()
        backoff = Backoff(*REDRAW_SECONDS)
        while not (outcome := await draw_tickets(self._market, self._rules, banned)).tickets:
            self._market.disconnect_others(())
            error = self._error_of(outcome)
            if self._clock() - began >= self._seconds_to_wait(outcome):
                raise error
            self.problem = str(error)
            await asyncio.sleep(backoff.next_pause())
        return outcome

    def _seconds_to_wait(self, outcome: DrawOutcome) -> float:
        if not outcome.asked:
            return 0.0
        # A rest ends by itself, and a user who has raised the patience wants to wait for the miners.
        return self._patience if outcome.has_resting or self._patience > PATIENCE_SECONDS else SILENT_SECONDS

    def _error_of(self, outcome: DrawOutcome) -> JobError:
        if not outcome.asked:
            return NoMiners(
                f"no miner can be drawn that asks {format_amount(Wei(self._plan.max_price))} per fuel or "
                "less: raise max_price (`noria price` lists current prices), or wait for more miners"
            )
        if outcome.has_resting:
            return JobStalled(
                "all miners that answer are resting or paused: try again later, or wait longer (patience=…)"
            )
        return MinersUnreachable(
            f"no drawn miner can be reached: {first_of(set(outcome.problems))}. Check that the miners run "
            "and that no firewall blocks these ports; `noria price` tests the connections"
        )

    def _warn_if_thin(self) -> None:
        outcome = self._outcome
        if outcome.is_thin:
            self._warn(
                f"only {outcome.answered} of {outcome.asked} draws found a miner that is ready to work, so "
                "dishonest miners need a smaller share of the network to get all replicas of a call: "
                "`sample` checks results on this machine, and `noria price` tests the connections"
            )
