"""The result of a native unit, which nobody has verified."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from noria.market.requester.verification.verified_result import VerifiedResult
from noria.work.files.source import FolderSource


@dataclass(frozen=True, slots=True)
class NativeResult(VerifiedResult):
    """A paid result with a valid receipt. `noria.native.calls` defines its output.

    Attributes
    ----------
    files
        The call's new files, in a spool on this machine; None if the job downloads none.
    release
        Call it from any thread when everything is saved. Only then does the miner forget the result, and the
        spool is deleted.
    """

    files: FolderSource | None = field(default=None, repr=False, compare=False)
    release: Callable[[], None] = field(default=lambda: None, repr=False, compare=False)
