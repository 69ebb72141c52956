"""Find the installed version of a package that has several folders of metadata.

``pip install --upgrade --target`` replaces a package's files, but leaves the earlier version's ``dist-info``.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

MODULE: Final = re.compile(r"^(\w[^,\n]*\.(?:py|so)),sha256=([\w-]+)", re.MULTILINE)


def current_metadata(folders: Sequence[Path]) -> tuple[Path, bool]:
    """Return the folder whose record fits the modules on disk best, and whether no doubt remains."""
    fits = {folder: _fit(folder) for folder in folders}
    *_, second, best = sorted(folders, key=lambda folder: (fits[folder], folder.stat().st_mtime_ns))
    is_whole, _ = fits[best]
    return best, is_whole and fits[best] != fits[second]


def _fit(metadata: Path) -> tuple[bool, int]:
    """Return whether all recorded modules are on disk unchanged, and how many are."""
    record = metadata / "RECORD"
    rows = MODULE.findall(record.read_text(errors="replace")) if record.is_file() else []
    count = sum(_digest(metadata.parent / name) == digest for name, digest in rows)
    return 0 < count == len(rows), count


def _digest(path: Path) -> str:
    try:
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").digest()
    except OSError:
        return ""
    return base64.urlsafe_b64encode(digest).decode().rstrip("=")
