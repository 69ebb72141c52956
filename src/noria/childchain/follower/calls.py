"""Turns a follower's actions into transactions on the main chain."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from noria.bindings.access import InsufficientFunds
from noria.bindings.sending import TransactionSender
from noria.bindings.transactions import GAS_CAP, with_margin
from noria.childchain.follower.duties import Action, Duty
from noria.childchain.hub import calls
from noria.childchain.hub.calls import escape_call
from noria.childchain.hub.prices import challenge_deposit
from noria.childchain.hub.views import read_owed
from noria.childchain.messages import Batch
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.checks import read_gateway
from noria.execution.system_contracts import CHAIN_HUB
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount
from noria.primitives.types import ZERO_ADDRESS, Wei

SEND_SECONDS: Final = 1_800.0
"""Time limit for a call's block. It is long, because an abandoned call is due again and would be paid for
twice."""
CALL_GAS: Final = 300_000
"""Enough for ``finalize`` and for ``challenge``."""
COLLECT_GAS: Final = 40_000
BASE_FEE_MARGIN: Final = 2
"""A challenge's deposit allows for this factor on the base fee. The hub returns the change."""
LOCKED_PER_BALANCE: Final = 5_000
"""The wei on a child that one wei of a watcher's balance can guard. A challenge's deposit grows with the base
fee. To hold it above a watcher's balance for a week, a thief burns about 13,000 times that balance."""


class HubCaller:
    """The sender of a follower's calls to the hub for one child. It waits for each call's block.

    It refuses less urgent calls that would use the money for a challenge or for the operator's own proof. All
    methods raise `ChainAccessError`.
    """

    def __init__(self, replica: Replica, sender: TransactionSender) -> None:
        self.account = sender.address
        self._replica = replica
        self._sender = sender
        self._proving = asyncio.Lock()
        self._proof_gas = 0
        """The gas limits of the proofs in flight."""

    async def perform(self, action: Action) -> None:
        """Make one call, unless the hub would refuse it."""
        replica = self._replica
        index = action.index
        match action.duty, action.batch:
            case Duty.CHALLENGE | Duty.CHALLENGE_MISSING, Batch() as batch:
                deposit = self._deposit()
                if replica.fault is None or replica.fault.batch != batch:
                    await self._check_reserve(CALL_GAS, deposit)
                else:
                    # The margin must not prevent the challenge of a false block.
                    gas_wei = CALL_GAS * await self._price()
                    spare = await self._sender.balance_for(deposit + gas_wei) - gas_wei
                    deposit = Wei(max(challenge_deposit(replica.history.head.base_fee), min(deposit, spare)))
                await self._send(calls.challenge_call(batch, index), value=deposit)
            case Duty.PROVE, Batch() as batch:
                await self._prove(batch, index)
            case Duty.SLASH, Batch() as batch:
                await self._send(calls.slash_call(batch, index, replica.history.batch(batch.n - 1)))
            case Duty.REFUND, Batch() as batch:
                await self._send(calls.refund_call(batch, index))
            case Duty.HALT, _:
                await self._send(calls.halt_call(replica.child))
            case Duty.ESCAPE, _:
                await self._send(await next_escape_call(replica))
            case Duty.COLLECT, _:
                await self._send(calls.collect_call())

    async def finalize(self, batches: Sequence[Batch]) -> None:
        """Finalise consecutive batches at once: a busy child commits several in each main-chain block."""
        await self._check_proof_reserve(CALL_GAS * len(batches))
        data = [calls.finalize_call(batch) for batch in batches]
        await self._replica.access.call(CHAIN_HUB, data[0])
        sends = (self._send(each, gas=CALL_GAS) for each in data)
        for outcome in await asyncio.gather(*sends, return_exceptions=True):
            if outcome is not None:
                raise outcome

    async def is_worth_collecting(self) -> bool:
        """Return whether the hub owes the account more than it costs to collect."""
        access = self._replica.access
        base_fee = self._replica.history.head.base_fee
        owed = await read_owed(access, self.account)
        return owed > 0 and owed > COLLECT_GAS * (base_fee + await access.tip())

    async def shortage(self, locked: int) -> str | None:
        """Return a warning if a thief of `locked` wei can afford to price this watcher out of a challenge."""
        # The challenge of a missing batch never spends the money for that of a false block.
        count = 2 if self._replica.is_kept else 1
        challenges_wei = count * (self._deposit() + CALL_GAS * await self._price())
        needed = Wei(max(challenges_wei, locked // LOCKED_PER_BALANCE))
        if await self._replica.access.balance(self.account) >= needed:
            return None
        return (
            f"this node may be unable to pay for a challenge: keep at least {format_amount(needed)} in "
            f"{checksum_address(self.account)} on the main chain"
        )

    async def cause_block(self) -> None:
        """Send an empty transfer, for a development chain that mines only when it gets a transaction."""
        await self._sender.send_call(self.account, b"", timeout_seconds=SEND_SECONDS)

    async def _prove(self, batch: Batch, index: int) -> None:
        # This lock and the sender's are fair, so the nonces follow the order of the deadlines.
        async with self._proving:
            data = await self._replica.prove_call(batch, index)
            gas = with_margin(await self._replica.access.estimate_gas(self.account, CHAIN_HUB, data, 0), data)
            if batch.operator != self.account:
                await self._check_reserve(gas)
        self._proof_gas += gas
        try:
            await self._send(data, gas=gas)
        finally:
            self._proof_gas -= gas

    def _deposit(self) -> Wei:
        return challenge_deposit(BASE_FEE_MARGIN * self._replica.history.head.base_fee)

    async def _check_reserve(self, gas: int, value: int = 0) -> None:
        """Refuse to spend the money for one challenge. A thief could provoke such calls before it steals."""
        gas = gas + self._proof_gas
        price = await self._price()
        reserve = self._deposit() + CALL_GAS * price
        needed = reserve + value + gas * price
        # A balance below the smallest deposit cannot pay for any challenge, so there is nothing to keep.
        if challenge_deposit(0) <= await self._sender.balance_for(needed) < needed:
            raise InsufficientFunds(
                f"{checksum_address(self.account)} keeps its last money to challenge a "
                "false block: send money to the account"
            )

    async def _check_proof_reserve(self, gas: int) -> None:
        """Refuse to spend the money for one proof while a challenge can cost this account its bond."""
        last = self._replica.history.last_batch
        if last is None or last.operator != self.account or not self._replica.can_be_removed(last):
            return
        needed = (GAS_CAP + gas) * await self._price()
        if await self._sender.balance_for(needed) < needed:
            raise InsufficientFunds(
                f"{checksum_address(self.account)} keeps its last money to prove a challenged block: "
                "send money to the account"
            )

    async def _price(self) -> int:
        return BASE_FEE_MARGIN * self._replica.history.head.base_fee + await self._replica.access.tip()

    async def _send(self, data: bytes, *, value: int = 0, gas: int | None = None) -> None:
        await self._sender.send_call(CHAIN_HUB, data, value, gas=gas, timeout_seconds=SEND_SECONDS)


# Builds the block with which the main chain itself processes the inbox of a child without an operator.


ANCHOR_AGE_MAX: Final = 4_096
"""In blocks: half of the history in which the hub looks the anchor up (EIP-2935)."""


async def next_escape_call(replica: Replica) -> bytes:
    """Return the calldata that adds the first waiting entries to the replica's safe block."""
    engine = replica.engine
    history = replica.history
    parent = replica.safe
    head = history.head
    last = history.last_batch
    entries = history.next_entries(read_gateway(engine, parent.hash).inbox)
    # A final anchor survives reorganisations. The head's own hash is not in the hub's reach yet.
    number = max(
        min(history.final_number, head.number - 1), head.number - ANCHOR_AGE_MAX, last.anchor if last else 0
    )
    anchor = await replica.anchor(number)

    def prove() -> bytes:
        time = max(head.timestamp, parent.timestamp)
        block = engine.build_child(
            parent.hash, anchor, entries, [], timestamp=time, fee_recipient=ZERO_ADDRESS
        )
        if engine.header(block.header.hash) is None:
            engine.commit(block.executed, make_head=False)
        return engine.child_proof(block.header.hash)

    return escape_call(replica.child, number, await replica.in_thread(prove))
