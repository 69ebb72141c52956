"""Decide which of scikit-learn's joblib tasks go to the sandbox, and prepare them, without importing it."""

from __future__ import annotations

import copy
import sys
from collections.abc import Callable
from typing import Any, Final, TypeAlias

from noria.functions.capture.analysis.libraries import sklearn_defaults
from noria.functions.capture.origins import SCIENCE_RUNTIME, science_packages
from noria.functions.capture.versions import version_pair
from noria.primitives.errors import Error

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
RUNTIME_SETTINGS: Final = frozenset(
    {
        "array_api_dispatch",
        "assume_finite",
        "display",
        "enable_cython_pairwise_dist",
        "enable_metadata_routing",
        "pairwise_dist_chunk_size",
        "print_changed_only",
        "skip_parameter_validation",
        "sparse_interface",
        "transform_output",
        "working_memory",
    }
)
"""The keys of `sklearn.get_config` in the runtime, which refuses any other."""


class SettingNotInRuntime(Error, TypeError):
    """The program has changed a setting that the runtime's version of scikit-learn lacks."""


def stays_here(task: Task) -> bool:
    """Return whether a task is a step of one estimator, such as a `ColumnTransformer`.

    Many such steps return fitted parts, which the estimator needs as real objects and not as `Remote` ones.
    """
    module = _module_of(task[0])
    return module.startswith("sklearn.") and not module.startswith(EVALUATING_MODULES)


def is_evaluation(task: Task) -> bool:
    """Return whether a task is one of scikit-learn's own that go to the sandbox."""
    return _module_of(task[0]).startswith(EVALUATING_MODULES)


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


def for_sandbox(task: Task) -> Task:
    """Return a `portable` task without the settings that the runtime's scikit-learn lacks.

    Raise `SettingNotInRuntime` if the program has changed one of them, because the result may depend on it.
    """
    function, positional, named = portable(task)
    if _is_wrapper(function):
        function = _with_runtime_config(function)
    if _is_wrapper(function) and hasattr(function, "with_config"):
        # Before 1.7, a task has no filters, and the runtime's version would warn of that.
        function = copy.copy(function)
        vars(function)["warning_filters"] = [("default", None, Warning, None, 0)]
    if is_evaluation(task) and type(named.get("scorer")) is dict:
        # Before 1.5, the task itself joined several scorers. Those versions have no public way to do so.
        join = sys.modules["sklearn.metrics._scorer"]._MultimetricScorer
        scorer = join(scorers=named["scorer"], raise_exc=named.get("error_score") == "raise")
        named = named | {"scorer": scorer}
    if is_evaluation(task) and "callback_params" in named:
        # Since 1.10, a search passes the metadata for each hook of its callbacks, even if there is none.
        named = dict(named)
        hooks = named.pop("callback_params") or {}
        if any(hooks.values()):
            raise _lacking("metadata routing for callbacks", "remove the callbacks that ask for metadata")
    if (
        is_evaluation(task)
        and version_pair("sklearn")
        and not getattr(named.get("caller"), "_skl_callbacks", ())
    ):
        # Only a search's callbacks need these, and a context of another version makes fits fail.
        named = {name: one for name, one in named.items() if name not in ("caller", "callback_ctx")}
    return function, positional, named


def _with_runtime_config(wrapper: Any) -> Any:
    config = getattr(wrapper, "config", {})
    unknown = config.keys() - RUNTIME_SETTINGS
    if not unknown:
        return wrapper
    for name in sorted(unknown):
        default = sklearn_defaults().get(name)
        if config[name] != default:
            raise _lacking(f"setting {name}, which is {config[name]!r} here", f"leave it at {default!r}")
    wrapper = copy.copy(wrapper)
    wrapper.config = {name: value for name, value in config.items() if name not in unknown}
    return wrapper


def _lacking(what: str, remedy: str) -> SettingNotInRuntime:
    version = science_packages()["sklearn"]
    return SettingNotInRuntime(
        f"scikit-learn {version} in {SCIENCE_RUNTIME} has no {what}: {remedy}, or use native=True"
    )


def _is_wrapper(function: object) -> bool:
    return type(function).__module__ == "sklearn.utils.parallel"


def _module_of(function: object) -> str:
    """Return the module of a function that scikit-learn's `delayed` has wrapped; empty for any other."""
    return (function.__module__ or "") if _is_wrapper(function) else ""
