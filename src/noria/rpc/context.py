"""The context that every RPC method receives as its first argument."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from noria._core import Engine, Header
from noria.execution.fetched_history import require_fetched
from noria.rpc.backend import DevAccounts, FinalityTags, HeadIsFinal
from noria.rpc.errors import RpcError, server_error
from noria.rpc.inline import InlineCalls
from noria.rpc.params import BlockRef

if TYPE_CHECKING:
    from noria.execution.chain import ExecutionChain
    from noria.node.child import ChildNode
    from noria.node.explorer.explorer import Explorer
    from noria.node.view import NodeView
    from noria.rpc.backend import Backend
    from noria.rpc.config import RpcConfig
    from noria.rpc.feed import ChainFeed
    from noria.rpc.filters import Filters
    from noria.rpc.registry import Registry
    from noria.rpc.subscriptions import Subscriptions
    from noria.rpc.workers import Workers


@dataclass(slots=True)
class DevState:
    """State of the development methods.

    Attributes
    ----------
    snapshots
        Maps each snapshot number to the head hash at that time, oldest first.
    sending
        Held while ``eth_sendTransaction`` chooses a nonce and submits.
    """

    snapshots: dict[int, bytes] = field(default_factory=dict)
    last_snapshot: int = 0
    sending: asyncio.Lock = field(default_factory=asyncio.Lock)


@dataclass(slots=True)
class Services:
    """The node and the server components that all methods share."""

    chain: ExecutionChain
    engine: Engine
    version: str
    accounts: DevAccounts | None
    finality: FinalityTags
    config: RpcConfig
    workers: Workers
    inline: InlineCalls
    feed: ChainFeed
    filters: Filters
    registry: Registry
    dev: DevState | None = None
    consensus: NodeView | None = None
    explorer: Explorer | None = None
    child: ChildNode | None = None
    tip: tuple[bytes, int] | None = None
    """Cache of the suggested tip: (head hash, wei per gas)."""

    @classmethod
    def of(
        cls,
        backend: Backend,
        config: RpcConfig,
        workers: Workers,
        feed: ChainFeed,
        filters: Filters,
        registry: Registry,
    ) -> Services:
        """Combine a backend with the server components."""
        return cls(
            chain=backend.chain,
            engine=backend.chain.engine,
            version=backend.version,
            accounts=backend.accounts,
            finality=backend.finality or backend.consensus or HeadIsFinal(backend.chain),
            config=config,
            workers=workers,
            inline=InlineCalls(workers),
            feed=feed,
            filters=filters,
            registry=registry,
            dev=None if backend.accounts is None else DevState(),
            consensus=backend.consensus,
            explorer=None if backend.consensus is None else backend.consensus.explorer,
            child=backend.child,
        )

    def block_hash(self, ref: BlockRef) -> bytes | None:
        """Resolve a block reference to a hash, or ``None`` if the block is unknown.

        Raises
        ------
        RpcError
            -32000 if the reference requires a canonical block and the block is not canonical.
        HistoryRemoved
            If the reference is the number of a pruned block.
        """
        tag = ref.tag
        if tag is not None:
            # There is no pending block: transactions enter a block and are executed in one step.
            if tag in ("latest", "pending"):
                return self.chain.head.hash
            if tag == "earliest":
                return self.engine.genesis_hash
            return self.finality.safe() if tag == "safe" else self.finality.finalized()
        if ref.number is not None:
            found = self.engine.canonical_hash(ref.number)
            if found is None:
                require_fetched(self.engine, ref.number, ref.number)
                self.engine.require_block(ref.number)
            return found
        assert ref.hash is not None
        header = self.engine.header(ref.hash)
        # Below a checkpoint, the engine has headers without bodies.
        if header is None or 0 < header.number < self.engine.history_start:
            return None
        if ref.require_canonical and not self.engine.is_canonical(ref.hash):
            raise server_error("hash is not currently canonical")
        return ref.hash

    def state_hash(self, ref: BlockRef) -> bytes:
        """Resolve a block reference for a state query.

        Raises
        ------
        RpcError
            -32000 if there is no such block.
        """
        found = self.block_hash(ref)
        if found is None:
            raise unknown_block(ref)
        return found

    def number_of(self, ref: BlockRef) -> int:
        """Resolve a block reference to a number. An explicit number is returned unchecked."""
        if ref.number is not None:
            return ref.number
        return self.header(self.state_hash(ref)).number

    def header(self, block_hash: bytes) -> Header:
        """Return a header that must exist.

        Raises
        ------
        RpcError
            -32000 if it does not.
        """
        head = self.chain.head
        if block_hash == head.hash:
            return head
        found = self.engine.header(block_hash)
        if found is None:
            raise server_error("header not found")
        return found


def unknown_block(ref: BlockRef) -> RpcError:
    """Return geth's error for an unknown block."""
    return server_error("header for hash not found" if ref.hash is not None else "header not found")


@dataclass(frozen=True, slots=True)
class Context:
    """The context of one client.

    Attributes
    ----------
    node
        The node and the shared server components.
    owner
        Identifies the client for filter limits: its WebSocket connection, or its address over HTTP.
    subscriptions
        The subscriptions of a WebSocket connection, ``None`` over HTTP.
    sees_own
        Whether the client may call the methods that are meant for the node's owner.
    """

    node: Services
    owner: str
    subscriptions: Subscriptions | None = None
    sees_own: bool = False
