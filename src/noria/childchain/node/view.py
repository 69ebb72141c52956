"""What a child's node reports over its RPC."""

from __future__ import annotations

from bisect import bisect_right
from typing import Any

from noria.childchain.follower.missing import describe_deadline
from noria.childchain.messages import LISTED_MESSAGES_MAX, Message
from noria.childchain.node.service import ChildNode
from noria.childchain.operator.backlog import stored_header
from noria.childchain.operator.signed_blocks import PAGE_BLOCKS, SignedBlock, sign_page
from noria.childchain.replica.checks import read_gateway
from noria.childchain.replica.outbox import block_messages
from noria.primitives.addresses import checksum_address
from noria.primitives.hexes import format_data
from noria.primitives.types import Address


def status(node: ChildNode) -> dict[str, Any]:
    """Return the result of ``noria_child``."""
    replica = node.replica
    operator = node.operator
    state = node.state
    engine = replica.engine
    history = replica.history
    head = node.chain.head
    fault = replica.first_fault
    return {
        "child": replica.child,
        "chainId": engine.chain_id,
        "role": _role(node),
        "parentChainId": replica.access.chain_id,
        "parentGenesisRoot": format_data(replica.access.genesis_root),
        "parentBlock": history.head.number,
        # The reason is only logged: it names the URL of the main chain's node, which may hold a secret.
        "parentReachable": node.problem is None,
        "operator": history.operator and checksum_address(history.operator),
        "bond": hex(state.bond if state else 0),
        "locked": hex(state.locked if state else 0),
        "price": operator and hex(operator.price),
        "latest": head.number,
        "safe": stored_header(engine, node.safe()).number,
        "finalized": stored_header(engine, node.finalized()).number,
        "batches": history.last_batch.n if history.last_batch else 0,
        "finalBatches": history.final_count(),
        "snapshotBatch": replica.start_batch,
        "openChallenges": history.open_challenge_count(),
        "fault": fault and str(fault),
        "warning": _warning(node),
        "inbox": history.inbox_count(),
        "inboxTaken": read_gateway(engine, head.hash).inbox,
        "anchor": anchor(node),
        "commits": operator and ("kept" if operator.committer.is_keeping else "posted"),
        "paused": operator and operator.sequencer.paused,
    }


def _role(node: ChildNode) -> str:
    if node.operator is not None and not node.operator.dismissal:
        return "operator"
    return "follower" if node.keeper is None else "keeper"


def _warning(node: ChildNode) -> str | None:
    """Join all warnings, so that a lasting one hides no other."""
    warnings = [node.replica.capacity.warning, node.shortage]
    if (missing := node.replica.missing) is not None:
        warnings.append(f"{missing.warning}. {describe_deadline(node.replica.history, missing.batch)}")
    if node.operator is not None and node.operator.committer.collector is not None:
        warnings.append(node.operator.committer.collector.warning)
    if node.upstream is not None and node.upstream.is_lost:
        warnings.append(
            "this node has lost the operator, so its latest block may be old: its log has the cause"
        )
    return "; ".join(filter(None, warnings)) or None


def anchor(node: ChildNode) -> int | None:
    """Return the anchor's number: of the head on the operator, of the last committed block on a follower."""
    if node.operator is not None and (backlog := node.operator.sequencer.backlog):
        return backlog[-1].anchor.number
    batch = node.replica.history.batch(node.replica.safe_count)
    return None if batch is None else batch.anchor


def pool_status(node: ChildNode, tx_hash: bytes) -> dict[str, str] | None:
    """Return the operator's result of ``noria_poolStatus``."""
    pool = node.chain.mempool
    if (transaction := pool.get(tx_hash)) is not None:
        paused = node.operator.sequencer.paused if node.operator else None
        reason = pool.obstacle(transaction) or paused or "it waits for its turn"
        return {"status": "waiting", "reason": reason}
    departure = pool.departure(tx_hash)
    return None if departure is None else {"status": "dropped", "reason": departure.message}


def message_proof(node: ChildNode, index: int) -> dict[str, Any] | None:
    """Return the result of ``noria_messageProof``."""
    if index >= read_gateway(node.chain.engine, node.chain.head.hash).outbox:
        return None
    proof = node.replica.message_proof(index)
    if (message := node.replica.message(index) or _find_message(node, index)) is None:
        return None
    return {
        "index": message.index,
        "from": checksum_address(message.sender),
        "chain": message.chain,
        "to": checksum_address(message.to),
        "value": hex(message.value),
        "batch": proof and proof.batch.n,
        "final": proof is not None and proof.is_final,
        "path": proof and [format_data(each) for each in proof.path],
    }


def unclaimed_messages(node: ChildNode, account: Address) -> dict[str, Any]:
    """Return the result of ``noria_unclaimedMessages``."""
    replica = node.replica
    sent = replica.messages(sender=account, unclaimed=True, limit=LISTED_MESSAGES_MAX)
    received = replica.messages(to=account, unclaimed=True, limit=LISTED_MESSAGES_MAX)
    return {
        "batches": replica.safe_count,
        "count": read_gateway(replica.engine, replica.safe.hash).outbox,
        "indices": sorted({each.index for each in sent + received})[:LISTED_MESSAGES_MAX],
    }


def _find_message(node: ChildNode, index: int) -> Message | None:
    engine = node.chain.engine
    head = node.chain.head

    def block_at(number: int) -> bytes:
        return engine.canonical_hash(number) or head.hash

    number = bisect_right(
        range(head.number), index, engine.first_state, key=lambda n: read_gateway(engine, block_at(n)).outbox
    )
    return next((each for each in block_messages(engine, block_at(number)) if each.index == index), None)


def signed_blocks(node: ChildNode, after: bytes) -> list[SignedBlock]:
    """Return the uncommitted blocks after a block, or the first ones if it is not among them."""
    engine = node.chain.engine
    key = node.config.key
    if node.operator is None or key is None or not (backlog := node.operator.sequencer.backlog):
        return []
    known = stored_header(engine, after).number if engine.is_canonical(after) else 0
    start = max(known + 1 - backlog[0].header.number, 0)
    return sign_page(key, engine.chain_id, backlog[start : start + PAGE_BLOCKS])
