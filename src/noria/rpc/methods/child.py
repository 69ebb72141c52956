"""The methods of a child chain's node: its own, and the ``eth_*`` methods that differ on a child."""

from __future__ import annotations

from collections.abc import Awaitable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, TypeVar

from msgspec import Raw

from noria._core import Transaction
from noria.bindings.access import ChainAccessError
from noria.childchain.keepers.keeper import Keeper
from noria.childchain.keepers.proposals import KeeperRefusal
from noria.childchain.keepers.rotation import sign_rotation
from noria.childchain.node import view
from noria.childchain.node.service import ChildNode
from noria.childchain.operator.signed_blocks import SignedBlock
from noria.childchain.replica.kept_pages import answer_page
from noria.childchain.rules import BASE_FEE_WEI
from noria.network.errors import Refusal
from noria.portal.records import PortalRecord, stored_record
from noria.primitives.hexes import format_data
from noria.primitives.types import Address, Hash32
from noria.rpc.context import Context
from noria.rpc.errors import EXECUTION_REVERTED, SERVER_ERROR, RpcError, server_error
from noria.rpc.methods import eth, eth_state, registry_for
from noria.rpc.params import (
    DATA,
    HASH,
    LATEST,
    QUANTITY,
    AddressArg,
    BlockArg,
    BlockNumberArg,
    CallArg,
    CountArg,
    DataArg,
    HashArg,
    OptionalCountArg,
    OverridesArg,
    PercentilesArg,
    TextArg,
    an_object,
    array_of,
    nullable,
)
from noria.rpc.registry import Registry

registry: Final = Registry()
_T = TypeVar("_T")


def child_registry() -> Registry:
    """Return all methods of a child's node. The backend's `child` must be set."""
    return Registry(registry_for(development=False).methods | registry.methods)


def _child(context: Context) -> ChildNode:
    child = context.node.child
    assert child is not None, "these methods are registered only on a child's node"
    return child


def _check_whole_outbox(child: ChildNode) -> None:
    """Refuse to call a message absent if the node runs on a customer's folder, which may have skipped it."""
    if skipped := child.replica.skipped_messages:
        raise server_error(f"this node lacks {len(skipped):,} old messages: use another node of the child")


async def _from_operator(request: Awaitable[_T]) -> _T:
    try:
        return await request
    except ChainAccessError as error:
        raise server_error(f"the operator is unavailable: {error}") from error


# ---------------------------------------------------------------- the child


@registry.method("noria_child", an_object("Child"))
def child_status(context: Context) -> dict[str, Any]:
    """Return the child's operator, price, blocks, batches and inbox."""
    return view.status(_child(context))


@registry.method("noria_messageProof", nullable(an_object("Message proof")))
def message_proof(context: Context, index: CountArg) -> dict[str, Any] | None:
    """Return a message of the outbox and, once it is committed, the arguments of the hub's ``claim``."""
    child = _child(context)
    if index in child.replica.skipped_messages and child.replica.message(index) is None:
        _check_whole_outbox(child)
    return view.message_proof(child, index)


@registry.method("noria_unclaimedMessages", an_object("Unclaimed messages"))
def unclaimed_messages(context: Context, account: AddressArg) -> dict[str, Any]:
    """Return the indices of the first committed messages from or to an account that nobody has claimed."""
    child = _child(context)
    _check_whole_outbox(child)
    return view.unclaimed_messages(child, Address(account))


@registry.method("noria_portalRecord", nullable(an_object("Portal record")))
def portal_record(context: Context, id: HashArg) -> PortalRecord | None:
    """Return what a node without old logs keeps of a request or a letter."""
    return stored_record(_child(context).replica, Hash32(id))


@registry.method("noria_signedBlocks", array_of(an_object("Signed block")))
def signed_blocks(context: Context, after: HashArg) -> list[SignedBlock]:
    """Return the operator's next uncommitted blocks, with its signatures."""
    return view.signed_blocks(_child(context), after)


@registry.method("noria_snapshot", DATA)
async def snapshot(context: Context, part: TextArg, request: DataArg) -> str:
    """Return a part of the child's state after a final batch, for a node that skips the history."""
    try:
        answer = await _child(context).snapshots.answer(context.client, part, request)
    except Refusal as error:
        raise server_error(str(error)) from error
    return "0x" + answer.hex()


@registry.method("noria_signBatch", DATA)
async def sign_batch(context: Context, proposal: DataArg, signature: DataArg) -> str:
    """As a keeper, store and check the operator's next batch, and return a signature for it."""
    with _as_keeper(context) as keeper:
        return format_data(await keeper.sign(proposal, signature))


@registry.method("noria_signRotation", DATA)
async def rotation_signature(context: Context, seen: CountArg, signature: DataArg) -> str:
    """As a keeper, sign the next list of keepers, if the node's owner has approved it."""
    node = _child(context)
    with _as_keeper(context) as keeper:
        return format_data(await sign_rotation(keeper, node.replica, node.step, seen, signature))


@contextmanager
def _as_keeper(context: Context) -> Iterator[Keeper]:
    keeper = _child(context).keeper
    if keeper is None:
        raise server_error("this node is no keeper: start it with `noria child follow --keep`")
    try:
        yield keeper
    except KeeperRefusal as refusal:
        raise server_error(f"the keeper refuses: {refusal}") from refusal


@registry.method("noria_keptBlocks", nullable(DATA))
def kept_blocks(
    context: Context, batch: CountArg, blocks_root: HashArg, first: OptionalCountArg = None
) -> str | None:
    """Return the blocks of a kept batch in their posted form, or the page that begins at a position."""
    blocks = _child(context).replica.kept.held(batch, blocks_root)
    if blocks is not None and first is not None:
        blocks = answer_page(blocks, first)
    return None if blocks is None else format_data(blocks)


@registry.method("noria_refreshAnchor", nullable({"type": "integer", "minimum": 0}))
async def refresh_anchor(context: Context) -> int | None:
    """Move an idle child to the newest anchor, and return the number of the head's anchor."""
    child = _child(context)
    if child.operator is None:
        raise server_error("this node only follows the child: ask at the operator's URL")
    await child.operator.sequencer.refresh()
    return view.anchor(child)


@registry.method("debug_executionWitness", an_object("Execution witness"))
async def execution_witness(context: Context, block: BlockArg) -> Raw:
    """Return the trie nodes, codes and headers that are needed to execute a block."""
    node = context.node
    return Raw(await node.workers.run(node.engine.execution_witness_json, node.state_hash(block)))


# ---------------------------------------------------------------- transactions


async def _send_batch(context: Context, calls: Sequence[tuple[Any, ...]]) -> Sequence[str | RpcError]:
    return [
        "0x" + outcome.hex()
        if isinstance(outcome, bytes)
        else RpcError(SERVER_ERROR, outcome.message, {"kind": outcome.kind})
        for outcome in await _child(context).submit([arguments[0] for arguments in calls])
    ]


@registry.method("eth_sendRawTransaction", HASH, batch=_send_batch)
async def send_raw_transaction(context: Context, transaction: DataArg) -> str:
    """Submit a signed transaction and return its hash, usually once it is in a block."""
    (answer,) = await _send_batch(context, [(transaction,)])
    if isinstance(answer, RpcError):
        raise answer
    return answer


async def _forwarded(context: Context, transaction_hash: bytes) -> Transaction | None:
    upstream = _child(context).upstream
    return None if upstream is None else await _from_operator(upstream.forwarded(transaction_hash))


@registry.method("eth_getTransactionByHash", nullable(an_object("Transaction")))
async def get_transaction_by_hash(context: Context, transaction_hash: HashArg) -> Raw | None:
    """Return a transaction of the canonical chain or of the mempool, or one that this node has forwarded."""
    found: Raw | None = eth.get_transaction_by_hash(context, transaction_hash)
    if found is None and (pending := await _forwarded(context, transaction_hash)):
        return Raw(pending.to_json())
    return found


@registry.method("eth_getRawTransactionByHash", nullable(DATA))
async def get_raw_transaction_by_hash(context: Context, transaction_hash: HashArg) -> str | None:
    """Return the transaction of ``eth_getTransactionByHash`` in its network encoding."""
    found: str | None = eth.get_raw_transaction_by_hash(context, transaction_hash)
    if found is None and (pending := await _forwarded(context, transaction_hash)):
        return "0x" + pending.raw.hex()
    return found


@registry.method("noria_poolStatus", nullable(an_object("Pool status")))
async def pool_status(context: Context, transaction_hash: HashArg) -> dict[str, str] | None:
    """Return why a transaction waits in the operator's mempool, or why it was dropped."""
    child = _child(context)
    if child.operator is not None:
        return view.pool_status(child, transaction_hash)
    if child.upstream is None:
        raise server_error("this node only follows the child: ask at the operator's URL")
    request: Awaitable[dict[str, str] | None] = child.upstream.rpc.ask(
        "noria_poolStatus", "0x" + transaction_hash.hex(), kind=dict[str, str] | None
    )
    return await _from_operator(request)


@registry.method("eth_getTransactionCount", QUANTITY)
async def get_transaction_count(context: Context, address: AddressArg, block: BlockArg = LATEST) -> str:
    """Return an account's next nonce; ``pending`` counts its transactions in the operator's mempool."""
    if block.tag == "pending" and (upstream := _child(context).upstream) is not None:
        return hex(await _from_operator(upstream.rpc.nonce(Address(address))))
    return str(eth_state.get_transaction_count(context, address, block))


@registry.method("eth_estimateGas", QUANTITY)
async def estimate_gas(
    context: Context,
    transaction: CallArg,
    block: BlockArg = LATEST,
    state_overrides: OverridesArg = None,
    block_overrides: OverridesArg = None,
) -> str:
    """Return the lowest gas limit with which a transaction succeeds on the state of a block."""
    arguments = transaction, block, state_overrides, block_overrides
    try:
        return str(await eth_state.estimate_gas(context, *arguments))
    except RpcError as error:
        # An idle child keeps its old anchor, so a wallet would never send a call that needs a newer one.
        operator = _child(context).operator
        is_current = error.code == EXECUTION_REVERTED and block.tag in ("latest", "pending")
        if not (is_current and operator and await operator.sequencer.refresh()):
            raise
    return str(await eth_state.estimate_gas(context, *arguments))


# ---------------------------------------------------------------- fees


async def _price(context: Context) -> int:
    child = _child(context)
    if child.operator is not None:
        return child.operator.price
    if child.upstream is not None:
        return await _from_operator(child.upstream.rpc.asked_tip())
    return await eth.recent_tip(context)


@registry.method("eth_gasPrice", QUANTITY)
async def gas_price(context: Context) -> str:
    """Return the base fee plus the operator's price, in wei per gas."""
    return hex(BASE_FEE_WEI + await _price(context))


@registry.method("eth_maxPriorityFeePerGas", QUANTITY)
async def max_priority_fee_per_gas(context: Context) -> str:
    """Return the operator's price in wei per gas."""
    return hex(await _price(context))


@registry.method("eth_feeHistory", an_object("Fee history"))
async def fee_history(
    context: Context,
    block_count: CountArg,
    newest_block: BlockNumberArg,
    reward_percentiles: PercentilesArg = [],  # noqa: B006
) -> dict[str, Any]:
    """Return base fees and gas used of past blocks, with the operator's present price as every reward."""
    found = eth.fee_history(context, block_count, newest_block)
    answer: dict[str, Any] = found if isinstance(found, dict) else await found
    # Foundry and wallets derive their tip from the rewards. Past tips may be below the price, or zero.
    if reward_percentiles and (ratios := answer["gasUsedRatio"]):
        answer["reward"] = [[hex(await _price(context))] * len(reward_percentiles)] * len(ratios)
    return answer
