"""Executors and futures as HTML. Showing one waits for nothing, and runs no code of a result."""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Mapping
from concurrent.futures import Future, InvalidStateError
from html import escape
from typing import TYPE_CHECKING, Any, Final

from noria.primitives.formatting import count_of, short_amount
from noria.primitives.text import printable

if TYPE_CHECKING:
    from noria.client.dispatch.submissions import Submissions
    from noria.market.requester.status import JobView

LOG_LINES: Final = 8
LINE_LENGTH: Final = 300
CALLS_MAX: Final = 8
STATES: Final = ("running", "failed", "waiting", "finished", "cancelled")
"""In the order in which an executor lists its calls."""
LEFT: Final = 'style="text-align:left"'


def future_html(future: Future[Any]) -> str:
    """Show a call with its state, cost and last lines."""
    state = _state(future)
    seconds = _known(future, "seconds")
    fields = {
        "State": state,
        "Error": _error(future) if state == "failed" else "",
        "Time": "" if seconds is None else f"{seconds:,.1f} s",
        "Cost": _cost(future),
    }
    log = "\n".join(map(_escaped, _last_lines(future, LOG_LINES)))
    return _card(_label(future), fields, f"<pre>{log}</pre>" if log else "")


def executor_html(title: str, calls: Submissions, job: JobView | None = None) -> str:
    """Show an executor with its job, and some of the calls whose futures still exist."""
    fields = {
        "State": "shut down" if calls.is_shut else "open",
        "Calls": f"{calls.counter.ended:,} of {calls.counter.expected:,} have ended",
    }
    fields |= {"Cost": "free, on this machine"} if job is None else _job_fields(job)
    futures = calls.futures()
    shown = heapq.nsmallest(CALLS_MAX, futures, key=lambda future: STATES.index(_state(future)))
    if not shown:
        return _card(title, fields, "")
    head = "".join(f"<th {LEFT}>{name}</th>" for name in ("Call", "State", "Cost", "Last line"))
    rows = [_cells((_label(one), _state(one), _cost(one), "".join(_last_lines(one, 1)))) for one in shown]
    if len(futures) > len(shown):
        rows.append(_cells(("…", "", "", "")))
    return _card(title, fields, _table([head, *rows]))


def _job_fields(job: JobView) -> dict[str, str]:
    miners = sum(assignment.state == "ready" for assignment in job.assignments)
    state = f"running on {count_of(miners, 'miner')}" if job.state == "running" else job.state
    return {
        "Job": state if job.job is None else f"{job.job}, {state}",
        "Cost": f"{short_amount(int(job.spent))} of {short_amount(int(job.budget))}",
        "Results": "not verified" if job.is_native else "",
        "Problem": job.problem,
    }


def _state(future: Future[Any]) -> str:
    if not future.done():
        return "running" if future.running() else "waiting"
    if future.cancelled():
        return "cancelled"
    return "finished" if future.exception() is None else "failed"


def _is_confidential(future: Future[Any]) -> bool:
    """Return whether to leave out arguments, messages and logs, because a saved notebook keeps its views."""
    return bool(_known(future, "_is_confidential"))


def _label(future: Future[Any]) -> str:
    if _is_confidential(future):
        return "a confidential call"
    return _known(future, "label") or "a call"


def _error(future: Future[Any]) -> str:
    error = future.exception()
    assert error is not None
    if _is_confidential(future):
        return type(error).__name__
    # The class's own `__str__` may fail on the arguments that a miner has chosen.
    texts = [argument[:LINE_LENGTH] for argument in error.args[:2] if type(argument) is str]
    return ": ".join([type(error).__name__, *texts])


def _cost(future: Future[Any]) -> str:
    if _known(future, "fuel") is None:
        return ""
    cost = _known(future, "cost")
    return short_amount(cost) if cost else "free"


def _last_lines(future: Future[Any], count: int) -> list[str]:
    if _is_confidential(future):
        return []
    log: str = _known(future, "log") or ""
    return log.splitlines()[-count:]


def _known(future: Future[Any], name: str) -> Any:
    """Return a property, or None if the future lacks it or does not know it yet."""
    try:
        return getattr(future, name, None)
    except InvalidStateError:
        return None


def _card(title: str, fields: Mapping[str, str], below: str) -> str:
    rows = [f"<th {LEFT}>{name}</th>{_cells([value])}" for name, value in fields.items() if value]
    return f"<div><strong>{text_html(title)}</strong>{_table(rows)}{below}</div>"


def _table(rows: Iterable[str]) -> str:
    body = "".join(f"<tr>{row}</tr>" for row in rows)
    return f"<table>{body}</table>"


def _cells(texts: Iterable[str]) -> str:
    return "".join(f"<td {LEFT}>{text_html(text)}</td>" for text in texts)


def text_html(text: str) -> str:
    """Mark a line as code, because elsewhere a notebook reads text between dollar signs as a formula."""
    return f'<code style="background:none">{_escaped(text)}</code>'


def _escaped(line: str) -> str:
    return escape(printable(line[:LINE_LENGTH])) + ("…" if len(line) > LINE_LENGTH else "")
