"""Joins the listings of one running node."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final

from noria.bindings.market.events import address_topic
from noria.bindings.market.views import read_floor_price, read_miner_terms
from noria.execution.contract import JobMarket
from noria.execution.system_contracts import JOB_MARKET
from noria.network.joining.file_sources import Locator, source_urls
from noria.network.joining.network_file import NetworkFile
from noria.node.explorer import events
from noria.node.explorer.jobs import OpenJobs
from noria.node.explorer.machine import Machine
from noria.node.explorer.miners import MinerListing
from noria.node.explorer.reader import ChainReader
from noria.node.explorer.refutations import Refutations
from noria.primitives.addresses import checksum_address
from noria.primitives.times import DAY_SECONDS
from noria.primitives.types import Address

if TYPE_CHECKING:
    from noria.node.full import FullNode
    from noria.node.view import NodeView

ACCOUNT_EVENTS_MAX: Final = 50
PEERS_SECONDS: Final = 30
"""How long the peer ids in the miners' registrations stay in use."""


class Explorer:
    """The listings of one full node that keep state between requests, and the summaries that combine them.

    Create it when the node has started. It watches refutations and the store's growth from then on.
    """

    def __init__(self, node: FullNode, view: NodeView) -> None:
        self._node = node
        self.reader = ChainReader(node.access, node.execution)
        self.miners = MinerListing(self.reader, node.chain.snapshot)
        self.machine = Machine(node.folder)
        self._open_jobs = OpenJobs(node.execution.engine)
        self.refutations = Refutations(node.chain, view)
        self._peers: dict[Address, str] = {}
        self._peers_expire = 0.0

    async def overview(self) -> dict[str, Any]:
        """Return the chain's totals."""
        node = self._node
        final = self._node.chain.payload_at("finalized")
        kept_days = 0 if node.config.archive else node.config.keep_blocks_days
        return {
            **await node.execution.read(self._open_jobs.count, node.execution.head.hash, final.hash),
            **(await self.miners.ranking()).totals,
            "floorPriceWei": str(await read_floor_price(node.access)),
            "finalHeight": final.number,
            "historySeconds": kept_days * DAY_SECONDS or None,
            "unreachable": await self.unreachable_miners(),
            "refuted": list(reversed(self.refutations.blocks.values())),
            "join": _join(node.follower.file),
        }

    async def unreachable_miners(self) -> list[str]:
        """Return the bonded miners without a connection, if the node would keep one to each of them."""
        node = self._node
        ranking = await self.miners.ranking()
        connected = {node.transport.peer_id, *(info.peer for info in node.transport.peers())}
        if max(len(ranking.order), len(connected) - 1) >= node.config.peers:
            return []
        if time.monotonic() >= self._peers_expire:
            terms = [await read_miner_terms(node.access, miner) for miner in ranking.order]
            self._peers = {each.miner: each.peer for each in terms if each and each.bond and each.peer}
            self._peers_expire = time.monotonic() + PEERS_SECONDS
        return [checksum_address(miner) for miner, peer in self._peers.items() if peer not in connected]

    async def account(self, address: Address) -> dict[str, Any]:
        """Return the roles of an address, and its latest jobs and assignments."""
        from noria.node.explorer import enclaves
        from noria.oracle.hub.views import has_oracle, read_feed

        access = self.reader.access
        found: dict[str, Any] = {
            "miner": await self.miners.one(address),
            "enclave": await enclaves.one(self.reader, address),
            "contract": events.CONTRACTS.get(address),
            "feed": await has_oracle(access) and await read_feed(access, address) is not None,
            "fromBlock": 0,
        }
        for name, event in (("opened", "Opened"), ("assigned", "Assigned")):
            topics = [[JobMarket.topic(event)], None, [address_topic(address)]]
            logs, first = await self.reader.newest_logs(JOB_MARKET, topics, ACCOUNT_EVENTS_MAX)
            found |= {name: events.describe(logs), "fromBlock": max(found["fromBlock"], first)}
        return found

    async def earnings_by_day(self, count: int) -> dict[str, Any] | None:
        """Return the miner's own share by day, or None if the node takes no jobs."""
        if self._node.market is None:
            return None
        days, unpaid = await self._node.market.earnings_by_day(count)
        rows = [
            {
                "day": day.isoformat(),
                "earnedWei": str(sums.earned),
                "paidWei": str(sums.paid),
                "lostWei": str(sums.lost),
                "gasWei": str(sums.gas),
                "rewardWei": str(sums.reward),
                "hostingWei": str(sums.hosting),
                "fuel": str(sums.fuel),
                "units": sums.units,
                "blocks": sums.blocks,
            }
            for day, sums in days.items()
        ]
        return {"days": rows, "unpaidWei": str(unpaid)}


def _join(file: NetworkFile | None) -> dict[str, str] | None:
    """Return what a stranger needs to join. The node's own setting is not shown: it may be a path."""
    if file is None or not (places := source_urls(file)):
        return None
    return {"network": str(Locator(places[0], file.genesis_root)), "contact": file.contact}
