"""The result of a check of this machine."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The result of one check.

    Attributes
    ----------
    name
        The name of the check, such as ``"disk"``.
    status
        ``"ok"``, ``"warn"`` (a node runs but may have problems) or ``"fail"`` (a node will not run).
    detail
        A description of the result, with the measured values.
    advice
        The suggested remedy; empty if none is needed.
    """

    name: str
    status: Literal["ok", "warn", "fail"]
    detail: str
    advice: str = ""
