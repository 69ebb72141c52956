"""Notice a score that is missing only because the sandbox has other versions.

scikit-learn turns a failed fit into a score of NaN, and a search then chooses among the other candidates.
Many grids hold combinations that fail everywhere, so only a run on this machine can tell the cause.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from numbers import Real
from typing import Any, Final

from noria.client.integrations.sklearn_tasks import Task, is_evaluation
from noria.functions.capture.versions import NATIVE_CALLS, VersionPair, version_warnings
from noria.primitives.errors import Error
from noria.primitives.text import printable

CAUSE_LENGTH_MAX: Final = 500
"""A miner writes the cause. This is room for scikit-learn's list of a parameter's valid values."""


class ScoreLost(Error, RuntimeError):
    """A fit or its scoring fails with the sandbox's versions, although it works on this machine."""


def check_scores(task: Task, result: object, versions: Collection[VersionPair]) -> None:
    """Repeat here a task that has lost a score under other versions, and raise `ScoreLost` if it gets one."""
    function, positional, named = task
    if not is_evaluation(task) or not isinstance(result, dict):
        return
    lost = _lost_scores(result, named.get("error_score"))
    if not lost or not (differences := version_warnings(versions, NATIVE_CALLS)):
        return
    if lost <= _lost_scores(function(*positional, **named), named.get("error_score")):
        return
    cause = str(result.get("fit_error") or "its scoring failed").strip().rpartition("\n")[2]
    shown = printable(cause[:CAUSE_LENGTH_MAX])
    raise ScoreLost(f"a fit has a score on this machine, but none in the sandbox ({shown}); {differences[0]}")


def _lost_scores(result: dict[str, Any], error_score: object) -> set[tuple[str, str]]:
    """Return the part of the data and the metric of each score that may stand for a failure."""
    lost = set()
    for part in ("test_scores", "train_scores"):
        scores = result.get(part)
        for metric, score in (scores if isinstance(scores, dict) else {"": scores}).items():
            if isinstance(score, Real) and (score == error_score or math.isnan(score)):
                lost.add((part, metric))
    return lost
