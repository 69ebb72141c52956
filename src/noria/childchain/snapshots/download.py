"""Moves a new or outdated replica to the newest snapshot that a child's nodes deliver."""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import Final

from noria._core import Engine, InvalidBlock, InvalidProof, StateTransfer, StoreError
from noria.childchain.genesis import child_engine_json
from noria.childchain.hub.views import read_child
from noria.childchain.messages import OUTBOX_DEPTH, Batch
from noria.childchain.parent_logs import Progress
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.checks import GatewayState, read_gateway
from noria.childchain.replica.portal_state import PortalState
from noria.childchain.replica.store import store_errors
from noria.childchain.snapshots.offers import SnapshotOffer, collect_offers
from noria.childchain.snapshots.outbox import fetch_messages
from noria.childchain.snapshots.prefixes import fetch_prefixes
from noria.childchain.snapshots.preimages import fetch_preimages
from noria.childchain.snapshots.sources import PATIENCE_SECONDS, ChildRpc, RpcPeers, SnapshotUnavailable
from noria.network.peers import PeerId
from noria.network.state.download import StateDownload
from noria.network.state.errors import StateTooLarge, StateUnavailable
from noria.primitives.disk.databases import transaction
from noria.primitives.types import ZERO_HASH, Hash32

ROUNDS_MAX: Final = 4
"""How often the nodes are asked for offers. A newer state shares most parts with one that has vanished."""
LAG_SECONDS: Final = 2.0
"""The pause if an offer is not final yet. The offering node may hear of finality a little earlier."""
PROGRESS_SECONDS: Final = 5.0
DISK_SHARE: Final = 3
"""A state may take a third of the free space, because it exists twice while the replica adopts it."""
SHORT_OUTBOX: Final = 512
"""A customer takes so many messages too. They cost little beside the state, and no node can hide one then."""


async def load_snapshot(
    replica: Replica,
    nodes: Sequence[ChildRpc],
    progress: Progress | None = None,
    *,
    may_skip_messages: bool = False,
) -> bool:
    """Skip the final batches that a replica lacks, and return whether it has moved. Call `Replica.sync` next.

    A replica that moves loses its older blocks. One that stands before a false batch stays there.
    One that serves nobody `may_skip_messages`, and then has `Replica.skipped_messages`.

    Raises
    ------
    SnapshotUnavailable
        If no node delivers a snapshot.
    ChainAccessError, ReplicaError, StoreError
        If the main chain cannot be read, or this machine cannot store the snapshot.
    """
    async with replica.syncing:
        with store_errors(replica.history.path):
            return await _Jump(
                replica, RpcPeers(nodes), progress or (lambda _: None), may_skip_messages
            ).run()


async def try_snapshot(replica: Replica, nodes: Sequence[ChildRpc], progress: Progress | None) -> None:
    """Load a snapshot if nodes are given, or warn. A watcher must start even if all other nodes are gone."""
    try:
        if nodes and replica.is_archive:
            raise SnapshotUnavailable("this folder is an archive until a start has --prune")
        if nodes:
            await load_snapshot(replica, nodes, progress)
    except SnapshotUnavailable as error:
        if progress is not None:
            progress(f"warning: executing the history instead, because {error}")


async def load_skipped(replica: Replica, peers: RpcPeers, progress: Progress) -> None:
    """Download `Replica.skipped_messages`, or raise `StateUnavailable`. The next call continues."""
    async with replica.syncing:
        with store_errors(replica.history.path):
            count = replica.skipped_messages.stop
            root = replica.outbox.root(count)
            await fetch_messages(replica, peers, count, root, set(), throttled(progress))


def throttled(progress: Progress) -> Callable[[object], None]:
    """Return a function that passes on one line in `PROGRESS_SECONDS`."""
    reported = time.monotonic()

    def report(line: object) -> None:
        nonlocal reported
        if time.monotonic() >= reported + PROGRESS_SECONDS:
            reported = time.monotonic()
            progress(str(line))

    return report


class _Jump:
    """One call of `load_snapshot`."""

    def __init__(
        self, replica: Replica, peers: RpcPeers, progress: Progress, may_skip_messages: bool
    ) -> None:
        self._replica = replica
        self._peers = peers
        self._progress = progress
        self._folder = replica.history.path.with_name("snapshot")
        self._report = throttled(progress)
        self._may_skip_messages = may_skip_messages
        self._failed: set[tuple[PeerId, int]] = set()
        stored = replica.checked.last_stored(replica.engine)
        self._count = 0 if stored is None else stored.batch.n
        self._has_seen_next = replica.history.batch(self._count + 1) is not None

    async def run(self) -> bool:
        state = await read_child(self._replica.access, self._replica.child)
        has_moved = state is not None and state.final > self._count and await self._take_best()
        shutil.rmtree(self._folder, ignore_errors=True)
        return has_moved

    async def _take_best(self) -> bool:
        peers = self._peers
        for _ in range(ROUNDS_MAX):
            offers = await collect_offers(self._replica, peers, self._failed)
            if not offers:
                break
            if offers[0].batch.n <= self._count and not self._failed:
                return False
            for offer in offers:
                try:
                    if offer.batch.n > self._count and await self._read_history(offer):
                        return await self._take(offer)
                except (StateUnavailable, InvalidProof, InvalidBlock) as error:
                    self._failed.add((offer.peer, offer.batch.n))
                    is_gone = isinstance(error, StateUnavailable)
                    peers.problems.setdefault(offer.peer, "it lacks a part" if is_gone else error.args[-1])
        raise SnapshotUnavailable(
            f"no node has delivered a snapshot of child {self._replica.child} "
            f"({peers.describe_problems()}): name another node of the child with --child-node"
        )

    async def _read_history(self, offer: SnapshotOffer) -> bool:
        """Read the hub's logs, and return whether no reorganisation can undo the offer's finality."""
        history = self._replica.history
        batch = offer.batch
        if batch.last < self._replica.engine.first_state:
            raise InvalidProof("its snapshot is older than this machine's chain")
        history.skip_to(batch)
        await history.sync(self._progress)
        if batch.n <= history.final_count(history.final_number) and history.batch(batch.n) == batch:
            return True
        self._peers.problems[offer.peer] = f"batch {batch.n} is not yet final in a final main-chain block"
        await asyncio.sleep(LAG_SECONDS)
        return False

    async def _take(self, offer: SnapshotOffer) -> bool:
        replica = self._replica
        batch = offer.batch
        await replica.prepare_jump(checks_next=self._has_seen_next)
        self._has_seen_next = False
        if replica.fault is not None or replica.safe_count >= batch.n:
            return False
        self._progress(f"loading the snapshot of batch {batch.n:,}; the blocks up to it are not checked")
        if replica.engine.header(batch.last_hash) is not None:
            # Only the tables are behind. The engine may hold uncommitted blocks, so it stays.
            await self._fill_tables(offer, replica.engine)
            return True
        with closing(self._open_store(batch.last_hash)) as engine:
            await self._fetch_state(offer, engine)
            await self._fill_tables(offer, engine)
            await replica.in_thread(StateTransfer(replica.engine).replace_with, engine)
        return True

    def _open_store(self, block_hash: bytes) -> Engine:
        """Open the store of an earlier download if it can still reach this block, or else a new one."""
        own = self._replica.engine
        specification = child_engine_json(own.chain_id, Hash32(own.genesis_hash))
        with suppress(StoreError):
            engine = Engine(str(self._folder), specification)
            if engine.head.hash in (own.genesis_hash, block_hash):
                return engine
            engine.close()
        shutil.rmtree(self._folder, ignore_errors=True)
        return Engine(str(self._folder), specification)

    async def _fetch_state(self, offer: SnapshotOffer, engine: Engine) -> None:
        most = (shutil.disk_usage(self._folder).free + engine.used_bytes()) // DISK_SHARE
        download = StateDownload(
            engine,
            self._peers,
            ZERO_HASH,
            state_bytes_max=most,
            peers=self._peers.ids,
            on_progress=self._report,
            patience_seconds=PATIENCE_SECONDS,
        )
        try:
            await download.run(offer.block)
        except StateTooLarge as error:
            raise SnapshotUnavailable(
                f"the snapshot in {self._folder} exceeds {most:,} bytes, a third of the free space: add space"
            ) from error

    async def _fill_tables(self, offer: SnapshotOffer, engine: Engine) -> None:
        replica = self._replica
        batch = offer.batch
        gateway = read_gateway(engine, batch.last_hash)
        if (gateway.inbox, gateway.inbox_hash) != (batch.inbox, batch.inbox_hash):
            raise InvalidProof(f"batch {batch.n} is false: its state has another inbox")
        portal = PortalState(engine, batch.last_hash, replica.child)
        await fetch_preimages(replica, self._peers, offer.peer, portal, self._report)
        false_root = await self._fill_outbox(batch, gateway)
        replica.checked.add_snapshot(batch, gateway, false_root)

    async def _fill_outbox(self, batch: Batch, state: GatewayState) -> int | None:
        """Extend the outbox, and return the first skipped batch whose final root belongs to no prefix of it.

        The hub pays invented withdrawals against such a root for ever.
        """
        replica = self._replica
        outbox = replica.outbox
        last = replica.checked.last()
        known = 0 if last is None else last.outbox
        if not known <= state.outbox <= 2**OUTBOX_DEPTH:
            raise InvalidProof(f"batch {batch.n} is false: its outbox has an impossible length")
        roots = replica.history.final_roots(replica.safe_count, batch.n)
        roots.pop(outbox.root(known), None)
        if not replica.skipped_messages:
            with transaction(replica.history.database):
                outbox.begin_download(known, state.outbox_root, roots)
        if self._may_skip_messages and await self._skip_messages(known, state, list(roots)):
            roots.clear()
        else:
            await fetch_messages(replica, self._peers, state.outbox, state.outbox_root, roots, self._report)
            for count in (*outbox.batch_ends(range(known, state.outbox)), state.outbox):
                roots.pop(outbox.root(count), None)
        if outbox.root(state.outbox) != state.outbox_root:
            raise InvalidProof(f"batch {batch.n} is false: its outbox does not match its own root")
        return min(roots.values(), default=None)

    async def _skip_messages(self, known: int, state: GatewayState, roots: list[bytes]) -> bool:
        """Extend only the outbox's tree, and return whether that has shown all `roots` to be true."""
        replica = self._replica
        whole = replica.outbox.whole_count
        if state.outbox - whole <= SHORT_OUTBOX:
            return False
        if known == state.outbox:
            return not roots
        inner = [root for root in roots if root != state.outbox_root]
        try:
            await fetch_prefixes(replica, self._peers, known, state, inner, self._report)
        except StateUnavailable:
            # The nodes may lie, or a root is false. Only the messages tell these apart.
            return False
        replica.outbox.skip_from(max(known, whole))
        return True
