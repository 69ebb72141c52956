"""Verifies a stored chain from genesis: validates and executes every block and re-executes certificates.

Verification trusts none of the stored state. It replays the blocks' bytes into a fresh engine in a temporary
folder, and requires the replay to reach the stored finality.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria._core import Engine
from noria.chain.blocks.store import BlockBody, BlockStore, StoredBlock
from noria.chain.certificates.checker import confirms, refutation
from noria.chain.certificates.drawn_batch import drawn_batch
from noria.chain.certificates.unit_runner import PoolRunner
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.pruning import Retention
from noria.chain.recovery import open_chain
from noria.consensus.blocks import Block
from noria.consensus.certificates.certificate import PaidBatch
from noria.consensus.payloads import read_payload_header
from noria.consensus.sent_block import SentBlock, encode_sent_block
from noria.consensus.validity import Accepted, InputMissing, Rejected
from noria.consensus.votes.messages import Checkpoint
from noria.execution.chain import ExecutionChain
from noria.execution.spec.chain_spec import ChainSpec
from noria.node.programs.files import pinned_programs
from noria.node.storage.node_folder import NodeFolder
from noria.primitives.errors import NodeError
from noria.primitives.types import Hash32
from noria.work.folders import compiled_folder
from noria.work.workers import Outcome, WorkerPool

BLOCK_SECONDS: Final = 60.0
"""Time limit for replaying one block."""
PAGE: Final = 256


class VerificationFailed(NodeError):
    """The stored chain breaks a rule. The message names the block and the rule."""


class EnginesDisagree(NodeError):
    """The two local engines disagree about a unit, so this machine cannot verify the certificate."""


class NothingToVerify(NodeError):
    """The folder has no blocks, or lacks the requested block."""


@dataclass(frozen=True, slots=True)
class Verified:
    """The result of verifying one block.

    Attributes
    ----------
    stored, block
        The block's index entry and its decoded contents.
    state_root
        The state root after execution, equal to the root in the block.
    outcome
        The result of re-executing the certificate's unit; `None` if the block shows no receipt or this
        certificate was not requested.
    batch
        The batch that earned the block at the requested height; `None` for a grant and for other blocks.
    false_certificate
        A sentence that names the block and the mismatch if both engines refute its certificate, or else
        empty. The block stays valid, because sampling can miss a lie until it is final (protocol 4.5).
    """

    stored: StoredBlock
    block: Block
    state_root: Hash32
    outcome: Outcome | None
    batch: PaidBatch | None = None
    false_certificate: str = ""


async def verify_chain(
    data_dir: Path, *, height: int | None = None, programs: Iterable[Path] = ()
) -> AsyncIterator[Verified]:
    """Replay a node's chain from genesis. The node may be running.

    Parameters
    ----------
    data_dir
        The node's data directory.
    height
        The last block to replay, and the only one whose certificate is re-executed. `None` verifies all
        blocks and certificates.
    programs
        Additional folders with pinned modules.

    Yields
    ------
    Verified
        One result per block, in chain order.

    Raises
    ------
    VerificationFailed
        At the first invalid block.
    EnginesDisagree
        If one engine contradicts a certificate and the second engine does not confirm its result.
    NothingToVerify
        If the folder has no chain, its first blocks were pruned, or the chain ends below ``height``.
    NodeError, SpecError, BlockStoreError
        If the folder or the specification is unusable.
    """
    folder = NodeFolder(data_dir)
    if not folder.blocks.exists():
        raise NothingToVerify(f"{data_dir} holds no chain: give a node's folder with --dir")
    spec = folder.specification(None)
    modules = pinned_programs(spec, [folder.programs, *programs])
    cache = compiled_folder()
    async with AsyncExitStack() as stack:
        temporary = stack.enter_context(tempfile.TemporaryDirectory(prefix="noria-verify-"))
        pool = WorkerPool(1, cache=cache)
        stack.push_async_callback(asyncio.to_thread, pool.close)
        runner = PoolRunner(pool, modules, cache=cache)
        chain = await _open_replay(stack, Path(temporary), spec, runner)
        store = BlockStore(folder.blocks, chain.rules.genesis_root, read_only=True)
        stack.callback(store.close)
        _require_all_blocks(store)
        async for found in _replay(store, chain, runner, height):
            yield found


async def _open_replay(
    stack: AsyncExitStack, folder: Path, spec: ChainSpec, runner: PoolRunner
) -> ConsensusChain:
    """Open a temporary chain for the replay. It is never started, so it runs no background checks."""
    engine = Engine(str(folder / "engine"), spec.engine_json(), sync=False)
    stack.callback(engine.close)
    execution = await stack.enter_async_context(ExecutionChain(engine, spec))
    blocks = folder / "blocks.sqlite"
    retention = Retention(block_days=1)
    chain = await open_chain(
        execution, blocks, wall=time.time, runner=runner, durable=False, retention=retention
    )
    stack.callback(chain.store.close)
    stack.push_async_callback(chain.stop)
    return chain


async def _replay(
    store: BlockStore, chain: ConsensusChain, runner: PoolRunner, height: int | None
) -> AsyncIterator[Verified]:
    # A running node keeps advancing. Read finality first, so that the blocks read later must support it.
    recorded = next(iter(store.final_checkpoints()), None)
    above = list(store.not_final())
    last = 0
    before = chain.rules.genesis_root
    for stored in longest_chain(store, above):
        if height is not None and stored.height > height:
            break
        last = stored.height
        body = store.body(stored.root)
        if body is None or stored.parent != before:
            _require_all_blocks(store)  # The running node may have begun to prune.
        if body is None and store.block(stored.root) is None:
            break  # The running node has pruned this branch.
        if body is None:
            raise VerificationFailed(f"{_name(stored)}: its bytes are missing")
        if stored.parent != before:
            raise VerificationFailed(f"{_name(stored)}: its parent, 0x{stored.parent.hex()}, is missing")
        before = stored.root
        try:
            found, data = await _block(chain, store, stored, body)
        except VerificationFailed:
            _require_all_blocks(store)
            if store.block(stored.root) is None:
                break  # The running node has pruned this branch, and its chunks with it.
            raise
        batch = drawn_batch(chain, found) if stored.height == height else None
        if stored.height % PAGE == 0:
            await chain.prune()
        outcome = None
        false_certificate = ""
        if found.certificate is not None and height in (None, stored.height):
            outcome, false_certificate = await _certificate(runner, stored, found, data)
        state_root = read_payload_header(found.payload).state_root
        yield Verified(stored, found, state_root, outcome, batch, false_certificate)
    if height is not None and last < height:
        raise NothingToVerify(f"there is no block {height}: the last one is {last}")
    if height is None and recorded is not None:
        if recorded.epoch > chain.tree.final.epoch:
            # The finalising votes may be on a shorter branch.
            for stored in above:
                is_next = stored.parent in chain.tree and stored.root not in chain.tree
                if is_next and (body := store.body(stored.root)) is not None:
                    await _block(chain, store, stored, body)
        _check_finality(recorded, chain)


def _require_all_blocks(store: BlockStore) -> None:
    if store.first_height > 1:
        raise NothingToVerify(
            f"{store.path.parent} has removed the blocks before {store.first_height} or has not fetched them,"
            " and verification starts at genesis: verify a node that has `keep_blocks_days = 0` or"
            " `archive = true`"
        )


async def _block(
    chain: ConsensusChain, store: BlockStore, stored: StoredBlock, body: BlockBody
) -> tuple[Block, bytes]:
    """Import a stored block, and return it with the input of its certificate."""
    received = chain.decode_block(encode_sent_block(SentBlock(body.block, body.input)), "")
    if isinstance(received, Rejected):
        raise VerificationFailed(f"{_name(stored)}: {received.kind}: {received.message}")
    if received.root != stored.root:
        raise VerificationFailed(f"{_name(stored)}: its bytes belong to block 0x{received.root.hex()}")
    if received.block.certificate is not None and body.input is None and not received.chunk_ids:
        raise VerificationFailed(f"{_name(stored)}: the input of its certificate's unit is missing")
    try:
        chunks = store.chunks(received.chunk_ids)
    except InputMissing as error:
        raise VerificationFailed(f"{_name(stored)}: {error}") from error

    async def fetch_chunks(_: object) -> tuple[bytes, ...]:
        return chunks

    chain.fetch_chunks = fetch_chunks
    try:
        async with asyncio.timeout(BLOCK_SECONDS):
            outcome = await chain.import_received(received)
    except TimeoutError:
        raise VerificationFailed(f"{_name(stored)}: no verdict within {BLOCK_SECONDS:g} s") from None
    if isinstance(outcome, Rejected):
        raise VerificationFailed(f"{_name(stored)}: {outcome.kind}: {outcome.message}")
    if not isinstance(outcome, Accepted):
        raise VerificationFailed(f"{_name(stored)}: it does not continue the chain ({outcome})")
    return received.block, body.input or b"".join(chunks)


async def _certificate(
    runner: PoolRunner, stored: StoredBlock, block: Block, data: bytes
) -> tuple[Outcome, str]:
    """Run a certificate's unit. Return its outcome, and the text of `Verified.false_certificate`."""
    certificate = block.certificate
    assert certificate is not None
    outcome = await runner.run(certificate.program, data, certificate.fuel_limit)
    refuted = refutation(certificate, outcome)
    if refuted is None:
        return outcome, ""
    again = await runner.confirm(certificate.program, data, certificate.fuel_limit)
    if not confirms(certificate, outcome, again):
        raise EnginesDisagree(
            f"{_name(stored)}: this machine's two engines do not agree about the unit of its certificate,"
            " so it cannot be verified here: check the memory and software of this machine"
        )
    return outcome, f"{_name(stored)}: its certificate is refuted: {refuted}"


def _check_finality(recorded: Checkpoint, chain: ConsensusChain) -> None:
    if recorded.epoch > chain.tree.final.epoch:
        raise VerificationFailed(
            f"the store holds epoch {recorded.epoch} as final, its blocks finalise no more than"
            f" {chain.tree.final.epoch}"
        )
    if recorded.epoch == chain.tree.final.epoch and recorded != chain.tree.final:
        raise VerificationFailed(f"epoch {recorded.epoch} finalises a different block from the stored one")


def longest_chain(store: BlockStore, not_final: Iterable[StoredBlock]) -> Iterable[StoredBlock]:
    """Yield the final blocks, then the longest branch above them.

    Blocks in ``not_final`` may have become final since the caller read them.
    """
    above = {block.root: block for block in not_final}
    first = 1
    while page := store.final_range(first, PAGE):
        yield from page
        first = page[-1].height + 1
    found: list[StoredBlock] = []
    at = max(above.values(), key=lambda block: (block.height, block.slot), default=None)
    while at is not None and at.height >= first:
        found.append(at)
        at = above.get(at.parent)
    yield from reversed(found)


def _name(stored: StoredBlock) -> str:
    return f"block {stored.height} (slot {stored.slot}, 0x{stored.root.hex()})"
