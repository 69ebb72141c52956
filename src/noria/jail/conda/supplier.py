"""The way on which the archives of conda packages reach a machine."""

from __future__ import annotations

import threading
from collections.abc import Callable
from pathlib import Path
from typing import Protocol


class ArchiveSupplier(Protocol):
    """A source of archives, such as the channels' servers, or a miner for its agents."""

    def fetch_archive(self, stop: threading.Event, line: str, file: Path, check: Callable[[], None]) -> None:
        """Write the archive of a lock's line to the new `file`, for the call that `stop` ends.

        Call `check` often, which bounds time and size. Raise `MachineFailure` if the archive does not come.
        The caller compares the hash.
        """
