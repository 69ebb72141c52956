"""The future of a call that an earlier run has finished."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import nullcontext
from typing import Any, Final

import msgspec

from noria.client.files.output import FilesOnDisk
from noria.client.notebook.futures import ShownFuture
from noria.client.resume.reuse import ReusedResult
from noria.client.resume.stored import StoredResult
from noria.client.resume.tier import ResumeTier
from noria.market.call_usage import usage_in
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.text import printable
from noria.primitives.types import Wei
from noria.work.units.logs import marked


class _NoLock(nullcontext[None]):
    """A lock that does nothing, for a future that never changes. A real one would double its size."""

    def acquire(self) -> None:
        """Do nothing. `concurrent.futures.wait` calls this."""

    release = acquire


_NO_LOCK: Final[Any] = _NoLock()


class ReusedFuture(ShownFuture[Any]):
    """A finished future whose result comes from the resume folder.

    It has the properties of the executor's other futures. They describe the earlier run, except that `cost`
    is 0. A script may hold 100,000 of these, so they are kept small.
    """

    is_reused = True
    cost = Wei(0)
    attempts = 0
    checkpoint = None

    def __init__(self, reused: ReusedResult, tier: ResumeTier, name: str) -> None:
        super().__init__()
        # As objects, the receipts would be several times as large.
        self._stored = msgspec.msgpack.encode(StoredResult.of(reused.result))
        self._printed = reused.log
        self._files = reused.files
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
        return self._tier.receipt(self._name, self._known())

    @property
    def peak_memory_bytes(self) -> int | None:
        """The most memory that the native unit held, or None."""
        result = self._known()
        return usage_in(result.log, result.program).peak_memory_bytes

    @property
    def cpu_seconds(self) -> float | None:
        """The processor time of the native unit, or None."""
        result = self._known()
        return usage_in(result.log, result.program).cpu_seconds

    @property
    def log(self) -> str:
        """The unit's printed output, with control characters escaped."""
        return printable(marked(self._printed).decode("utf-8", errors="replace"))

    @property
    def files(self) -> Mapping[str, bytes]:
        """The files that the call wrote, by path."""
        return FilesOnDisk(self.paths) if self._files is None else self._files

    def stop(self) -> bool:
        """Return False, because the call has ended."""
        return False

    def _known(self) -> VerifiedResult:
        return msgspec.msgpack.decode(self._stored, type=StoredResult).result(VerifiedResult)
