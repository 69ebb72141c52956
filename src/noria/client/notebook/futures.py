"""The base of the futures that a notebook can show."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from noria.client.dispatch.unread_errors import UnreadError
    from noria.client.logs.standard_output import UnitPrints

T = TypeVar("T")


class ShownFuture(Future[T]):
    """A future that knows which call it stands for."""

    label = ""
    """The call with shortened arguments, such as ``train(0.1)``."""
    is_reused = False
    """Whether the result comes from the folder of ``resume``."""
    _prints: UnitPrints | None = None
    """With ``logs="stdout"``, a chunk writes the output of its units' calls through this."""
    _keep_calls: Callable[[slice], None] = staticmethod(lambda _: None)
    """Tells a job's table of calls for which of a chunk's calls the outcome counts."""
    _is_confidential = False
    _is_read = False
    _unread: UnreadError | None = None

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Wait for the call, and return its exception; None if it has returned."""
        error = super().exception(timeout)
        self._note_read()
        return error

    def _note_read(self) -> None:
        self._is_read = True
        if self._unread is not None:
            self._unread.dismiss()

    def _repr_html_(self) -> str:
        from noria.client.notebook.views import future_html

        return future_html(self)
