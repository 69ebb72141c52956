"""Joins the listings of one running node."""

from __future__ import annotations

import os
import shutil
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import psutil

from noria.bindings.market.events import address_topic
from noria.bindings.market.views import read_floor_price, read_miner_terms
from noria.chain.certificates.check_queue import CheckState
from noria.chain.consensus_chain import ConsensusChain
from noria.execution.contract import JobMarket
from noria.execution.system_contracts import JOB_MARKET
from noria.network.joining.file_sources import Locator, source_urls
from noria.network.joining.network_file import NetworkFile
from noria.node.explorer import events
from noria.node.explorer.jobs import OpenJobs
from noria.node.explorer.miners import MinerListing
from noria.node.explorer.reader import ChainReader
from noria.node.storage.native_storage import read_usage
from noria.node.storage.node_folder import NodeFolder
from noria.primitives.addresses import checksum_address
from noria.primitives.system import is_linux
from noria.primitives.system.limits import free_memory_bytes, total_cores, total_memory_bytes
from noria.primitives.times import DAY_SECONDS
from noria.primitives.types import Address, Hash32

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


# The load, memory, disk and sensors of the node's machine. A value that is not offered is None.


SAMPLE_SECONDS: Final = 600
"""The shortest time between two samples of the store's size."""
CELSIUS_MAX: Final = 125
"""Unconnected sensors report values such as 0 or 127 °C."""


class Machine:
    """Reads the state of the machine. Thread-safe."""

    def __init__(self, folder: NodeFolder, clock: Callable[[], float] = time.monotonic) -> None:
        self._folder = folder
        self._clock = clock
        self._lock = threading.Lock()
        self._sizes = deque([(clock(), self._store_bytes())])

    def report(self) -> dict[str, Any]:
        """Return the present values. Reads the disk."""
        disk = shutil.disk_usage(self._folder.engine)
        size = self._store_bytes()
        growth = self._growth(size)
        native = read_usage(self._folder)
        return {
            "cores": total_cores(),
            "load": _load(),
            "memoryBytes": total_memory_bytes(),
            "memoryFreeBytes": free_memory_bytes(),
            "diskBytes": disk.total,
            "diskFreeBytes": disk.free,
            "storeBytes": size,
            "nativeBytes": native and native.total_bytes,
            "nativeLimitBytes": native and native.limit_bytes,
            "growthBytesPerDay": growth,
            "diskDays": disk.free // growth if growth else None,
            "celsius": _celsius(),
            "battery": _battery(),
        }

    def _store_bytes(self) -> int:
        """Count allocated blocks, because the engine's file can be sparse."""
        blocks = self._folder.blocks
        size = 0
        for path in (*self._folder.engine.rglob("*"), *blocks.parent.glob(f"{blocks.name}*")):
            with suppress(OSError):
                size += path.stat().st_blocks * 512
        return size

    def _growth(self, size: int) -> int | None:
        """Compare with the newest sample that is a day old. A node grows much faster in its first minutes."""
        with self._lock:
            now = self._clock()
            sizes = self._sizes
            if now - sizes[-1][0] >= SAMPLE_SECONDS:
                sizes.append((now, size))
            while len(sizes) > 1 and now - sizes[1][0] >= DAY_SECONDS:
                sizes.popleft()
            then, before = sizes[0]
        return int(max(size - before, 0) * DAY_SECONDS / (now - then)) if now - then >= DAY_SECONDS else None


def _load() -> float | None:
    with suppress(OSError):
        return round(os.getloadavg()[0], 2)
    return None


def _celsius() -> float | None:
    sensors = psutil.sensors_temperatures().values() if is_linux() else ()
    readings = [sensor.current for chip in sensors for sensor in chip]
    return max((each for each in readings if 0 < each < CELSIUS_MAX), default=None)


def _battery() -> dict[str, Any] | None:
    # A container may have no folder of power supplies, and a driver may report no number.
    with suppress(OSError, ValueError, TypeError):
        if battery := psutil.sensors_battery():
            return {"percent": round(battery.percent), "charging": battery.power_plugged is not False}
    return None


# Remembers refuted blocks. They never become canonical, so no listing of the chain would show them.


REFUTATIONS_MAX: Final = 20


class Refutations:
    """The descriptions of the latest refuted blocks and of their certificates, by root and oldest first."""

    def __init__(self, chain: ConsensusChain, view: NodeView) -> None:
        self._view = view
        self.blocks: dict[bytes, dict[str, Any]] = {}
        self.certificates: dict[bytes, dict[str, Any]] = {}
        for root in chain.refuted:
            self.certificate_checked(root, CheckState.REFUTED)
        chain.check_listeners.append(self.certificate_checked)

    def certificate_checked(self, root: Hash32, state: CheckState) -> None:
        """Note a refuted block now, because finality deletes it."""
        if state is not CheckState.REFUTED:
            return
        if (block := self._view.block(root)) and (certificate := self._view.certificate(root)):
            self.blocks[root] = block
            self.certificates[root] = certificate
        for old in list(self.blocks)[:-REFUTATIONS_MAX]:
            del self.blocks[old], self.certificates[old]
