"""Turn the client's draw into the plan with which a job opens, or into the error of a job without miners."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container
from dataclasses import replace
from typing import Final

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.lost_branches import is_in_group
from noria.market.requester.assignment.connection import WorkTransport
from noria.market.requester.errors import MinersUnreachable, NoMiners, first_of
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.lifecycle.live_market import LiveMarket
from noria.market.requester.lifecycle.tickets import DrawOutcome, draw_tickets, without_withdrawn
from noria.market.requester.scheduling.timeouts import PATIENCE_SECONDS
from noria.primitives.amounts import format_amount
from noria.primitives.backoff import Backoff
from noria.primitives.types import Address, Wei

SILENT_SECONDS: Final = 20.0
"""A lot draws again for this long while no miner answers, because miners may be restarting."""
REDRAW_SECONDS: Final = (1.0, 10.0)
"""First and longest pause between such draws."""
RESTING: Final = "all miners that answer are resting or paused"
UNREACHABLE: Final = (
    "no drawn miner can be reached: {}. Check that the miners run and accept connections on these ports; "
    "`noria price` tests the connections"
)


class ClientDraw:
    """The client's own draw of one job's miners, by the rules in `config`. `warn` receives a warning.

    Attributes
    ----------
    is_asking
        Whether a draw is under way.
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
        self._market = LiveMarket(access, transport, config.protocol)
        self._rules = config.draw
        self._plan = config.plan
        self._is_patient = config.patience > PATIENCE_SECONDS
        self._warn = warn
        # Most of a group's machines may sleep in every night, and its users trust its members. A user who
        # asks for a confidence does not, and that number assumes a draw among all miners.
        self._minds_thin_draw = config.has_confidence or not is_in_group(access)
        self._clock = clock
        self._outcome = DrawOutcome(())

    async def plan(self, banned: Container[Address], show: Callable[[str], None]) -> JobPlan:
        """Return the plan with its tickets, and draw them if there are none.

        Under ``choose="best"``, a plan without tickets leaves the draw to the contract. A lot draws again
        instead, and meanwhile passes the reason to `show`. Only the caller limits a wait for resting miners,
        or one with a raised patience.

        Raises
        ------
        NoMiners, MinersUnreachable, ChainAccessError
            If a lot gets no ticket, or if all drawn miners run other releases.
        """
        if not self._outcome.tickets:
            self.is_asking = True
            try:
                self._outcome = await (self._lot(banned, show) if self._rules.is_lot else self._best(banned))
            finally:
                self.is_asking = False
                show("")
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

    async def _draw(self, banned: Container[Address]) -> DrawOutcome:
        """Draw once. Raise `NoMiners` if all miners run other releases, which no further draw can mend."""
        outcome = await draw_tickets(self._market, self._rules, banned)
        if not outcome.tickets and 0 < outcome.of_other_release == outcome.asked:
            raise NoMiners(f"no drawn miner can be hired: {first_of(set(outcome.problems))}")
        return outcome

    async def _best(self, banned: Container[Address]) -> DrawOutcome:
        """Draw once. Without a ticket, return no miners, so that the contract draws them.

        The contract's draw is repeated until a miner registers or the node answers, which lets the job wait.
        """
        try:
            outcome = await self._draw(banned)
        except ChainAccessError:
            return DrawOutcome(())
        return outcome if outcome.tickets else DrawOutcome(())

    async def _lot(self, banned: Container[Address], show: Callable[[str], None]) -> DrawOutcome:
        """Draw until there is a ticket.

        Repeating is safe here: a draw without any ticket has no outcome that a cartel could reject.
        """
        began = self._clock()
        backoff = Backoff(*REDRAW_SECONDS)
        while not (outcome := await self._draw(banned)).tickets:
            self._market.disconnect_others(())
            if not outcome.asked:
                raise NoMiners(
                    f"no miner can be drawn that asks {format_amount(Wei(self._plan.max_price))} per fuel or "
                    "less: raise max_price (`noria price` lists current prices), or wait for more miners"
                )
            problem = RESTING if outcome.has_resting else UNREACHABLE.format(first_of(set(outcome.problems)))
            # A rest ends by itself, and a user who has raised the patience wants to wait for the miners.
            if not (outcome.has_resting or self._is_patient) and self._clock() - began >= SILENT_SECONDS:
                raise MinersUnreachable(problem)
            show(problem)
            await asyncio.sleep(backoff.next_pause())
        return outcome

    def _warn_if_thin(self) -> None:
        outcome = self._outcome
        if outcome.is_thin and self._minds_thin_draw:
            self._warn(
                f"only {outcome.answered} of {outcome.asked} draws found a miner that is ready to work, so "
                "dishonest miners need a smaller share of the network to get all replicas of a call: "
                "`sample` checks results on this machine, and `noria price` tests the connections"
            )
