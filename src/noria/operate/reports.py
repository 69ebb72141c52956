"""The callback through which a long operation tells its caller what it does."""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal

Kind = Literal["info", "block", "note", "waiting", "warning"]
"""What a report contains.

``info`` is a sentence about a result, and ``block`` is such text whose layout matters. ``note`` is a remark
on a step, and ``waiting`` the reason for a wait. ``warning`` is a problem that does not end the operation.
"""
Report = Callable[[Kind, str], None]
"""Receives each report's kind and text, as `print` can. The text may come from another machine."""


class Progress:
    """Reports the reason for a wait whenever it changes."""

    def __init__(self, report: Report) -> None:
        self._report = report
        self._last = ""

    def __call__(self, text: str) -> None:
        """Report a reason, unless it repeats the previous one."""
        if text != self._last:
            self._last = text
            self._report("waiting", text)
