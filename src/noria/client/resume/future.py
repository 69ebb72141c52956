"""The future of a call that an earlier run has finished."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import nullcontext
from typing import Any, Final

from noria.client.files.output import FilesOnDisk
from noria.client.notebook.futures import ShownFuture
from noria.client.resume.reuse import Reused
from noria.client.resume.tier import Tier
from noria.primitives.types import Wei
from noria.work.results.decode import printable
from noria.work.units.logs import marked


class _NoLock(nullcontext[None]):
    """Replaces the condition of a future that never changes, which would double its size."""

    def acquire(self) -> None:
        """Do nothing. `concurrent.futures.wait` calls this."""

    release = acquire


_NO_LOCK: Final[Any] = _NoLock()


class ReusedFuture(ShownFuture[Any]):
    """Has the properties of the executor's other futures. They describe the earlier run, but for `cost`."""

    is_reused = True
    cost = Wei(0)
    attempts = 0
    checkpoint = None

    def __init__(self, reused: Reused, tier: Tier, name: str) -> None:
        super().__init__()
        self._reused = reused
        self._tier = tier
        self._name = name
        self.fuel = reused.result.fuel
        self.seconds = reused.result.seconds
        self.paths = reused.paths
        self.set_result(reused.value)
        self._condition = _NO_LOCK

    @property
    def receipt(self) -> object:
        """The receipt of the unit that ran the call."""
        return self._tier.receipt(self._name, self._reused.result)

    @property
    def log(self) -> str:
        """The unit's printed output, with control characters escaped."""
        return printable(marked(self._reused.log).decode("utf-8", errors="replace"))

    @property
    def files(self) -> Mapping[str, bytes]:
        """The files that the call wrote, by path."""
        return FilesOnDisk(self.paths) if self._reused.files is None else self._reused.files

    def stop(self) -> bool:
        """Return False, because the call has ended."""
        return False
