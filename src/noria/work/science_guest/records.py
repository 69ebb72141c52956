"""The libraries' result objects as their public fields."""

from __future__ import annotations

import types
from typing import Any, Final

from .arrays import is_array
from .libraries import Form, Makers, expect, library, package_of

DICTIONARIES: Final = {"OptimizeResult": "scipy.optimize", "Bunch": "sklearn.utils"}
"""The modules of the result classes that are only dictionaries, and so keep their type."""


class ResultTuple(tuple[Any, ...]):
    """A library's named tuple, such as the result of `scipy.stats.linregress`, without its methods."""

    def __repr__(self) -> str:
        return f"ResultTuple({', '.join(f'{name}={value!r}' for name, value in vars(self).items())})"

    def _asdict(self) -> dict[str, Any]:
        return dict(vars(self))


def form_of(value: Any) -> Form | None:
    """Return the form of a result object."""
    kind = type(value)
    if isinstance(value, dict):
        bases = {base.__name__ for base in kind.__mro__}
        if "_RichResult" in bases:
            return "result dictionary", "OptimizeResult", _public(value.items())
        return ("result dictionary", "Bunch", dict(value)) if "Bunch" in bases else None
    if kind is ResultTuple:
        pairs = zip(vars(value), value, strict=False)
        return "result tuple", dict(pairs), dict(list(vars(value).items())[len(value) :])
    if isinstance(value, tuple) and hasattr(kind, "_fields"):
        fields = dict(zip(kind._fields, value, strict=True))
        extra = _public(getattr(value, "__dict__", {}).items())
        return "result tuple", fields, {name: item for name, item in extra.items() if name not in fields}
    if package_of(kind) != "scipy":
        return None
    if kind.__name__ == "LbfgsInvHessProduct":
        return "inverse Hessian", value.sk, value.yk
    if kind.__name__.endswith(("Result", "Results", "ConfidenceInterval")) and hasattr(value, "__dict__"):
        return "result object", _public(vars(value).items())
    return None


def _public(fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields if not name.startswith("_")}


def _checked(fields: Any) -> Any:
    """Reject names that could pose as a protocol, such as ``__array_interface__``, which holds a pointer."""
    expect(type(fields) is dict, "fields")
    expect(all(type(name) is str and name.isprintable() and name[:2] != "__" for name in fields), "names")
    return fields


def _tuple(fields: Any, extra: Any) -> ResultTuple:
    result = ResultTuple(_checked(fields).values())
    vars(result).update(fields | _checked(extra))
    return result


def _dictionary(name: Any, fields: Any) -> Any:
    return getattr(library(DICTIONARIES[name]), name)(**_checked(fields))


def _inverse_hessian(steps: Any, changes: Any) -> Any:
    expect(is_array(steps, "f", 2) and is_array(changes, "f", 2) and steps.shape[1], "two matrices")
    with library("numpy").errstate(all="ignore"):
        return library("scipy.optimize").LbfgsInvHessProduct(steps, changes)


MAKERS: Final[Makers] = {
    "result tuple": _tuple,
    "result dictionary": _dictionary,
    "result object": lambda fields: types.SimpleNamespace(**_checked(fields)),
    "inverse Hessian": _inverse_hessian,
}
