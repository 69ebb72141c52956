"""Warn that a call's change to a global does not reach the later calls."""

from __future__ import annotations

import threading

from noria.client.job.warnings import warn_without_raising
from noria.work.results.notices import SandboxWarning


class DroppedGlobals:
    """Gives one executor's only warning of that."""

    def __init__(self) -> None:
        self._once = threading.Lock()

    def dismiss(self) -> None:
        """Never warn. The use of a returned object reports its changes itself."""
        self._once.acquire(blocking=False)

    def warn(self, name: str) -> None:
        """Name a variable. The result may be right, as with a cache, so no filter makes this an error."""
        if self._once.acquire(blocking=False):
            warn_without_raising(
                f"a call changed the global {name:.100}, and later calls start without that change, which a "
                "process pool's worker would keep. Set it up in initializer=, whose globals a native worker "
                "keeps, or pass each call what it needs, such as its own seed",
                SandboxWarning,
            )
