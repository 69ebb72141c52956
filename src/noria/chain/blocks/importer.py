"""Validation, execution and storage of blocks, with the cheapest checks first (protocol 4.6)."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from typing import Any, Final, TypeVar

from noria import _core
from noria._core import trie_root
from noria.chain.blocks.import_queue import ReceivedBlock
from noria.chain.blocks.store import BlockBody, BlockStore, StoredBlock
from noria.chain.blocks.tree import BlockTree, BlockView, KnownBlock
from noria.chain.system_call import slot_start
from noria.consensus.blocks import Block
from noria.consensus.certificates.certificate import WrongInput, check_input
from noria.consensus.certificates.large_inputs import check_chunks
from noria.consensus.payloads import HEADER_BYTES_MAX, PAYLOAD_BYTES_MAX
from noria.consensus.validity import (
    Accepted,
    BlockState,
    ChainRules,
    InputMissing,
    InvalidBlock,
    NotYet,
    ParentMissing,
    PayloadBodyMismatch,
    PayloadRejected,
    Postponed,
    Rejected,
    WrongCertificate,
    check_before_forwarding,
    check_contents,
    outcome_of,
)
from noria.consensus.wire import FieldOutOfRange, InvalidMessage, Reader
from noria.execution.block_start import SlotStart
from noria.execution.chain import ExecutionChain
from noria.execution.writer import ChainWriter
from noria.primitives import rlp
from noria.primitives.rlp import integer_to_bytes
from noria.primitives.types import HASH_BYTES

T = TypeVar("T")


class WrongInputSent(InvalidBlock):
    """The input does not match the work certificate. The sender is at fault; the block may be valid."""

    remember = False


class ImportHeld(NotYet):
    """The node lacks the rules of the block's slot, so it can neither accept the block nor blame anybody."""


class BlockImporter:
    """Validates, executes and stores blocks. Slow steps run in threads.

    Parameters
    ----------
    rules
        The consensus rules to validate against.
    tree, store
        Receive the imported blocks, in memory and on disk.
    execution
        Executes and stores the payloads.
    threads
        Runs signature checks and contract reads.

    Attributes
    ----------
    hold
        Returns why blocks of a slot must not be imported, or `None`. Any thread may call it.
    """

    def __init__(
        self,
        rules: ChainRules,
        tree: BlockTree,
        store: BlockStore,
        execution: ExecutionChain,
        threads: Executor,
    ) -> None:
        self._rules = rules
        self._tree = tree
        self._store = store
        self._execution = execution
        self._threads = threads
        self.hold: Callable[[int], str | None] = lambda slot: None

    async def check(self, received: ReceivedBlock, time_milliseconds: int) -> Accepted | Rejected | Postponed:
        """Run the checks that a block must pass before the node forwards it."""
        view = self._tree.view(received.block.header.parent_root)

        def checks() -> None:
            self._check_hold(received.block)
            check_before_forwarding(self._rules, received.block, view, time_milliseconds)
            check_copy(self._rules, received)

        return await self.thread(outcome_of, checks)

    async def run(self, received: ReceivedBlock, chunks: tuple[bytes, ...] = ()) -> KnownBlock:
        """Run the checks that follow `check`, execute the payload and store the block.

        ``chunks`` must match the ids in the certificate. By default, they come from the store.

        Raises
        ------
        InvalidBlock, NotYet
            A subclass that names the failed check.
        StoreError, BlockStoreError
            If a write fails.
        """
        block = received.block
        self._check_hold(block)
        view = self._tree.view(block.header.parent_root)
        if view is None:
            raise ParentMissing(f"parent 0x{block.header.parent_root.hex()} is no longer known")
        if received.chunk_ids:
            chunks = chunks or await self.thread(self._store.chunks, received.chunk_ids)
            try:
                await self.thread(check_chunks, self._rules.parameters, block.certificate, chunks)
            except WrongInput as error:
                raise WrongCertificate(f"{type(error).__name__}: {error}") from error
        state, start = await self.thread(self._contents, block, view)
        try:
            await self._execution.execute(block.payload, start.calls())
        except (_core.InvalidBlock, _core.InvalidEncoding, _core.InvalidTransaction) as error:
            raise _rejection(error) from error
        return await self.store_block(block, state, BlockBody(received.data, received.input, chunks))

    async def run_segment(self, segment: Sequence[ReceivedBlock], time_milliseconds: int) -> list[KnownBlock]:
        """Validate and store consecutive blocks in one thread, stopping at the first that fails.

        The head does not change. To learn why a block failed, pass it to `check` and `run`. A block with a
        large input also ends the segment.

        Raises
        ------
        StoreError, BlockStoreError
            If a write fails. Earlier blocks of the segment may have been stored.
        """

        def import_all(writer: ChainWriter) -> list[KnownBlock]:
            done: list[KnownBlock] = []
            bodies: list[tuple[StoredBlock, BlockBody]] = []
            try:
                for received in segment:
                    state = self._execute_next(writer, received, time_milliseconds)
                    if state is None:
                        break
                    bodies.append((_stored(received.block, state), BlockBody(received.data, received.input)))
                    done.append(self._tree.add(received.block, state))
            finally:
                try:
                    self._store.put(bodies)
                except BaseException:
                    self._tree.discard([known.root for known in done])
                    raise
            return done

        return await self._execution.writing(import_all)

    def _execute_next(
        self, writer: ChainWriter, received: ReceivedBlock, time_milliseconds: int
    ) -> BlockState | None:
        """Validate a block and store its payload in the engine. Return `None` if it cannot be imported."""
        block = received.block
        view = self._tree.view(block.header.parent_root)
        if view is None or received.root in self._tree or received.chunk_ids:
            return None
        try:
            self._check_hold(block)
            check_before_forwarding(self._rules, block, view, time_milliseconds)
            check_copy(self._rules, received)
            state, start = self._contents(block, view)
            writer.execute(block.payload, start.calls(), False, ())
        except (InvalidBlock, NotYet, InvalidMessage):
            return None
        except (_core.InvalidBlock, _core.InvalidEncoding, _core.InvalidTransaction):
            return None
        return state

    async def store_block(
        self, block: Block, state: BlockState, body: BlockBody, *, durable: bool = False
    ) -> KnownBlock:
        """Write a block to the store and add it to the tree. The engine must already have its payload."""
        stored = [(_stored(block, state), body)]
        await self.thread(functools.partial(self._store.put, stored, durable=durable))
        return self._tree.add(block, state)

    async def thread(self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function off the event loop."""
        return await asyncio.get_running_loop().run_in_executor(self._threads, function, *arguments)

    def _check_hold(self, block: Block) -> None:
        if reason := self.hold(block.header.slot):
            raise ImportHeld(reason)

    def _contents(self, block: Block, view: BlockView) -> tuple[BlockState, SlotStart]:
        state, guilty = check_contents(self._rules, block, view)
        start = slot_start(
            self._rules,
            view,
            slot=block.header.slot,
            vrf_proof=block.header.vrf_proof,
            votes=block.votes,
            finality=state.finality,
            guilty=guilty,
            shows_receipt=block.certificate is not None,
        )
        return state, start


def check_copy(rules: ChainRules, received: ReceivedBlock) -> None:
    """Check the bytes that the root does not cover, so that only one encoding per root is forwarded."""
    check_body(received.block.payload)
    certificate = received.block.certificate
    if certificate is None or certificate.chunks:
        if received.input is not None:
            raise WrongInputSent("the block has an input but no certificate that takes one")
        return
    if received.input is None:
        raise InputMissing(f"input {certificate.input_id.hex()} was not sent with the block")
    try:
        check_input(rules.parameters, certificate, received.input)
    except WrongInput as error:
        raise WrongInputSent(str(error)) from error


def _stored(block: Block, state: BlockState) -> StoredBlock:
    return StoredBlock(
        root=state.root,
        parent=block.header.parent_root,
        slot=state.slot,
        height=state.height,
        payload=state.payload.block_hash,
        final=False,
    )


def _rejection(error: Exception) -> InvalidBlock:
    kind, message = error.args if len(error.args) == 2 else (type(error).__name__, str(error))
    return PayloadRejected(f"{kind}: {message}")


# Checks that a payload's transactions match its header (protocol 4.6).
#
# The block root covers the transactions only through the header, so a peer can attach any body to a valid
# root. The node must detect this before execution, or it would cache the valid root as invalid.


TRANSACTIONS_MAX: Final = 65_536
_LIST_PREFIX: Final = 0xC0
_TYPE_END: Final = 0x80
"""Exclusive upper bound of transaction types (EIP-2718)."""


def check_body(payload: bytes) -> None:
    """Check the payload's transactions against the header's transactions root.

    Raises
    ------
    PayloadBodyMismatch
        If the roots differ or the body is malformed.
    """
    try:
        named, transactions = _read(payload)
    except InvalidMessage as error:
        raise PayloadBodyMismatch(str(error)) from error
    items = [(rlp.encode(integer_to_bytes(index)), raw) for index, raw in enumerate(transactions)]
    found = trie_root(items)
    if found != named:
        raise PayloadBodyMismatch(
            f"the {len(transactions)} transactions have root 0x{found.hex()}, the header says 0x{named.hex()}"
        )


def _read(payload: bytes) -> tuple[bytes, list[bytes]]:
    block = Reader.open(payload, "payload", max_bytes=PAYLOAD_BYTES_MAX)
    header = Reader.open(
        block.raw("header", max_bytes=HEADER_BYTES_MAX), "payload header", max_bytes=HEADER_BYTES_MAX
    )
    for field in ("parentHash", "sha3Uncles", "miner", "stateRoot"):
        header.blob(field, max_bytes=HASH_BYTES)
    named = header.fixed("transactionsRoot", HASH_BYTES)
    body = block.list("transactions")
    transactions: list[bytes] = []
    while not body.at_end:
        if len(transactions) == TRANSACTIONS_MAX:
            raise InvalidMessage(f"payload: more than {TRANSACTIONS_MAX} transactions")
        raw = body.raw("transaction", max_bytes=PAYLOAD_BYTES_MAX)
        # The trie holds a legacy transaction as its RLP list, and a typed one without its length prefix.
        transactions.append(raw if raw[0] >= _LIST_PREFIX else _typed(raw))
    return named, transactions


def _typed(raw: bytes) -> bytes:
    """Return a typed transaction's value in the trie.

    Only one body may match a root. Reject an empty transaction, which would leave the trie unchanged, and a
    legacy transaction wrapped in a string, which would have the same value as the unwrapped list.
    """
    found = Reader(raw, "payload", 0, len(raw)).blob("transaction", min_bytes=1, max_bytes=PAYLOAD_BYTES_MAX)
    if found[0] >= _TYPE_END:
        raise FieldOutOfRange(f"payload: a transaction of type {found[0]}")
    return found
