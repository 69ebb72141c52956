"""Decide whether a unit that waits for an upload should go to an idle miner instead.

Its order has not left, so such a *handover* pays no miner twice. The upload stops once no unit needs it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Protocol, TypeVar

from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.units import WorkUnit
from noria.network.config import FLOOR_BYTES_PER_SECOND

SOONER_FACTOR: Final = 4.0
"""The data must arrive so many times sooner. Rates are rough, and the bytes already sent are lost."""
HANDOVERS_MAX: Final = 3
"""Most handovers of a unit for each of its replicas. Two miners could otherwise pass it to and fro."""
WARMING_SECONDS: Final = 1.0
"""The rate of a younger transfer says little, because its window is still growing."""


class UploadReceiver(Protocol):
    """A miner of a verified or a native job. It has confirmed the `uploaded` blobs in this session."""

    channel: MinerChannel
    uploaded: set[bytes]


Receiver = TypeVar("Receiver", bound=UploadReceiver)


def quicker_miners(unit: WorkUnit, holder: Receiver, idle: Iterable[Receiver]) -> list[Receiver]:
    """Return the idle miners that would have a unit's data much sooner than its holder, the soonest first."""
    seconds = {
        each: missing_bytes(unit, each) / max(FLOOR_BYTES_PER_SECOND, _rate(each))
        for each in idle
        if not each.channel.up.transfers
    }
    if not seconds:
        return []
    limit = _seconds_left(unit, holder) / SOONER_FACTOR
    return sorted((each for each in seconds if seconds[each] < limit), key=seconds.__getitem__)


def _seconds_left(unit: WorkUnit, holder: UploadReceiver) -> float:
    """Return a low estimate of a unit's wait for the running upload, which may be that of another unit."""
    flow = holder.channel.up
    if not flow.transfers:
        return 0.0
    transfer = flow.transfers[0]
    size = max(transfer.size, missing_bytes(unit, holder)) - transfer.moved
    is_warming = flow.line.clock() - transfer.began_at < WARMING_SECONDS
    return size / max(FLOOR_BYTES_PER_SECOND, flow.line.best_rate if is_warming else _rate(holder))


def _rate(miner: UploadReceiver) -> float:
    return miner.channel.line.up.rate_of(miner.channel.up)


def missing_bytes(unit: WorkUnit, miner: UploadReceiver) -> int:
    """Return about how much of a unit's data a miner lacks."""
    size = sum(len(part.data) for part in unit.parts if part.blob not in miner.uploaded)
    latest = miner.channel.latest_folder
    if unit.folder is None or (latest is not None and latest.id == unit.folder_id):
        return size
    folder = unit.folder.folder
    if latest is None:
        return size + folder.size
    return size + sum(folder.chunks[chunk] for chunk in folder.chunks.keys() - latest.chunks.keys())
