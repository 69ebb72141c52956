"""Metrics of a node in Prometheus' text format."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from prometheus_client import CollectorRegistry, ProcessCollector
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest
from prometheus_client.registry import Collector

from noria.consensus.slots import epoch_of
from noria.consensus.validity import finality_in
from noria.market.standing import StandingState
from noria.node.services.market_metrics import market_metrics
from noria.node.sync.progress import sync_progress
from noria.primitives.types import NOR

if TYPE_CHECKING:
    from noria.chain.consensus_chain import ConsensusChain
    from noria.node.full import FullNode

PREFIX: Final = "noria_"


class NodeCollector(Collector):
    """Reads metrics from the node's services on each scrape. It keeps no counters of its own."""

    def __init__(self, node: FullNode, awaited: Iterable[Metric] = ()) -> None:
        self._node = node
        self._awaited = awaited

    def collect(self) -> Iterable[Metric]:
        """Yield the current value of every metric."""
        yield from self._chain()
        yield from self._peers()
        yield from self._miner()
        yield from self._awaited

    def _chain(self) -> Iterator[Metric]:
        chain = self._node.chain
        at = chain.status
        sync = self._node.sync
        yield _gauge("slot", "Slot by the clock.", at.slot)
        yield _gauge("epoch", "Epoch by the clock.", at.epoch)
        yield _gauge("head_slot", "Slot of the head.", at.head_slot)
        yield _gauge("head_height", "Blocks since genesis.", at.head_height)
        yield _gauge("justified_epoch", "Last justified epoch.", at.justified.epoch)
        yield _gauge("finalised_epoch", "Last final epoch.", at.finalised.epoch)
        yield _gauge("blocks_waiting", "Blocks in the import queue.", at.waiting)
        is_syncing = sync_progress(self._node) is not None
        yield _gauge("syncing", "1 while the node catches up with its peers.", int(is_syncing))
        yield _gauge("sync_goal_height", "Highest head that a peer has claimed.", sync.goal)
        yield _gauge("mempool_transactions", "Transactions in the mempool.", len(chain.execution.mempool))
        yield _gauge(
            "clock_ahead_seconds", "Median clock offset from peers.", sync.clocks.ahead_seconds or 0.0
        )
        states = GaugeMetricFamily(
            PREFIX + "certificates",
            "Certificates of recent blocks by check state.",
            labels=["state"],
        )
        for state, count in chain.checker.counts().items():
            states.add_metric([state.value.replace(" ", "_")], count)
        yield states
        yield _gauge("refuted_blocks", "Non-final blocks with a refuted certificate.", len(chain.refuted))

    def _peers(self) -> Iterator[Metric]:
        node = self._node
        peers = node.transport.peers()
        policy = node.discovery.outbound
        outbound = policy.count(peers) + sum(info.peer in policy.seeds for info in peers)
        yield _gauge("peers", "Connected peers.", len(peers))
        yield _gauge("peers_outbound", "Seeds, and dialled peers up to two per address group.", outbound)
        yield _gauge("seeds", "Seeds other than this node.", len(policy.seeds - {node.transport.peer_id}))
        dropped = node.discovery.evictor.dropped
        yield CounterMetricFamily(PREFIX + "peers_dropped", "Peers dropped to make room.", value=dropped)
        yield _gauge("peers_banned", "Banned peers.", len(node.transport.bans()))
        transport = GaugeMetricFamily(PREFIX + "transport", "Transport statistics.", labels=["name"])
        for name, value in node.transport.statistics().items():
            transport.add_metric([name], value)
        yield transport
        messages = CounterMetricFamily(
            PREFIX + "gossip_messages",
            "Messages by topic and validation outcome.",
            labels=["topic", "finding"],
        )
        for (topic, outcome), count in sorted(node.gossip.counts.items()):
            messages.add_metric([topic, outcome], count)
        yield messages

    def _miner(self) -> Iterator[Metric]:
        if self._node.miner is None:
            return
        status = self._node.miner.status
        yield _gauge("miner_signing_held", "1 while the miner holds its signing.", int(bool(status.held)))
        for name, text, value in (
            ("miner_blocks", "Blocks made since the start.", status.blocks),
            ("miner_votes", "Votes cast since the start.", status.votes),
            ("miner_slots_lost", "Slots won without a block since the start.", status.lost),
        ):
            yield CounterMetricFamily(PREFIX + name, text, value=value)
        if (standing := self._node.standing) is None:
            return
        yield _gauge("miner_bond_nor", "The miner's active bond.", standing.bond / NOR)
        states = GaugeMetricFamily(PREFIX + "miner_standing", "1 for the miner's state.", labels=["state"])
        for state in StandingState:
            states.add_metric([state.name.lower()], int(state is standing.state))
        yield states


async def render(node: FullNode) -> tuple[str, bytes]:
    """Return the content type and the text of all node and process metrics."""
    fleet = None if node.fleet is None else node.fleet.fleet.snapshot()
    market = [] if node.market is None else await market_metrics(node.market, fleet)
    free_bytes = await asyncio.to_thread(node.disk.free_bytes)
    disk = _gauge("disk_free_bytes", "Free space on the fullest disk of the node's data.", free_bytes)
    votes = _gauge(
        "voting_share", "Share of the weight that voted in the last epoch.", await voting_share(node.chain)
    )
    registry = CollectorRegistry(auto_describe=False)
    registry.register(NodeCollector(node, [disk, votes, *market]))
    ProcessCollector(registry=registry)
    return CONTENT_TYPE_LATEST, generate_latest(registry)


async def voting_share(chain: ConsensusChain) -> float | None:
    """Return the share of the voting weight whose votes for the last epoch are on the head's chain.

    Of two snapshots, the smaller share counts. Return `None` if that epoch has no vote, or if the node lacks
    its voting set.
    """
    parameters = chain.rules.parameters
    head = chain.head
    head_epoch = epoch_of(parameters, head.node.slot)
    epoch = max(chain.status.epoch, head_epoch)
    # Epochs without a block get empty tallies, so a halted chain does not keep its last good share.
    state = finality_in(chain.rules, head.state, epoch)
    tally = next((each for each in state.tallies if each.target.epoch == epoch - 1), None)
    if tally is None:
        return None
    voters = await asyncio.to_thread(chain.tree.voting_set, head.root, tally)
    if voters is None or not voters.rows:
        return None
    return float(voters.share(tally.bits))


def _gauge(name: str, text: str, value: float | None) -> GaugeMetricFamily:
    """Return a gauge, which has no sample if its value is unknown."""
    return GaugeMetricFamily(PREFIX + name, text, value=value)
