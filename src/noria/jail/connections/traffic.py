"""What a jail's relay has carried and refused, for the logs of the owner and of the user."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from typing import Final, TypeAlias

LISTED_MAX: Final = 16
"""The most destinations, refusals or losses in a report. A jail can cause any number of them."""

Remark: TypeAlias = tuple[str, str]
"""A name or ``name:port``, and a sentence about it with the remedy. Users read it, so it has no address."""


@dataclass(frozen=True, slots=True)
class TrafficReport:
    """The traffic of one jail in some period. It is false if nothing has happened.

    Attributes
    ----------
    sent_bytes, received_bytes
        What the jail has sent to servers, and what it has received from them.
    destinations
        The first destinations that it has reached, as ``name:port``.
    refusals
        The first lookups and connections that were refused or have failed.
    undelivered
        The first destinations whose connections were reset before all written bytes had left.
    """

    sent_bytes: int = 0
    received_bytes: int = 0
    destinations: tuple[str, ...] = ()
    refusals: tuple[Remark, ...] = ()
    undelivered: tuple[Remark, ...] = ()

    def __bool__(self) -> bool:
        return self != TrafficReport()

    def merged(self, later: TrafficReport) -> TrafficReport:
        """Return the report of both periods."""
        return TrafficReport(
            self.sent_bytes + later.sent_bytes,
            self.received_bytes + later.received_bytes,
            tuple(dict.fromkeys(self.destinations + later.destinations))[:LISTED_MAX],
            tuple(dict(self.refusals + later.refusals).items())[:LISTED_MAX],
            tuple(dict(self.undelivered + later.undelivered).items())[:LISTED_MAX],
        )

    def log_fields(self) -> dict[str, int | str]:
        """Return the fields of the line in the owner's log."""
        return {
            "sent_bytes": self.sent_bytes,
            "received_bytes": self.received_bytes,
            "destinations": ",".join(self.destinations),
            "refused": ",".join(subject for subject, _ in self.refusals),
        }


class TrafficMeter:
    """Collects one jail's `TrafficReport`. The relay's thread writes it, and any thread may take it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._report = TrafficReport()
        self._sent_bytes = 0
        self._received_bytes = 0

    def count(self, destination: str, *, sent_bytes: int = 0, received_bytes: int = 0) -> None:
        """Note that the jail has reached a destination, and the bytes that have moved."""
        # This runs for each write, so it avoids building a report.
        with self._lock:
            self._sent_bytes += sent_bytes
            self._received_bytes += received_bytes
            listed = self._report.destinations
            if len(listed) < LISTED_MAX and destination not in listed:
                self._report = self._report.merged(TrafficReport(destinations=(destination,)))

    def refuse(self, subject: str, problem: str) -> None:
        """Note a refusal. `problem` continues a sentence that begins with `subject`."""
        self._add(TrafficReport(refusals=((subject, f"{subject} {problem}"),)))

    def lose(self, destination: str) -> None:
        """Note that some bytes which the jail has written may not have reached a destination."""
        sentence = (
            f"the connection to {destination} was reset before all written bytes had left: "
            "wait for the server's answer after the last write"
        )
        self._add(TrafficReport(undelivered=((destination, sentence),)))

    def take(self) -> TrafficReport:
        """Return what has happened since the last taking."""
        with self._lock:
            report = self._report.merged(TrafficReport(self._sent_bytes, self._received_bytes))
            self._report = TrafficReport()
            self._sent_bytes = 0
            self._received_bytes = 0
        return report

    def _add(self, news: TrafficReport) -> None:
        with self._lock:
            self._report = self._report.merged(news)
