"""The future of a call in a jail, and its result."""

from __future__ import annotations

import threading
from concurrent.futures import CancelledError, Future
from dataclasses import dataclass

from noria.work.units.receipts import Status


@dataclass(frozen=True, slots=True)
class Ended:
    """The paid result of a call. `noria.jail.protocol.calls` gives the format of its output."""

    status: Status
    output: bytes
    log: bytes
    milliseconds: int
    has_raised: bool = False
    catches_sigterm: bool = False
    has_children: bool = False


class Run(Future[Ended]):
    """The future of a call in a jail.

    It fails with `MachineFailure`, or is cancelled once `stop` has ended the call's processes.

    Attributes
    ----------
    note
        What the call waits for, such as an installation; empty while it runs.
    limit_ends_at
        The monotonic time at which the call reaches its time limit; None until that has begun to count.
    """

    def __init__(self) -> None:
        super().__init__()
        self.note = ""
        self.limit_ends_at: float | None = None
        self.stopping = threading.Event()

    def stop(self) -> None:
        """Kill the call, unless it has ended."""
        self.stopping.set()

    def cancel(self) -> bool:
        """Stop the call. The future is cancelled only when its cores are free."""
        self.stop()
        return self.cancelled()

    def check(self) -> None:
        """Raise `CancelledError` if the call must stop."""
        if self.stopping.is_set():
            raise CancelledError

    def settle(self, outcome: Ended | BaseException) -> None:
        """Complete the future."""
        if isinstance(outcome, Ended):
            self.set_result(outcome)
        elif self.stopping.is_set():
            super().cancel()
            self.set_running_or_notify_cancel()
        else:
            self.set_exception(outcome)
