"""Adds a miner's final blocks, with their rewards and tips, and its pay as a host to its earnings by day."""

from __future__ import annotations

import asyncio
from typing import Final

import msgspec
import structlog

from noria._core import Engine, Header, HistoryRemoved, NoriaError
from noria.bindings.access import ChainAccessError
from noria.bindings.access_json import LogJson, decode_log
from noria.bindings.market.values import split_price
from noria.chain.blocks.store import BlockStoreError
from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.blocks import decode_block
from noria.execution.contract import Hosting, RewardPool, Settlement
from noria.execution.system_contracts import HOSTING, REWARD_POOL, SYSTEM_CALLER
from noria.market.miner.payment import days
from noria.market.miner.storage.journal import MinerJournal, MinerJournalError
from noria.market.miner.storage.journal_records import Statement
from noria.node.explorer.reader import view_word
from noria.primitives.hexes import format_data
from noria.primitives.types import Address

PAUSE_SECONDS: Final = 10.0
STEP_BLOCKS: Final = 128
_LOGS_MAX: Final = 1_000_000
"""More than the gas of one block pays for."""
_TRANSFER_CODE: Final = "0x5f5f5f5f5f35415ff15f5260205ff3"
"""``return call(gas=0, to=coinbase, value=calldata[:32])``, which is the transfer in ``pay_proposer``."""
_TRANSFER_GAS: Final = 100_000

_log = structlog.get_logger(__name__)


async def follow_blocks(chain: ConsensusChain, journal: MinerJournal, miner: Address) -> None:
    """Count the miner's blocks until cancelled."""
    while True:
        try:
            await count_blocks(chain, journal, miner)
        except (MinerJournalError, BlockStoreError, ChainAccessError, NoriaError) as error:
            _log.warning("blocks_not_counted", reason=str(error))
        await asyncio.sleep(PAUSE_SECONDS)


async def count_blocks(chain: ConsensusChain, journal: MinerJournal, miner: Address) -> None:
    """Count the blocks that have become final since the journal's last count, each exactly once."""
    if await journal.counted_height() is None:
        await journal.write(days.set_counted_height(chain.payload_at("finalized").number))
    while statements := await chain.execution.read(_step, chain, miner, await journal.counted_height()):
        await journal.write(*statements)


def _step(chain: ConsensusChain, miner: Address, counted: int) -> list[Statement]:
    engine = chain.execution.engine
    statements = []
    blocks = chain.store.final_range(counted + 1, STEP_BLOCKS)
    for stored in blocks:
        header = engine.header(stored.payload)
        body = chain.store.body(stored.root)
        if header and body and (block := decode_block(body.block)).header.proposer == miner:
            is_full = block.certificate is not None or not chain.rules.has_wages(stored.slot)
            income = block_income(engine, header, chain.rules.parameters.pool_rate, is_full=is_full)
            statements.append(days.add_block(header.timestamp, income))
        if header and (collected := _collected(engine, header, miner)):
            statements.append(days.add_hosting(header.timestamp, collected))
    return [*statements, days.set_counted_height(blocks[-1].height)] if blocks else []


def block_income(engine: Engine, header: Header, pool_rate: int, *, is_full: bool = True) -> int:
    """Return the wei that a block pays to its fee recipient.

    Under the fork ``wages``, only a block that shows a receipt earns the full reward.
    """
    reward = _reward(engine, header, pool_rate)
    # ``RewardPool`` pays four fifths of the reward for a block that shows no receipt.
    offered = reward if is_full else reward * 4 // 5
    return (offered if offered and _accepts(engine, header, offered) else 0) + _tips(engine, header)


def _accepts(engine: Engine, header: Header, reward: int) -> bool:
    """Return whether a block's fee recipient took its reward. The pool keeps a refused one without a trace.

    The block's transactions also change both balances, so this repeats the transfer on the parent's state.
    """
    if header.fee_recipient == SYSTEM_CALLER:
        return False  # A system call discards the changes to its caller's account.
    pool = format_data(REWARD_POOL)
    recipient = format_data(header.fee_recipient)
    request = {"from": format_data(SYSTEM_CALLER), "to": pool, "data": format_data(reward.to_bytes(32))}
    block = {"number": hex(header.number), "time": hex(header.timestamp), "feeRecipient": recipient}
    try:
        result = engine.call(
            header.parent_hash,
            msgspec.json.encode(request),
            gas_cap=_TRANSFER_GAS,
            state_overrides=msgspec.json.encode({pool: {"code": _TRANSFER_CODE}}),
            block_overrides=msgspec.json.encode(block),
        )
    except HistoryRemoved:
        return False
    is_paid = any(result.output)
    if not is_paid:
        reason = "a reward comes with only 2,300 gas: set fee_recipient to a plain account"
        _log.warning("reward_refused", block=header.number, recipient=recipient, reason=reason)
    return is_paid


def _collected(engine: Engine, header: Header, host: Address) -> int:
    """Return the wei that ``Hosting`` paid a host in a block, or 0 if the block is pruned already."""
    try:
        found = engine.logs_json([header.hash], [HOSTING], [None, None, [host.rjust(32, b"\0")]], _LOGS_MAX)
    except HistoryRemoved:
        return 0
    events = (Hosting.decode_log(decode_log(log)) for log in msgspec.json.decode(found, type=list[LogJson]))
    prices = [event["rent"] + event["use"] for event in events if event and "rent" in event]
    if not prices:
        return 0
    # The fee's rate is immutable, and each payment rounds its own fee.
    rate = view_word(engine, engine.head.hash, Settlement, "rules", b"", 1)
    return sum(split_price(1, price, 0, rate).miner for price in prices)


def _reward(engine: Engine, header: Header, pool_rate: int) -> int:
    """Repeat the sum of ``RewardPool``, which logs no event. Return 0 if the state is pruned already."""
    try:
        # The pool pays after the epoch's subsidy has left the vault, and before any transaction.
        vault = view_word(engine, header.hash, RewardPool, "vault", b"", 0)
        return (engine.account(header.parent_hash, REWARD_POOL).balance - vault) // pool_rate
    except HistoryRemoved:
        return 0


def _tips(engine: Engine, header: Header) -> int:
    return sum(
        int(receipt["gasUsed"], 16) * (int(receipt["effectiveGasPrice"], 16) - header.base_fee_per_gas)
        for receipt in msgspec.json.decode(engine.block_receipts_json(header.hash) or b"[]")
    )
