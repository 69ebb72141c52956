"""Decide which of scikit-learn's joblib tasks go to the sandbox, and prepare them, without importing it."""

from __future__ import annotations

import copy
from collections.abc import Callable
from typing import Any, Final, TypeAlias

Task: TypeAlias = tuple[Callable[..., Any], tuple[Any, ...], dict[str, Any]]
"""A function with its positional and named arguments, as `joblib.delayed` returns them."""

EVALUATING_MODULES: Final = (
    "sklearn.model_selection.",
    "sklearn.inspection.",
    "sklearn.feature_selection._rfe",
)
"""Their tasks return scores, predictions or whole models."""
WARNING_MODULES: Final = frozenset({"builtins", "numpy.exceptions", "sklearn.exceptions"})
"""The runtime has their warning classes. Filters also name classes of IPython, urllib3 and the like."""


def stays_here(task: Task) -> bool:
    """Return whether a task is a step of one estimator, such as a `ColumnTransformer`.

    Many such steps return fitted parts, which the estimator needs as real objects and not as `Remote` ones.
    """
    module = _module_of(task[0])
    return module.startswith("sklearn.") and not module.startswith(EVALUATING_MODULES)


def portable(task: Task) -> Task:
    """Return a task without the warning filters that only this process understands."""
    function, positional, named = task
    if not _is_wrapper(function) or not hasattr(function, "warning_filters"):
        return task
    wrapper: Any = copy.copy(function)
    kept = [rule for rule in wrapper.warning_filters if rule[2].__module__ in WARNING_MODULES]
    # scikit-learn takes an empty list for a mistake.
    wrapper.warning_filters = kept or [("default", None, Warning, None, 0)]
    return wrapper, positional, named


def _is_wrapper(function: object) -> bool:
    return type(function).__module__ == "sklearn.utils.parallel"


def _module_of(function: object) -> str:
    """Return the module of a function that scikit-learn's `delayed` has wrapped; empty for any other."""
    return (function.__module__ or "") if _is_wrapper(function) else ""
