"""Finds the packages of this process, which calls see on a machine that installs none."""

from __future__ import annotations

import site
import sys
from pathlib import Path


def package_folders() -> list[Path]:
    """Return the entries of the import path in which packages are installed."""
    return [Path(entry).absolute() for entry in sys.path if _holds_packages(entry)]


def _holds_packages(entry: str) -> bool:
    """Return whether a jail gets this entry of the import path, because packages are installed there."""
    folder = Path(entry).resolve()
    if entry in (*site.getsitepackages(), site.getusersitepackages()) or entry.endswith("-packages"):
        return folder.is_dir()
    # `pip install --target` takes any folder. The project's own also holds files that no call may see.
    script = getattr(sys.modules.get("__main__"), "__file__", None) or "."
    is_project = any(Path(place).resolve().is_relative_to(folder) for place in (".", script))
    return not is_project and any(folder.glob("*.dist-info/RECORD"))
