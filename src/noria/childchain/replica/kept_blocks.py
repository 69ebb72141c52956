"""Finds the blocks of a kept batch, of which the main chain has only a summary.

Bytes count only if they give exactly that summary. Other bytes show nothing about the batch, and neither does
their absence. Both therefore stop the replica without a fault. ``follower/missing.py`` decides what follows.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from noria._core import Engine, InvalidBlock, InvalidEncoding, UnknownBlock
from noria.bindings.access import ChainAccess, ChainAccessError
from noria.childchain.directory import Directory, nodes_of
from noria.childchain.hub.keepers import summarise_blocks
from noria.childchain.messages import Batch, BlocksSummary
from noria.childchain.parent import ParentHistory
from noria.childchain.replica.checks import TrueBlock
from noria.childchain.replica.kept_pages import MISMATCH, KeptDownload
from noria.childchain.replica.signed_batches import SignedBatches
from noria.childchain.replica.store import store_errors
from noria.childchain.rules import MAX_KEPT_BYTES
from noria.childchain.snapshots.sources import ChildRpc
from noria.primitives.concurrency.background import loop_time
from noria.primitives.concurrency.staggered import AllFailed, first_success
from noria.primitives.types import Address

SIGNED_FILE: Final = "signed.sqlite"
STAGGER_SECONDS: Final = 2.0
"""The head start of the child's nodes over this machine's own chain, or the other way round."""
EXECUTIONS_MAX: Final = 8
"""Signed batches whose results stay in memory. An operator commits four at once."""
_OWN_CHAIN: Final = "this machine's chain"
_NODES: Final = "the child's nodes"


class MissingBlocks(ChainAccessError):
    """No source has the blocks of a kept batch. Its `warning` omits the URLs, which may hold secrets."""

    def __init__(self, batch: Batch, causes: str, *, offers_skipping: bool) -> None:
        self.batch = batch
        self.warning = f"the blocks of kept batch {batch.n} are missing, so nothing from there on is checked"
        remedy = "try again when a keeper is back, or name a node that has them with --child-node"
        if offers_skipping:
            remedy += ", or use --skip-history if the batch is final"
        super().__init__(f"{self.warning} ({causes}): {remedy}")


class KeptBlocks:
    """A replica's sources for the blocks of kept batches.

    Attributes
    ----------
    directory
        Reaches the child's other nodes. Without it, only this machine's copies are found.
    operator
        The account of an operator's node.
    proposed
        The blocks that this operator is committing, by their root.
    offers_skipping
        Whether a failure advises ``--skip-history``.
    """

    def __init__(
        self,
        access: ChainAccess,
        history: ParentHistory,
        engine: Engine,
        in_thread: Callable[..., Awaitable[Any]],
    ) -> None:
        self.directory: Directory | None = None
        self.operator: Address | None = None
        self.proposed: dict[bytes, bytes] = {}
        self.offers_skipping = True
        self._access = access
        self._history = history
        self._engine = engine
        self._in_thread = in_thread
        self._path = history.path.with_name(SIGNED_FILE)
        self._signed: SignedBatches | None = None
        self._executions: dict[Batch, list[TrueBlock]] = {}
        self._unfinished: KeptDownload | None = None
        self._waits: dict[str, float] = {}
        """How long each node took when it was last asked. The quickest is asked first."""
        self._failure: MissingBlocks | None = None
        self._retry_time = 0.0

    @property
    def signed(self) -> SignedBatches:
        """The keeper's file, which the first use creates."""
        if self._signed is None:
            self._signed = SignedBatches(self._path)
        return self._signed

    @property
    def is_own_roster(self) -> bool:
        """Whether this node's account has chosen the keepers' URLs. Only an operator can name any."""
        return self._history.operators() == {self.operator}

    def close(self) -> None:
        """Close the keeper's file."""
        if self._signed is not None:
            self._signed.close()

    def remember_execution(self, batch: Batch, blocks: list[TrueBlock]) -> None:
        """Spare a keeper the second execution of a true batch. Its fields fix all that the blocks read."""
        self._executions[batch.proposed] = blocks
        if len(self._executions) > EXECUTIONS_MAX:
            del self._executions[next(iter(self._executions))]

    def execution(self, batch: Batch) -> list[TrueBlock]:
        """Return the remembered blocks of a batch, or none."""
        return self._executions.get(batch.proposed, [])

    def held(self, n: int, root: bytes) -> bytes | None:
        """Return the stored blocks of a batch `n` with this root, or raise `ReplicaError`."""
        with store_errors(self._history.path):
            blocks = self._history.kept_blocks(n, root)
        if blocks is None and self._path.exists():
            return self.signed.blocks(n, root)
        return blocks

    async def obtain(self, batch: Batch, summary: BlocksSummary) -> bytes:
        """Return a kept batch's blocks, and store them. Raise `MissingBlocks` or `ChainAccessError`."""
        blocks = self.held(batch.n, batch.blocks_root)
        if blocks is not None and await self._in_thread(_matches, blocks, summary):
            return blocks
        blocks = self.proposed.get(batch.blocks_root)
        if blocks is None or not await self._in_thread(_matches, blocks, summary):
            blocks = await self._fetch(batch, summary)
        with store_errors(self._history.path):
            self._history.store_kept_blocks(batch, blocks)
        return blocks

    async def _fetch(self, batch: Batch, summary: BlocksSummary) -> bytes:
        began = loop_time()
        if self._failure is not None and self._failure.batch == batch and began < self._retry_time:
            raise self._failure.with_traceback(None)
        sources = await self._sources(batch)

        async def attempt(name: str) -> bytes:
            blocks = await sources[name]()
            if blocks is None:
                raise ChainAccessError(f"{name} lacks them")
            if not await self._in_thread(_matches, blocks, summary):
                raise ChainAccessError(f"the bytes from {name} {MISMATCH}")
            return blocks

        # An operator's proofs must not wait for others. For a follower, fetching costs less than executing.
        best = _NODES if self.operator is None else _OWN_CHAIN
        names = sorted(sources, key=lambda name: name != best)
        try:
            return await first_success(names, attempt, ChainAccessError, stagger_seconds=STAGGER_SECONDS)
        except AllFailed as failed:
            # Silent nodes must leave about half of the time to the duties for earlier batches.
            spent_seconds = loop_time() - began
            self._retry_time = loop_time() + spent_seconds - STAGGER_SECONDS
            self._failure = MissingBlocks(batch, str(failed), offers_skipping=self.offers_skipping)
            raise self._failure from failed

    async def _sources(self, batch: Batch) -> dict[str, Callable[[], Awaitable[bytes | None]]]:
        sources: dict[str, Callable[[], Awaitable[bytes | None]]] = {}
        if self.directory is not None:
            nodes = await nodes_of(self.directory, self._access, batch.child, is_trusted=self.is_own_roster)
            if nodes:
                sources[_NODES] = partial(self._download, nodes, batch)
        sources[_OWN_CHAIN] = partial(self._rebuild, batch)
        return sources

    async def _download(self, nodes: list[ChildRpc], batch: Batch) -> bytes:
        # The download is taken away while it runs, because a proof may need blocks at the same time.
        download = self._unfinished
        self._unfinished = None
        if download is None or download.batch != batch:
            download = KeptDownload(batch)
        waits = {node.url: self._waits.get(node.url, 0) for node in nodes}
        try:
            return await download.run(sorted(nodes, key=lambda node: waits[node.url]))
        except ChainAccessError:
            self._unfinished = download
            raise
        finally:
            self._waits = waits | download.waits

    async def _rebuild(self, batch: Batch) -> bytes | None:
        """Recover the posted form of stored blocks. It includes their work, so they must run again."""
        posted = []
        size = 0
        header = self._engine.header(batch.last_hash)
        for number in range(batch.last, batch.first - 1, -1):
            if header is None or header.number != number or number <= self._engine.first_state:
                return None
            try:
                block = await self._in_thread(self._engine.replay_child, header.hash)
            except UnknownBlock:
                return None  # It belongs to a fork whose beginning is pruned.
            posted.append(block.posted)
            size += len(block.posted)
            if size > MAX_KEPT_BYTES:
                return None
            header = self._engine.header(header.parent_hash)
        return b"".join(reversed(posted))


def _matches(blocks: bytes, summary: BlocksSummary) -> bool:
    try:
        return summarise_blocks(blocks) == summary
    except (InvalidBlock, InvalidEncoding):
        return False
