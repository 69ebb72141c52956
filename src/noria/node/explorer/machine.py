"""The load, memory, disk and sensors of the node's machine. A value that Linux does not offer is None."""

from __future__ import annotations

import shutil
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from noria.node.storage.node_folder import NodeFolder
from noria.primitives.machine.limits import free_memory_bytes, total_cores, total_memory_bytes
from noria.primitives.times import DAY_SECONDS

SAMPLE_SECONDS: Final = 600
"""The shortest time over which the store's growth is measured."""
_PLAUSIBLE_MILLIDEGREES: Final = range(1, 125_000)
"""Unconnected sensors report values such as 0 or 127 °C."""


class Machine:
    """Reads the state of the machine whose ``proc`` and ``sys`` folders are in `root`. Thread-safe."""

    def __init__(
        self, folder: NodeFolder, root: Path = Path("/"), clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._folder = folder
        self._root = root
        self._clock = clock
        self._lock = threading.Lock()
        self._sizes = deque([(clock(), self._store_bytes())])

    def report(self) -> dict[str, Any]:
        """Return the present values. Reads the disk."""
        disk = shutil.disk_usage(self._folder.engine)
        size = self._store_bytes()
        growth = self._growth(size)
        load = _text(self._root / "proc/loadavg").split()
        return {
            "cores": total_cores(),
            "load": float(load[0]) if load else None,
            "memoryBytes": total_memory_bytes(),
            "memoryFreeBytes": free_memory_bytes(self._root),
            "diskBytes": disk.total,
            "diskFreeBytes": disk.free,
            "storeBytes": size,
            "growthBytesPerDay": growth,
            "diskDays": disk.free // growth if growth else None,
            "celsius": self._celsius(),
            "battery": self._battery(),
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
        """Compare with the newest sample that is a day old, or else with the start."""
        with self._lock:
            now = self._clock()
            sizes = self._sizes
            if now - sizes[-1][0] >= SAMPLE_SECONDS:
                sizes.append((now, size))
            while len(sizes) > 1 and now - sizes[1][0] >= DAY_SECONDS:
                sizes.popleft()
            then, before = sizes[0]
        return (
            int(max(size - before, 0) * DAY_SECONDS / (now - then)) if now - then >= SAMPLE_SECONDS else None
        )

    def _celsius(self) -> float | None:
        readings = map(_text, self._root.glob("sys/class/hwmon/*/temp*_input"))
        values = [int(text) for text in readings if text.isdecimal() and int(text) in _PLAUSIBLE_MILLIDEGREES]
        return max(values) / 1000 if values else None

    def _battery(self) -> dict[str, Any] | None:
        for supply in sorted(self._root.glob("sys/class/power_supply/*")):
            percent = _text(supply / "capacity")
            # The battery of a mouse has the scope "Device".
            if (
                _text(supply / "type") == "Battery"
                and _text(supply / "scope") != "Device"
                and percent.isdecimal()
            ):
                return {"percent": int(percent), "charging": _text(supply / "status") != "Discharging"}
        return None


def _text(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""
