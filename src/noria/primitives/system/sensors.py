"""The machine's load, temperature and battery, or None. `root` is the folder with ``proc`` and ``sys``."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any, Final

from noria.primitives.system import is_linux

_PLAUSIBLE_MILLIDEGREES: Final = range(1, 125_000)
"""Unconnected sensors report values such as 0 or 127 °C."""


def load(root: Path) -> float | None:
    """Return the load average of the last minute."""
    try:
        return float((root / "proc/loadavg").read_text().split()[0]) if is_linux() else os.getloadavg()[0]
    except (OSError, IndexError):
        return None


def celsius(root: Path) -> float | None:
    """Return the highest temperature that Linux reports."""
    if not is_linux():
        return None
    readings = map(_text, root.glob("sys/class/hwmon/*/temp*_input"))
    values = [int(text) for text in readings if text.isdecimal() and int(text) in _PLAUSIBLE_MILLIDEGREES]
    return max(values) / 1000 if values else None


def battery(root: Path) -> dict[str, Any] | None:
    """Return ``percent`` and ``charging`` of the machine's own battery, on Linux."""
    if not is_linux():
        return None
    for supply in sorted(root.glob("sys/class/power_supply/*")):
        percent = _text(supply / "capacity")
        # The battery of a mouse has the scope "Device".
        is_own = _text(supply / "type") == "Battery" and _text(supply / "scope") != "Device"
        if is_own and percent.isdecimal():
            return {"percent": int(percent), "charging": _text(supply / "status") != "Discharging"}
    return None


def _text(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""
