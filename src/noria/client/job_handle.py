"""Read-only access to the status of an executor's job."""

from __future__ import annotations

from collections.abc import Callable

from noria.market.requester.status import Explanation, JobView, explain


class JobHandle:
    """The job behind an `Executor`. Thread-safe. `snapshot` returns the job's current view."""

    def __init__(self, snapshot: Callable[[], JobView]) -> None:
        self._snapshot = snapshot

    @property
    def id(self) -> int | None:
        """Number of the job on its chain; None until it is open."""
        return self._snapshot().job

    @property
    def state(self) -> str:
        """``new``, ``opening``, ``assigning``, ``running``, ``closing``, ``closed`` or ``failed``."""
        return self._snapshot().state

    def view(self) -> JobView:
        """Return a snapshot of the job's money, assignments and units."""
        return self._snapshot()

    def explain(self) -> Explanation:
        """Return a printable explanation of the job's status and any delays."""
        return explain(self._snapshot())

    def __repr__(self) -> str:
        view = self._snapshot()
        return f"<job {'not open' if view.job is None else view.job}, {view.state}>"
