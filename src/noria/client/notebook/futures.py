"""The base of the futures that a notebook can show."""

from __future__ import annotations

from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")


class ShownFuture(Future[T]):
    """A future that knows which call it stands for."""

    label = ""
    """The call with shortened arguments, such as ``train(0.1)``."""
    is_reused = False
    """Whether the result comes from the folder of ``resume``."""

    def _repr_html_(self) -> str:
        from noria.client.notebook.views import future_html

        return future_html(self)
