"""Send scikit-learn's unfitted estimators as constructor calls, because versions have other attributes."""

from __future__ import annotations

import inspect
import sys
from functools import partial
from typing import Any, Final

from noria.functions.capture.recipes import guest_function, sent_from
from noria.functions.capture.versions import version_pair
from noria.work.guest.encoder import SCALARS
from noria.work.science_guest.libraries import package_of

PICKLING_HOOKS: Final = frozenset({"__getstate__", "__setstate__", "__reduce__", "__reduce_ex__"})


@sent_from("estimators.py", 1)
def _restore_estimator(estimator: Any, attributes: Any) -> None:
    vars(estimator).update(attributes)


RESTORE_ESTIMATOR: Final = guest_function(_restore_estimator)


def constructor_call(value: Any) -> tuple[Any, ...] | None:
    """Return the reduction of an unfitted estimator of another version; None if its pickle must do.

    The call has the parameters that differ from their defaults. The attributes that it would not set follow
    it, such as those of ``set_output`` and ``set_fit_request``, and the user's own.
    """
    kind: Any = type(value)
    if not _is_constructed_by_sklearn(kind) or version_pair("sklearn") is None:
        return None
    try:
        declared = inspect.signature(kind.__init__).parameters
        given = {
            name: one
            for name, one in value.get_params(deep=False).items()
            if name not in declared or not _is_same(one, declared[name].default)
        }
        fresh = vars(kind(**given))
    except Exception:
        # A subclass that breaks the rules of `sklearn.clone` can still be pickled.
        return None
    rest = {
        name: one for name, one in vars(value).items() if name not in fresh or not _is_same(one, fresh[name])
    }
    if any(name.endswith("_") for name in rest):
        # It is fitted, and a new parameter's default may contradict what it has learned.
        return None
    return partial(kind, **given), (), rest or None, None, None, RESTORE_ESTIMATOR


def _is_constructed_by_sklearn(kind: type) -> bool:
    """Whether a class is an estimator with attributes from scikit-learn, and no pickling of the user's."""
    if getattr(sys.modules.get("sklearn.base"), "BaseEstimator", None) not in kind.__mro__:
        return False
    bases = kind.__mro__[:-1]
    if any(package_of(base) != "sklearn" and PICKLING_HOOKS & vars(base).keys() for base in bases):
        return False
    return any(package_of(base) == "sklearn" and "__init__" in vars(base) for base in bases)


def _is_same(value: Any, other: Any) -> bool:
    """Compare types too: ``max_features=1`` means one feature, and ``1.0`` all of them."""
    if type(value) is type(other) is tuple:
        return len(value) == len(other) and all(map(_is_same, value, other))
    return value is other or (type(value) is type(other) and type(value) in SCALARS and value == other)
