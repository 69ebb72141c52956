"""Warn of calls that exceed a job's usual limits of fuel and input."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from noria.client.random_streams import UnrepeatableRandomNumbers
from noria.market.requester.lifecycle.warnings import CallRetried, UnitsWithoutWeight
from noria.primitives.voice import Once, warn

if TYPE_CHECKING:
    from noria.client.job.thread import JobThread

LIMIT_NOTICE: Final = (
    "the program got a higher fuel limit, and with it other random numbers. If it uses them, a second run "
    "may differ, and long samples are too rare: set fuel_limit or --fuel"
)


class LimitWarnings:
    """A job's warnings about calls that need more fuel or input than usual.

    Each is shown once. One that the user has turned into an error is raised every time.
    """

    def __init__(self, thread: JobThread) -> None:
        self._thread = thread
        self._shown = Once()

    def check_input(self, size: int) -> None:
        """Warn if an input of `size` bytes is too large for a certificate."""
        most = self._thread.facts.weight_bytes
        if size > most and self._thread.settings.public:
            self._no_weight(f"a call has {size:,} bytes of input", f"{most:,} bytes")

    def long_call(self, reason: str) -> None:
        """Warn that a call needs too much fuel for a certificate."""
        self._no_weight(reason, f"{self._thread.facts.number('unit_fuel_max'):,} fuel")

    def retry(self, message: str, *, is_second: bool = False) -> None:
        """Warn that a paid attempt is repeated with more fuel."""
        if self._thread.has_wages:
            topic = "second retry" if is_second else "retry"
            self._once(topic, f"{message}. Set fuel_limit or --fuel to avoid this", CallRetried)
        else:
            self.long_call(message)

    def other_random_numbers(self) -> None:
        """Warn that a higher fuel limit has changed a program's random numbers."""
        self._once("limit", LIMIT_NOTICE, UnrepeatableRandomNumbers)

    def _no_weight(self, reason: str, limit: str) -> None:
        thread = self._thread
        # With the fork, all paid work earns weight. Before it, unpinned and confidential work never does.
        if not thread.has_wages and thread.program.is_pinned and thread.job_key is None:
            message = (
                f"{reason}. Units above {limit} earn no weight, so fewer miners accept "
                "them: split the work if you can"
            )
            self._once(limit, message, UnitsWithoutWeight)

    def _once(self, topic: str, message: str, kind: type[Warning]) -> None:
        if topic not in self._shown:
            warn(message, kind)
            self._shown.claim(topic)
