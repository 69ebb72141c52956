"""Fills the empty stores of a new node from a final checkpoint.

The block store gets the checkpoint first, and the engine's last transaction completes the start. Until then
the engine is at genesis, so a node that was killed can continue, take a newer checkpoint or replay.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import structlog

from noria._core import Engine
from noria.chain.blocks.store import BlockStore
from noria.chain.step_store import keep_steps
from noria.consensus.slots import epoch_of, first_slot
from noria.consensus.snapshot_encoding import encode_snapshot
from noria.consensus.validity import ChainRules
from noria.consensus.votes.messages import Checkpoint
from noria.execution.spec.chain_spec import ChainSpec
from noria.light.anchors import Anchor
from noria.light.checkpoints import format_checkpoint, is_recent, require_recent
from noria.light.errors import ConflictingFinality, DisputedCheckpoint, LightError
from noria.light.genesis import genesis_anchor
from noria.network.joining.first_checkpoint import establish
from noria.network.joining.steps import Findings, Followed, StepFollower
from noria.network.peers import PeerId
from noria.network.state.download import STATE_BYTES_MAX, Progress, StateDownload
from noria.network.state.errors import StateUnavailable
from noria.network.state.sources import Sources
from noria.network.topics import Topics
from noria.network.transport import TransportProtocol
from noria.node.errors import ChainMismatch
from noria.node.sync.checkpoint.messages import decode_proof, protocols
from noria.node.sync.checkpoint.old_blocks import OldBlocks
from noria.node.sync.checkpoint.snapshots import check_snapshots
from noria.primitives.errors import NodeError

YOUNG_BLOCKS: Final = 1_024
"""A node replays a shorter chain, which takes seconds."""
PEERS_SECONDS: Final = 10.0
"""Time for the first peer to connect, after which the node replays."""
REQUIRED_SECONDS: Final = 60.0
"""The same for a node that must not replay."""
SETTLE_SECONDS: Final = 2.0
"""Further time for the other bootstrap peers."""
PATIENCE_SECONDS: Final = 30.0
"""Time for peers to deliver anything, and for a newer checkpoint to become final."""
ATTEMPTS_MAX: Final = 3
"""Attempts that add nothing to the state, after which the node stops."""
REPORT_SECONDS: Final = 2.0
POLL_SECONDS: Final = 0.05

_log = structlog.get_logger(__name__)


class CannotJoin(NodeError):
    """The node must start at a checkpoint, but cannot prove one or get its state."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartOptions:
    """The user's choices for a new folder.

    Attributes
    ----------
    given, packaged
        The checkpoint in the settings, and the one in the network's folder.
    replays
        Whether to replay from genesis.
    only_peer
        The node whose chain the user has chosen after a split. Its word replaces every checkpoint.
    state_bytes_max
        Size of the state above which the download stops.
    """

    given: Checkpoint | None = None
    packaged: Checkpoint | None = None
    replays: bool = False
    only_peer: PeerId | None = None
    state_bytes_max: int = STATE_BYTES_MAX


@dataclass(kw_only=True)
class CheckpointStart:
    """Prepares a node's stores before it opens its chains.

    Attributes
    ----------
    engine, path
        The open engine, and the block store's file.
    spec, rules, wall
        The chain, and a clock in Unix seconds.
    transport, topics
        The node's transport and protocol names.
    sources
        Returns the peers that the user has named, connected or not. Only they can vouch for a checkpoint.
    options, progress
        The user's choices, and the receiver of lines for the user.
    """

    engine: Engine
    path: Path
    spec: ChainSpec
    rules: ChainRules
    wall: Callable[[], float]
    transport: TransportProtocol
    topics: Topics
    sources: Callable[[], Sequence[PeerId]]
    options: StartOptions
    progress: Callable[[str], None]
    _reported_at: float = field(default=-math.inf, init=False)
    _loaded: float = field(default=0.0, init=False)

    async def run(self) -> None:
        """Start a new folder at a checkpoint, unless it is to replay. Leave any other folder unchanged.

        Raises
        ------
        CannotJoin, StateTooLarge
            If the node can neither start at a checkpoint nor replay instead.
        ChainMismatch
            If the folder's chain contradicts the given checkpoint.
        """
        with closing(BlockStore(self.path, self.rules.genesis_root)) as store:
            begun = next(store.final_checkpoints(), None)
            # Blocks above a checkpoint make it final. Only an interrupted start leaves it alone in the store.
            is_new = len(store.final_range(1, 2)) <= 1 and next(store.not_final(), None) is None
            if self.engine.head.number or not is_new:
                self._compare(store)
                return
            try:
                followed = None if self.options.replays else await self._choose(begun)
                if followed is not None:
                    await self._join(store, followed)
                elif begun is not None:
                    store.clear()
            except LightError as error:
                raise CannotJoin(str(error)) from error

    def _compare(self, store: BlockStore) -> None:
        if (given := self.options.given) is None:
            return
        final = next(store.final_checkpoints(), None)
        own = None
        if final is not None and given.epoch <= final.epoch:
            own = store.last_final_before(first_slot(self.rules.parameters, given.epoch))
        if own is not None and own.root != given.root:
            raise ChainMismatch(
                f"{self.path.parent} has finalised 0x{own.root.hex()}, not the given checkpoint:"
                " check its source, or use a new folder"
            )
        if store.block(given.root) is None:
            self.progress("the checkpoint applies only to a new folder: this node continues its own chain")

    async def _choose(self, begun: Checkpoint | None) -> Followed | None:
        """Return the newest proven checkpoint, or `None` to replay."""
        rules = self.rules
        given = self.options.given
        if given is not None:
            require_recent(rules, given.epoch, self.wall())
        packaged = max(filter(None, (begun, self.options.packaged)), default=None)
        is_bound = (
            packaged is not None and packaged.epoch > 0 and is_recent(rules, packaged.epoch, self.wall())
        )
        # A replay would ignore a trusted checkpoint, or discard a download.
        is_required = given is not None or is_bound or begun is not None or bool(self.options.only_peer)
        slots = (self.wall() - rules.genesis_seconds) / rules.parameters.slot_seconds
        # A slot adds at most one block to a chain, so this chain is short without asking a peer.
        if slots < YOUNG_BLOCKS and not is_required:
            return None
        await self._await_peers(REQUIRED_SECONDS if is_required else PEERS_SECONDS)
        try:
            followed = await self._establish(given=given, packaged=packaged)
        except LightError as error:
            if is_required or isinstance(error, ConflictingFinality | DisputedCheckpoint):
                raise
            self.progress(f"replaying the chain from its first block, because {error}")
            return None
        return followed if followed.anchor.payload.number >= (1 if is_required else YOUNG_BLOCKS) else None

    async def _establish(
        self,
        *,
        given: Checkpoint | None = None,
        known: Anchor | None = None,
        packaged: Checkpoint | None = None,
    ) -> Followed:
        follower = StepFollower(self.rules, self.transport, self.wall)
        if (peer := self.options.only_peer) is not None:
            if (anchor := await follower.claim(peer, None, Findings())) is None:
                raise CannotJoin(
                    f"{peer}, whose chain this node is to rejoin, shows no checkpoint: restart that node, "
                    "which also ends its bans, or name another one to `noria network rejoin`"
                )
            return await follower.follow(anchor, [peer])
        header = self.engine.header(self.engine.genesis_hash)
        assert header is not None
        return await establish(
            follower,
            self._peers(),
            sources=self.sources(),
            genesis=genesis_anchor(self.rules, self.spec, header.rlp()),
            given=given,
            known=known,
            packaged=packaged,
        )

    async def _await_peers(self, seconds: float) -> None:
        self.progress(f"asking peers for a recent checkpoint, for up to {seconds:g} s")
        now = asyncio.get_running_loop().time
        until = now() + seconds
        while now() < until:
            named = set(self.sources())
            connected = set(self._peers())
            if connected and (named <= connected or self.options.only_peer):
                return
            if named & connected:
                until = min(until, now() + SETTLE_SECONDS)
            await asyncio.sleep(POLL_SECONDS)

    async def _join(self, store: BlockStore, followed: Followed) -> None:
        failures = 0
        while True:
            loaded = self._loaded
            try:
                await self._fetch(store, followed)
                return
            except StateUnavailable as error:
                _log.warning("state_unavailable", epoch=followed.anchor.checkpoint.epoch, reason=str(error))
                # Stored parts stay, so an attempt that has added to the state is no failure.
                if self._loaded <= loaded:
                    failures += 1
                if failures == ATTEMPTS_MAX:
                    raise CannotJoin(f"{error}, or try --full") from error
            self.progress(f"no peer serves the state of epoch {followed.anchor.checkpoint.epoch}: moving on")
            followed = await self._after(followed)

    async def _after(self, old: Followed) -> Followed:
        """Return a newer checkpoint, or the same one if none becomes final soon."""
        now = asyncio.get_running_loop().time
        until = now() + PATIENCE_SECONDS
        while now() < until:
            new = await self._establish(known=old.anchor)
            if new.anchor.checkpoint != old.anchor.checkpoint:
                return new
            await asyncio.sleep(SETTLE_SECONDS)
        return old

    async def _fetch(self, store: BlockStore, followed: Followed) -> None:
        def report(state: Progress) -> None:
            self._loaded, now = max(self._loaded, state.fraction), asyncio.get_running_loop().time()
            if now >= self._reported_at + REPORT_SECONDS:
                self._reported_at = now
                self.progress(f"{followed}; {state}")

        anchor = followed.anchor
        genesis_root = self.rules.genesis_root
        payload = await self._store_checkpoint(store, anchor)
        await asyncio.to_thread(keep_steps, self.path, genesis_root, followed.steps)
        await StateDownload(
            self.engine,
            self.transport,
            genesis_root,
            state_bytes_max=self.options.state_bytes_max,
            peers=self._peers,
            on_progress=report,
        ).run(payload)
        _log.info("started_at_checkpoint", checkpoint=format_checkpoint(anchor.checkpoint))
        self.progress(f"state loaded: following the chain from block {anchor.payload.number:,}")

    async def _store_checkpoint(self, store: BlockStore, anchor: Anchor) -> bytes:
        """Store the block and its snapshots, which peers prune before its state. Return the payload."""
        rules = self.rules
        epoch = anchor.checkpoint.epoch
        root = anchor.checkpoint.root
        sources = Sources(self.transport, self._peers, PATIENCE_SECONDS)
        sources.turn_to(f"the state of epoch {epoch}")
        snapshots = await sources.fetch(
            protocols(rules.genesis_root).snapshots,
            root,
            lambda answer: check_snapshots(
                self.spec, rules.genesis_root, anchor.payload_rlp, decode_proof(answer)
            ),
        )
        # Epochs 0 and 1 have the same rows.
        proposers = snapshots[max(epoch_of(rules.parameters, anchor.slot), 1)]
        blocks = OldBlocks(sources, self.topics, rules, store)
        (received,) = await blocks.ancestry(root, 1, proposers)
        stored, body = await blocks.record(received)
        store.begin_at(epoch, stored, body, {each: encode_snapshot(rows) for each, rows in snapshots.items()})
        return received.block.payload

    def _peers(self) -> list[PeerId]:
        """Return the directly connected peers: named ones first, then those that this node has dialled."""
        named = self.sources()
        peers = [info for info in self.transport.peers() if not info.relayed]
        peers = [info for info in peers if self.options.only_peer in (None, info.peer)]
        return [
            info.peer for info in sorted(peers, key=lambda info: (info.peer not in named, not info.outbound))
        ]
