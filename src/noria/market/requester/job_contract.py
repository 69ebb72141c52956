"""The requester's transactions and queries to the `JobMarket` contract (protocol 5.2)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass
from typing import Final, Protocol

from noria.bindings.access import (
    CallReverted,
    Head,
    HistoryAccess,
    InsufficientFunds,
    MinerContact,
    TransactionRefused,
    TransactionResult,
)
from noria.bindings.market.calls import (
    assign_call,
    close_call,
    extend_call,
    open_call,
    open_directed_call,
    raise_cap_call,
    refund_call,
    top_up_call,
)
from noria.bindings.market.events import Opened, decode_event
from noria.bindings.market.job_search import RuledOut, search_job
from noria.bindings.market.values import ChainAssignment, Job
from noria.bindings.market.views import (
    has_keyed_endings,
    has_wages,
    read_assign_within,
    read_assignments,
    read_is_hired,
    read_job,
)
from noria.bindings.sending import TransactionOverdue, TransactionReverted, confirmation_wait_seconds
from noria.bindings.transactions import queued_cost
from noria.bindings.typed_data import details_hash
from noria.execution.system_contracts import JOB_MARKET
from noria.market.requester.errors import (
    OPENING_MAY_COME,
    JobNotOpened,
    NotFunded,
    OpeningOverdue,
    OpeningReverted,
)
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.types import Address, Wei
from noria.work.units.ids import ProgramId

PRICE_FACTOR: Final = 8
"""Default maximum price, as a multiple of the floor price."""
ASSIGN_GAS: Final = 4_000_000
"""Enough for any draw. Unused gas costs nothing."""
EPOCH_END: Final = 64
"""Before the fork ``wages``, jobs with drawn miners are not opened in the last 64th of an epoch."""
LOCKED: Final = "Each open job locks its whole budget"


@dataclass(frozen=True, slots=True)
class DrawTicket:
    """A ticket of the client's draw: a drawn miner that has answered, with its terms at that time.

    `price` is its ask price in wei per fuel. `capacity` is 0 if the job does not draw its seats by lot.
    """

    miner: Address
    price: int
    capacity: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class JobPlan:
    """The arguments with which a job is opened.

    Attributes
    ----------
    program, details
        The program id and the free-form details that make up the job's terms.
    budget, share
        The whole budget and each assignment's initial cap, in wei.
    max_price
        Highest price in wei per fuel, including the royalty.
    miners, replicas, public
        See `noria.bindings.market.calls.open_call`.
    named
        The miners that the user has named, or a search has chosen; empty for a draw.
    deadline
        Unix time in seconds; 0 for no deadline.
    developer
        The account that gets the program's royalty; None for no royalty. Before the fork ``wages``, every job
        pays the royalty.
    drawn
        The tickets of the client's draw, in the order of their draws; empty if the miners are named, or the
        contract draws them. `miners` stays the number that the user has asked for.
    spares
        Further miners from the client's draw, which hold no ticket.
    """

    program: ProgramId
    details: bytes
    budget: Wei
    share: Wei
    max_price: int
    miners: int
    replicas: int
    public: bool
    named: tuple[Address, ...] = ()
    deadline: int = 0
    developer: Address | None = None
    drawn: tuple[DrawTicket, ...] = ()
    spares: tuple[DrawTicket, ...] = ()

    @property
    def hired(self) -> tuple[Address, ...]:
        """The miners that the opening names, in the order of their assignments; empty if it names none."""
        return self.named or tuple(dict.fromkeys(each.miner for each in (*self.drawn, *self.spares)))

    def require_named_miners(self) -> None:
        """Raise `ValueError` unless the job names its miners and is private."""
        if self.public or not self.named:
            raise ValueError("this kind of job must name its miners and must not be public")


@dataclass(frozen=True, slots=True)
class OpenedJob:
    """A job's number and the block that opened it."""

    number: int
    block: int


class Sender(Protocol):
    """Signs and sends the transactions of one account in order."""

    @property
    def address(self) -> Address:
        """The sending account."""
        ...

    async def send_call(
        self, to: Address, data: bytes, value: int = 0, *, gas: int | None = None
    ) -> TransactionResult:
        """Send a transaction and wait until a block includes it."""
        ...


class JobContract:
    """The `JobMarket` contract, bound to one requester's account.

    Parameters
    ----------
    access
        Reads the chain.
    sender
        Sends transactions from the requester's account.
    until_draw_is_safe
        Awaited before opening a job whose miners the contract draws; see `slots_to_wait`.
    fund
        Tries to fill the account for a payment of this amount.
    new_sender
        Makes the sender that takes over after `forget_transactions`.
    turn
        Returns the context in which to lock money, given a test for giving up the wait. See `wallet_turn`.
    """

    def __init__(
        self,
        access: HistoryAccess,
        sender: Sender,
        until_draw_is_safe: Callable[[], Awaitable[None]] | None = None,
        fund: Callable[[Wei], Awaitable[None]] | None = None,
        new_sender: Callable[[], Sender] | None = None,
        turn: Callable[[Callable[[], bool]], AbstractAsyncContextManager[object]] = nullcontext,
    ) -> None:
        self.access = access
        self.turn = turn
        self._sender = sender
        self._until_draw_is_safe = until_draw_is_safe
        self._fund = fund
        self._new_sender = new_sender
        self._ruled_out: dict[Address, RuledOut] = {}

    @property
    def requester(self) -> Address:
        """The paying account."""
        return self._sender.address

    @property
    def confirmation_wait_seconds(self) -> int:
        """The time that a light client adds to each wait for the chain; 0 for any other client."""
        return confirmation_wait_seconds(self.access)

    async def has_wages(self) -> bool:
        """Return whether the fork ``wages`` has begun."""
        return await has_wages(self.access)

    async def assign_within(self) -> int:
        """Return for how many blocks after its opening a job can be assigned."""
        return await read_assign_within(self.access)

    async def balance(self) -> Wei:
        """Return the requester's balance."""
        return await self.access.balance(self.requester)

    async def nonce(self) -> int:
        """Return the nonce of the requester's next transaction."""
        return await self.access.nonce(self.requester)

    def forget_transactions(self) -> None:
        """Stop repeating the earlier transactions. Those of a lost branch name a job by its old number."""
        if self._new_sender is not None:
            self._sender = self._new_sender()

    async def open(self, plan: JobPlan, session_key: Address) -> OpenedJob:
        """Open a job and wait until a block includes it.

        Raises
        ------
        NotFunded
            If the account cannot pay the budget and the fees.
        JobNotOpened
            If the node refuses the transaction.
        OpeningReverted
            If the contract refuses it.
        OpeningOverdue
            If the transaction is not included in time. A later block may still include it.
        """
        balance = await self._funded_balance(plan)
        if not plan.hired and self._until_draw_is_safe is not None:
            await self._until_draw_is_safe()
            balance = await self._funded_balance(plan)
        developer = plan.developer if plan.developer is not None and await self.has_wages() else None
        if hired := plan.hired:
            data = open_directed_call(
                program_id=plan.program,
                details_hash=details_hash(plan.details),
                session_key=session_key,
                max_price=plan.max_price,
                # The contract wants a miner for each replica, but a draw may have found fewer.
                replicas=min(plan.replicas, len(hired)) if plan.drawn else plan.replicas,
                public=plan.public,
                share=plan.share,
                named=hired,
                deadline=plan.deadline,
                developer=developer,
            )
        else:
            data = open_call(
                program_id=plan.program,
                details_hash=details_hash(plan.details),
                session_key=session_key,
                max_price=plan.max_price,
                miners=plan.miners,
                replicas=plan.replicas,
                public=plan.public,
                share=plan.share,
                deadline=plan.deadline,
                developer=developer,
            )
        try:
            result = await self._sender.send_call(JOB_MARKET, data, plan.budget)
        except InsufficientFunds as error:
            raise NotFunded(f"{error}, or use a smaller budget. {LOCKED}") from None
        except (CallReverted, TransactionReverted) as error:
            was_included = isinstance(error, TransactionReverted)
            raise OpeningReverted(f"the job was not opened: {error}", was_included) from error
        except TransactionRefused as error:
            if queued := queued_cost(error):
                raise self._not_funded(plan, balance, queued) from None
            raise JobNotOpened(f"the job was not opened: {error}") from error
        except TransactionOverdue as error:
            raise OpeningOverdue(f"{OPENING_MAY_COME} ({error})") from error
        return self._opened(result)

    async def fund(self, amount: int) -> Wei:
        """Try to fill an account that has no more than `amount` wei, and return its balance."""
        balance = await self.balance()
        if balance > amount or self._fund is None:
            return balance
        await self._fund(Wei(amount))
        return await self.balance()

    async def _funded_balance(self, plan: JobPlan) -> Wei:
        balance = await self.fund(plan.budget)
        if balance < plan.budget:
            raise self._not_funded(plan, balance)
        return balance

    def _not_funded(self, plan: JobPlan, balance: int, queued: int = 0) -> NotFunded:
        waiting = f", of which its waiting transactions need {exact_amount(queued)}" if queued else ""
        return NotFunded(
            f"{checksum_address(self.requester)} has {exact_amount(balance)}{waiting}, the budget is "
            f"{exact_amount(plan.budget)}: send it money (`noria wallet faucet` on a local network), or "
            f"use a smaller budget. {LOCKED}"
        )

    def _opened(self, result: TransactionResult) -> OpenedJob:
        for log in result.logs:
            event = decode_event(log)
            if isinstance(event, Opened) and event.requester == self.requester:
                return OpenedJob(event.job, result.block_number)
        raise JobNotOpened("the job was not opened: its transaction emitted no Opened event")

    async def find(self, opened: OpenedJob, session_key: Address) -> Job | None:
        """Return the account's job with this key, under whatever number a reorganisation has given it."""
        ruled_out = self._ruled_out.setdefault(session_key, RuledOut())
        return await search_job(
            self.access,
            self.requester,
            session_key,
            number=opened.number or None,
            block=opened.block,
            ruled_out=ruled_out,
        )

    async def job(self, number: int) -> Job | None:
        """Return the job that has this number now, whoever owns it; None if there is none."""
        return await read_job(self.access, number)

    async def assignments(self, number: int) -> Sequence[ChainAssignment]:
        """Return a job's assignments."""
        return await read_assignments(self.access, number)

    async def is_hired(self, assignment: ChainAssignment, session_key: Address) -> bool:
        """Return whether an assignment belongs to the account's job with this key."""
        return await read_is_hired(self.access, assignment, self.requester, session_key)

    async def assign(self, number: int, *, is_certain: bool = False) -> None:
        """Draw the job's miners.

        `is_certain` skips gas estimation. Use it if the call will succeed in the next block but would still
        fail in the head's state.
        """
        gas = ASSIGN_GAS if is_certain else None
        await self._sender.send_call(JOB_MARKET, assign_call(number), gas=gas)

    async def extend(self, number: int, share: int) -> None:
        """Draw one more miner, with a cap of `share` wei.

        Each block has another seed, so an estimate says nothing about the gas of the draw. The trial call
        only saves the fee if no miner is left.
        """
        data = extend_call(number, share)
        await self.access.call(JOB_MARKET, data, sender=self.requester)
        await self._sender.send_call(JOB_MARKET, data, gas=ASSIGN_GAS)

    async def raise_cap(self, number: int, index: int, amount: int) -> None:
        """Move `amount` wei from the free budget to an assignment's cap."""
        await self._sender.send_call(JOB_MARKET, raise_cap_call(number, index, amount))

    async def top_up(self, number: int, amount: int) -> None:
        """Add `amount` wei to the free budget."""
        await self._sender.send_call(JOB_MARKET, top_up_call(number), amount)

    async def close(self, number: int, session_key: Address | None = None) -> None:
        """Close a job. With the fork ``defences``, its `session_key` keeps the call from ending another."""
        await self._sender.send_call(
            JOB_MARKET, close_call(number, await self._key_if_supported(session_key))
        )

    async def refund(self, number: int, session_key: Address | None = None) -> None:
        """Refund the unspent budget. `session_key` is as in `close`."""
        await self._sender.send_call(
            JOB_MARKET, refund_call(number, await self._key_if_supported(session_key))
        )

    async def _key_if_supported(self, session_key: Address | None) -> Address | None:
        return session_key if session_key and await has_keyed_endings(self.access) else None

    async def head(self) -> Head:
        """Return the head."""
        return await self.access.head()

    async def wait_head(self, after: int, timeout_seconds: float) -> Head:
        """Wait for a block above number `after`, or for the timeout, and return the head."""
        return await self.access.wait_head(after, timeout_seconds)

    async def contact(self, miner: Address) -> MinerContact | None:
        """Return a miner's peer id and addresses; None if it is not registered."""
        return await self.access.contact(miner)


def slots_to_wait(slot: int, epoch_slots: int) -> int:
    """Return how many slots to delay a job so that its opening and its draw fall in the same epoch.

    A draw after an epoch boundary uses the randomness of the new epoch's first block. Before the fork
    ``wages``, a miner that produces both that block and the one before could choose the job's miners.
    """
    left = epoch_slots - slot % epoch_slots
    return left if left <= epoch_slots // EPOCH_END else 0
