"""Turn the client's draw into the plan with which a job opens, or into the error of a job without miners."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from noria.bindings.access import ChainAccess, ChainAccessError, MinerContact
from noria.bindings.lost_branches import is_in_group
from noria.bindings.market.values import DrawnMiner
from noria.bindings.market.views import read_drawn_miner, read_miner_count, read_miner_terms
from noria.bindings.miner_list import PAGE, read_miner_addresses
from noria.market.messages import Ask, MalformedWorkMessage, Quote, activity_digest
from noria.market.requester.assignment.connection import Connection, MinerRefused, NotReachable, WorkTransport
from noria.market.requester.errors import MinersUnreachable, NoMiners, first_of, plain_text
from noria.market.requester.inside import current_grant
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.lifecycle.named_miners import hiring_terms
from noria.market.requester.lifecycle.tickets import (
    ASK_SECONDS,
    ASKED_AT_ONCE,
    DrawOutcome,
    draw_members,
    draw_tickets,
    without_withdrawn,
)
from noria.market.requester.machine_names import machine_name
from noria.market.requester.scheduling.timeouts import PATIENCE_SECONDS
from noria.network.errors import TransportError
from noria.network.peers import PeerId
from noria.primitives.amounts import format_amount
from noria.primitives.backoff import Backoff
from noria.primitives.keys import PrivateKey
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
        self._is_patient = config.patience > PATIENCE_SECONDS or current_grant() is not None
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
        if self._rules.members:
            outcome = draw_members(self._rules)
            # A further draw means that all these miners have withdrawn.
            self._rules = replace(self._rules, members=())
            return outcome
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


@dataclass(frozen=True, slots=True)
class AwakeMachine:
    """A miner that offers workers. `price` is from the registry, and the rest is only the miner's word.

    If its quote `is_vague`, it has at least `workers`, and may be busy. Outsiders can cause such quotes.
    """

    price: int
    workers: int
    is_busy: bool
    is_vague: bool = False


def signed_ask(key: PrivateKey | None, access: ChainAccess, transport: WorkTransport) -> Ask:
    """Return a request for quotes. It is signed only in a group, so no other miner learns the account."""
    if key is None or not is_in_group(access):
        return Ask()
    return Ask(key.sign(activity_digest(access.genesis_root, transport.peer_id)))


class LiveMarket:
    """The `MinerMarket` that reads a real chain and asks real miners. `protocol` names the work protocol."""

    def __init__(self, access: ChainAccess, transport: WorkTransport, protocol: str) -> None:
        self._access = access
        self._transport = transport
        self._protocol = protocol
        self._peers: dict[Address, PeerId] = {}
        self._earlier_peers = {each.peer for each in transport.peers()}

    async def count(self) -> int:
        """Return the number of registered miners."""
        return await read_miner_count(self._access)

    async def draw(self, seed: bytes) -> DrawnMiner:
        """Return the miner that a seed selects."""
        return await read_drawn_miner(self._access, seed)

    async def price(self, miner: Address) -> int | None:
        """Return a miner's ask price; None if it has no capacity, or cannot be hired.

        A miner can withdraw its bond before the opening and restore it in the same block. That leaves it
        without capacity, which it can restore only once an epoch.
        """
        terms = await hiring_terms(self._access, miner, None, ())
        return None if isinstance(terms, str) or not terms.capacity else terms.price

    async def capacity(self, miner: Address) -> int:
        """Return a miner's present capacity."""
        terms = await read_miner_terms(self._access, miner)
        return 0 if terms is None else terms.capacity

    async def contact(self, miner: Address) -> MinerContact:
        """Return a miner's addresses, or raise `NotReachable`."""
        try:
            contact = await self._access.contact(miner)
        except ChainAccessError as error:
            # The node asks its peers. If their silence ended the draw, a cartel could force another.
            raise NotReachable(f"the node could not look up a miner: {error}") from error
        if contact is None:
            raise NotReachable("a miner is no longer registered")
        return contact

    async def ask(self, miner: Address, contact: MinerContact) -> int:
        """Return the number of workers that a miner offers, or raise `NotReachable`."""
        return (await self._quote(miner, contact, Ask())).workers

    async def survey(
        self, key: PrivateKey, max_price: int, banned: Container[Address]
    ) -> dict[Address, AwakeMachine]:
        """Ask all miners of a group, and return those that a job can hire, and that offer workers."""
        request = signed_ask(key, self._access, self._transport)
        awake = {}
        dials = asyncio.Semaphore(ASKED_AT_ONCE)

        async def ask(miner: Address) -> None:
            terms = await hiring_terms(self._access, miner, max_price, banned)
            if isinstance(terms, str) or not terms.capacity:
                return
            with suppress(NotReachable, TimeoutError):
                contact = await self.contact(miner)
                async with dials, asyncio.timeout(ASK_SECONDS):
                    quote = await self._quote(miner, contact, request)
                if quote.workers:
                    is_busy = quote.is_vague or quote.running > 0
                    awake[miner] = AwakeMachine(terms.price, quote.workers, is_busy, quote.is_vague)

        await asyncio.gather(*map(ask, await read_miner_addresses(self._access, PAGE)))
        return awake

    async def _quote(self, miner: Address, contact: MinerContact, request: Ask) -> Quote:
        self._peers[miner] = PeerId(contact.peer)
        connection = Connection(self._transport, self._protocol)
        await connection.connect_for_work(miner, contact)
        try:
            quote = await connection.ask(request, Quote, timeout_seconds=ASK_SECONDS)
        except (MinerRefused, MalformedWorkMessage) as error:
            reason = plain_text(str(error))
            raise NotReachable(f"miner {machine_name(miner)} gave no quote ({reason})") from error
        if quote.miner != miner:
            raise NotReachable(f"another miner answers instead of {machine_name(miner)}")
        return quote

    def disconnect_others(self, hired: Iterable[Address]) -> None:
        """Close the connections that `ask` has opened, except those to the `hired` miners."""
        # A miner can register another one's peer id, so this compares peers, not miners.
        kept = self._earlier_peers | {self._peers.get(miner) for miner in hired}
        for info in self._transport.peers():
            if info.peer not in kept and info.peer in self._peers.values():
                with suppress(TransportError):
                    self._transport.disconnect(info.peer)
