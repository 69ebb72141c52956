"""The load, memory, disk and sensors of the node's machine. A value that is not offered is None."""

from __future__ import annotations

import os
import shutil
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import psutil

from noria.node.storage.node_folder import NodeFolder
from noria.primitives.system import is_linux
from noria.primitives.system.limits import free_memory_bytes, total_cores, total_memory_bytes
from noria.primitives.times import DAY_SECONDS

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
        return {
            "cores": total_cores(),
            "load": _load(),
            "memoryBytes": total_memory_bytes(),
            "memoryFreeBytes": free_memory_bytes(),
            "diskBytes": disk.total,
            "diskFreeBytes": disk.free,
            "storeBytes": size,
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
