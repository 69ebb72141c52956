"""Capture objects of the scientific runtime's packages, such as estimators and random generators.

Such an object is sent as a pickle, which only the sandbox loads. The functions, classes, arrays and tables in
it are taken out and captured as usual, so code is still sent as source.
"""

from __future__ import annotations

import copy
import copyreg
import functools
import inspect
import io
import operator
import pickle
import sys
from functools import partial
from types import FunctionType, MappingProxyType, ModuleType
from typing import TYPE_CHECKING, Any, Final

from noria.functions import zones
from noria.functions.capture.analysis.libraries import FLOATING_POINT_CHECKS
from noria.functions.capture.origins import (
    CannotTravel,
    attribute_of,
    find_import,
)
from noria.functions.capture.recipes import StepRef, guest_function, is_standard, sent_from
from noria.functions.capture.science.writer import Contents
from noria.functions.capture.versions import version_pair
from noria.work import science_forms
from noria.work.guest import container
from noria.work.guest.encoder import SCALARS, WRITERS
from noria.work.guest.kinds import UnencodableValue
from noria.work.science_guest import codec
from noria.work.science_guest.libraries import package_of

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture


UNPICKLE: Final = (container.IMPORT, "noria_work.science_guest.loader", "unpickle")
CAPTURED: Final = (type, FunctionType, ModuleType, MappingProxyType, type(functools.cache(len)))
"""The types that `pickle` refuses or sends only by name."""
EXPERIMENTAL: Final = {
    "IterativeImputer": "enable_iterative_imputer",
    "HalvingGridSearchCV": "enable_halving_search_cv",
    "HalvingRandomSearchCV": "enable_halving_search_cv",
}
"""The classes that scikit-learn exports only after the import of these modules."""


def visit_library_object(graph: FunctionCapture, value: object, needed_by: str) -> int:
    """Add the steps that import or rebuild a library's object, and return its step number."""
    what = type(value).__qualname__
    if _has_encoding(value):
        call = graph.encode_call(operator.getitem, ((Contents(value),), 0), {}, what, needed_by)
        return graph.add((container.CALL, call), value)
    found = find_import(value, "", graph.guest)
    if found is not None:
        return graph.add((container.IMPORT, *found), value)
    if id(UNPICKLE) not in graph.numbers:
        graph.add(UNPICKLE, UNPICKLE)
    unpickle = StepRef(graph.numbers[id(UNPICKLE)])
    data, values = _pickled(value, graph, needed_by)
    for kind in values:
        if isinstance(kind, type) and package_of(kind) not in graph.guest.packages and not is_standard(kind):
            graph.complete(kind, needed_by)
    if graph.pickling.count(id(value)) > 1:
        if graph.seen.again:
            # The cycle passes through a newly found shared object. The next walk creates that one first.
            return unpickle.number
        raise CannotTravel(what, "it contains itself", "remove the cycle", needed_by)
    graph.pickling.append(id(value))
    try:
        call = graph.encode_call(unpickle, (data, values), {}, what, needed_by)
    finally:
        graph.pickling.pop()
    return (
        graph.numbers[id(value)] if id(value) in graph.numbers else graph.add((container.CALL, call), value)
    )


def floating_point_checks() -> tuple[str | None, ...]:
    """Return the arguments for `np.seterr` that repeat this thread's checks, or none for the defaults."""
    if (numpy := sys.modules.get("numpy")) is None:
        return ()
    modes = numpy.geterr()
    # A handler for "call" or "log" is not sent, so the sandbox warns instead.
    checks = [
        None if modes[kind] in (default, "ignore") else "raise" if modes[kind] == "raise" else "warn"
        for kind, default in FLOATING_POINT_CHECKS.items()
    ]
    return (None, *checks) if any(checks) else ()


def relocated(step: container.Step) -> container.Step:
    """Correct an import of an object that the runtime has in another module."""
    if step[0] != container.IMPORT:
        return step
    _, module, path = step
    if module.startswith("sklearn.") and path in EXPERIMENTAL:
        module = f"sklearn.experimental.{EXPERIMENTAL[path]}"
    # SciPy 1.18 moved the array namespace that its objects refer to.
    return container.IMPORT, module.replace("scipy._lib.array_api_", "scipy._external.array_api_"), path


def _has_encoding(value: object) -> bool:
    return codec.is_plain_array(value) or codec.is_scalar(value) or science_forms.form_of(value) is not None


def _pickled(value: object, graph: FunctionCapture, needed_by: str) -> tuple[bytes, list[object]]:
    """Return an object's pickle and the values that were taken out of it."""
    file = io.BytesIO()
    pickler = _LibraryPickler(file, graph)
    try:
        pickler.dump(value)
    except UnencodableValue:
        raise
    except Exception as error:
        reason = str(error).partition("\n")[0] or type(error).__name__
        raise CannotTravel(
            type(value).__qualname__, reason, "create it inside the function", needed_by
        ) from None
    return file.getvalue(), pickler.values


def _forgets_state(kind: Any) -> bool:
    """Whether a class is the user's subclass of an array, and its pickle omits the attributes."""
    array = sys.modules["numpy"].ndarray
    names = ("__reduce__", "__reduce_ex__", "__setstate__")
    return package_of(kind) != "numpy" and all(
        getattr(kind, one, None) is getattr(array, one) for one in names
    )


def _has_cache(kind: type) -> bool:
    """Whether a class inherits scikit-learn's parameter ``memory``."""
    owners = (base for base in kind.__mro__ if package_of(base) == "sklearn")
    return any("memory" in vars(base).get("_parameter_constraints", ()) for base in owners)


@sent_from("capture_libraries.py", 131)
def _restore_array(array: Any, state: Any) -> None:
    array.__setstate__(state[0])
    vars(array).update(state[1])


RESTORE_ARRAY: Final = guest_function(_restore_array)


class _LibraryPickler(pickle.Pickler):
    """A pickler that takes functions, classes, arrays and tables out of a library's object.

    The pickle refers to them by their positions in `values`, and the walk captures them as usual.
    """

    def __init__(self, file: io.BytesIO, graph: FunctionCapture) -> None:
        super().__init__(file, 5)
        self.guest = graph.guest
        self._constructs_estimators = graph.options.constructs_estimators
        self.values: list[object] = []
        self._numbers: dict[int, int] = {}

    def persistent_id(self, value: Any) -> int | None:
        if id(value) not in self._numbers and self._is_taken_out(value):
            self._numbers[id(value)] = len(self.values)
            self.values.append(value)
        return self._numbers.get(id(value))

    def _is_taken_out(self, value: Any) -> bool:
        kind = type(value)
        if kind in WRITERS:
            # A pickle would list a set in the order of this process's hashes.
            return kind in (set, frozenset) and SCALARS.issuperset(map(type, value))
        if isinstance(value, CAPTURED) or zones.is_converted(value):
            return True
        if not self.guest.defines(kind):
            return not is_standard(kind) and kind.__name__ != "cython_function_or_method"
        if kind.__name__ in ("ufunc", "RandomState"):
            # NumPy's global generator must be the sandbox's own, or all units would draw the same numbers.
            return find_import(value, "", self.guest) is not None
        # Structured arrays keep their exact layout in a pickle, and compiled code relies on it.
        return codec.is_plain_array(value) if package_of(kind) == "numpy" else _has_encoding(value)

    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        package = package_of(kind)
        if hasattr(kind, "__array_finalize__") and getattr(value, "__dict__", None) and _forgets_state(kind):
            maker, arguments, state = value.__reduce__()
            return maker, arguments, (state, vars(value)), None, None, RESTORE_ARRAY
        if package == "scipy" and hasattr(kind, "construct_fast") and hasattr(value, "axis"):
            # SciPy 1.18 changed the state of its splines.
            parts = value.tck if hasattr(value, "tck") else (value.c, value.x)
            return kind.construct_fast, (*parts, value.extrapolate, value.axis)
        # The state of these trees holds 64-bit indices, which the sandbox would misread. It builds them anew.
        if package == "scipy" and kind.__name__ in ("KDTree", "cKDTree"):
            return kind, (value.data, value.leafsize, True, False, True, value.boxsize)
        if package == "sklearn" and kind.__name__.startswith(("KDTree", "BallTree")):
            data, _, _, _, leaf_size, *_, metric, weights = value.__getstate__()
            return kind, (data, leaf_size, metric, weights)
        if _has_cache(kind) and attribute_of(value, "__dict__", {}).get("memory") is not None:
            # A pipeline's cache is a folder of this machine. It only saves time.
            uncached = copy.copy(value)
            uncached.memory = None
            return self._constructed(uncached) or uncached.__reduce_ex__(5)
        if isinstance(value, BaseException) and kind in copyreg.dispatch_table:
            # Dask and Parsl let tblib pickle each exception with its traceback, which must not be sent.
            return value.__reduce_ex__(5)
        return self._constructed(value) or NotImplemented

    def _constructed(self, value: object) -> tuple[Any, ...] | None:
        return constructor_call(value) if self._constructs_estimators else None


# Send scikit-learn's unfitted estimators as constructor calls, because versions have other attributes.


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
