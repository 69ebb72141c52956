"""The option ``detach``, and what it excludes."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Final

from noria.primitives.errors import InvalidOption
from noria.primitives.times import DAY_SECONDS, duration_seconds, format_duration

if TYPE_CHECKING:
    from noria.client.resume.run import ResumeSession

BOOK: Final = "detached"
"""The order book's name in a resume folder."""
SECONDS_MAX: Final = 14 * DAY_SECONDS
"""Uncollected results take their miners' storage for this long."""


def detach_seconds(
    detach: object, resume: object, time_limit: int, replicas: int | None, deadline: object
) -> float:
    """Return the time until a detached job's deadline, or 0 for another job; or raise `InvalidOption`."""
    if detach is None:
        return 0
    seconds = duration_seconds(detach)
    if not 0 < seconds <= SECONDS_MAX:
        raise InvalidOption(
            "detach", f'must be a time of up to 14 days, such as "12h" or "3d", not {detach!r:.40}'
        )
    if resume is None:
        raise InvalidOption("detach", 'needs a folder for its orders and results, such as resume="sweep"')
    if seconds <= time_limit:
        limit = format_duration(time_limit)
        raise InvalidOption(
            "detach", f"must exceed a call's time limit of {limit}: raise it, or lower time_limit"
        )
    if replicas not in (None, 1):
        raise InvalidOption(
            "replicas", "needs a client that compares the results: remove it, or remove detach"
        )
    if deadline is not None:
        raise InvalidOption("deadline", "follows from detach: remove it")
    return seconds


def prepaid_count(path: Path) -> int:
    """Return the number of calls in an order book that are at miners, or whose results nobody has read."""
    if not path.exists():
        return 0
    from noria.native.detached.book import OrderBook

    with closing(OrderBook(path)) as book:
        return sum(book.order_counts().values()) + book.result_count()


def refuse_prepaid(run: ResumeSession | None) -> None:
    """Raise `InvalidOption` if an executor that does not detach would run a folder's prepaid calls again."""
    if run is not None and (count := prepaid_count(path := run.folder.private / BOOK)):
        raise InvalidOption(
            "resume",
            f"has {count:,} prepaid calls of a detached job, which would run again: use NativeExecutor with "
            f"detach=, or give them up by deleting {path} after `noria job cancel`",
        )
