"""Notices peers whose final chain contradicts this node's. Such a *split* never heals by itself.

A peer's status is only a claim, and the remedy gives up final blocks. So a split counts as *established* only
on one of three grounds:

- The peer is a registered miner's node, on a network that is not public.
- Most of the nodes that this node's settings name make the claim.
- Over a third of the weight of a recent checkpoint of this node has signed the other chain's step.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

import structlog

from noria._core import NoriaError
from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.miner_list import read_miner_peers
from noria.chain.blocks.store import BlockStoreError
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.step_store import StepStore
from noria.light.anchors import read_anchor
from noria.light.checkpoints import is_recent, trust_epochs
from noria.light.errors import LightError
from noria.light.step_messages import LAST_EPOCH, Wanted
from noria.light.steps import Step, is_signed_by_a_third
from noria.network.errors import TransportError
from noria.network.joining.steps import StepFollower
from noria.network.messages import PeerStatus
from noria.network.peers import PeerId
from noria.network.topics import REQUEST_SECONDS, Topics
from noria.network.transport import TransportProtocol
from noria.node.sync.final_chains import FinalChains
from noria.primitives.concurrency.background import loop_time

PEERS_MAX: Final = 256
"""Statuses that wait for a check, and strangers' claims that are kept. A new peer ID costs nothing."""
ROUND_SECONDS: Final = 1.0
AGREED_SECONDS: Final = 60.0
"""Time in which a peer that has agreed is not asked for a block again. A node that syncs needs its line."""
STRANGER_SECONDS: Final = 10.0
"""Time between two requests to strangers. An invented step can take seconds to decode."""
KEPT_SECONDS: Final = 86_400.0
"""How long a finding outlasts the peer's last status. That covers a ban, and a machine's night."""
SHOWN_MAX: Final = 4
CLAIMED: Final = (
    "a peer claims to have finalised another chain, but has not proven it. Anybody can claim that, so change "
    "nothing unless `noria chain checkpoint` differs on a node that you trust"
)

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class _Rival:
    """A peer on another final chain. `is_credible` says that it is a member or has sent a proof."""

    seconds: float
    is_credible: bool


class SplitWatch:
    """Compares the statuses that it hears with the node's final chain, while `run` runs.

    `steps` holds the node's own checkpoints, and `named` returns its bootstrap peers and seeds.
    """

    def __init__(
        self,
        transport: TransportProtocol,
        topics: Topics,
        chain: ConsensusChain,
        access: ChainAccess,
        steps: StepStore,
        named: Callable[[], Collection[PeerId]],
    ) -> None:
        self._chain = chain
        self._access = access
        self._steps = steps
        self._named = named
        self._chains = FinalChains(chain.rules, chain.store, transport, topics)
        self._follower = StepFollower(chain.rules, transport, lambda: chain.clock.milliseconds() / 1000)
        self._waiting: dict[PeerId, PeerStatus] = {}
        self._rivals: dict[PeerId, _Rival] = {}
        self._members: Collection[str] = ()
        self._agreed: dict[PeerId, float] = {}
        self._turn = 0
        self._heard = asyncio.Event()
        self._asked_seconds = -math.inf

    def hear(self, peer: PeerId, status: PeerStatus) -> None:
        """Note a peer's status."""
        if not status.final_epoch or status.final_root in self._chain.tree:
            self._waiting.pop(peer, None)
            self._rivals.pop(peer, None)
        elif len(self._waiting) < PEERS_MAX or peer in self._waiting or self._is_known(peer):
            self._waiting[peer] = status
            self._heard.set()

    def rivals(self) -> list[PeerId]:
        """Return the peers with which a split is established, connected or not."""
        if not (found := self._current()):
            return []
        named = set(self._named())
        most_agree = 2 * len(named.intersection(found)) > len(named)
        return sorted(
            peer for peer, each in found.items() if each.is_credible or (most_agree and peer in named)
        )

    def excuses(self, peer: PeerId) -> bool:
        """Return whether a peer is a member on another chain. A ban for its votes would keep it there."""
        return peer in self._rivals and peer in self._members

    @property
    def problem(self) -> str | None:
        """The description of an established split, with the remedy."""
        if not (rivals := self.rivals()):
            return None
        more = f" and {len(rivals) - SHOWN_MAX} more" if len(rivals) > SHOWN_MAX else ""
        return (
            f"the network has split: {', '.join(rivals[:SHOWN_MAX])}{more} finalised another chain than this "
            "node. Agree with the other owners which chain stays. On each machine of the other chain, run "
            "`noria network rejoin PEER` with a node of the one that stays"
        )

    def to_json(self) -> dict[str, Any] | None:
        """Return the field ``split`` of ``noria_status``. A mere claim names no peer to follow."""
        if not self._current():
            return None
        rivals = self.rivals()
        return {"text": self.problem or CLAIMED, "established": bool(rivals), "peers": rivals}

    async def run(self) -> None:
        """Check the statuses that the node's recent blocks do not explain, until cancelled."""
        while True:
            await self._heard.wait()
            self._heard.clear()
            before = self.problem
            try:
                await self._round()
            except (NoriaError, BlockStoreError, ChainAccessError) as error:
                _log.debug("finality_not_compared", reason=str(error))
            if self.problem and not before:
                _log.error("network_split", reason=self.problem)
            await asyncio.sleep(ROUND_SECONDS)

    def _current(self) -> dict[PeerId, _Rival]:
        oldest = self._follower.wall() - KEPT_SECONDS
        return {peer: each for peer, each in list(self._rivals.items()) if each.seconds > oldest}

    def _is_known(self, peer: PeerId) -> bool:
        return peer in self._members or peer in self._named()

    async def _round(self) -> None:
        if not self._chain.execution.spec.is_public:
            self._members = await read_miner_peers(self._access)
        self._rivals = self._current()
        waiting = self._waiting
        self._waiting = {}
        self._agreed = {peer: at for peer, at in self._agreed.items() if loop_time() < at + AGREED_SECONDS}
        due = [peer for peer in waiting if peer not in self._agreed]
        asked = set(filter(self._is_known, due))
        strangers = [peer for peer in due if peer not in asked]
        if strangers and loop_time() >= self._asked_seconds + STRANGER_SECONDS:
            self._asked_seconds = loop_time()
            # In turns, so that no stranger can use up every request.
            self._turn += 1
            asked.add(strangers[self._turn % len(strangers)])
        await asyncio.gather(*(self._check(peer, waiting[peer], may_ask=peer in asked) for peer in waiting))

    async def _check(self, peer: PeerId, status: PeerStatus, *, may_ask: bool) -> None:
        differs = await self._chains.differ(peer, status, may_ask=may_ask)
        if differs is None:
            return
        if not differs:
            if may_ask and status.final_epoch > self._chain.tree.final.epoch:
                self._agreed[peer] = loop_time()
            self._rivals.pop(peer, None)
            return
        is_credible = peer in self._members or (peer in self._rivals and self._rivals[peer].is_credible)
        if may_ask and not is_credible:
            is_credible = await self._proves_split(peer)
        # Proofs are rationed, and there are few known peers, so they need no limit of their own.
        if is_credible or self._is_known(peer) or len(self._rivals) < PEERS_MAX:
            self._rivals[peer] = _Rival(self._follower.wall(), is_credible)

    async def _proves_split(self, peer: PeerId) -> bool:
        with suppress(LightError, TransportError, TimeoutError):
            async with asyncio.timeout(REQUEST_SECONDS):
                # A later step may be a true one of this chain, which the node has not reached yet.
                step = await self._follower.step(peer, Wanted(1, self._chain.tree.final.epoch))
            return step is not None and await asyncio.to_thread(self._is_proof, step)
        return False

    def _is_proof(self, step: Step) -> bool:
        if not self._chains.contradicts(step.anchor.checkpoint):
            return False
        rules = self._chain.rules
        newest, _ = self._steps.newest(Wanted(1, LAST_EPOCH, anchor_only=True))
        # The other side's miners may have become inactive on this chain, so an old checkpoint counts too.
        oldest, _ = self._steps.step_after(self._chain.status.epoch - trust_epochs(rules.parameters)) or (
            b"",
            b"",
        )
        anchors = [read_anchor(rules, data) for data in (newest, oldest) if data]
        recent = [anchor for anchor in anchors if is_recent(rules, anchor.keys_epoch, self._follower.wall())]
        return any(is_signed_by_a_third(rules, anchor, step) for anchor in recent)
