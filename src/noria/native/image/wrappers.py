"""Send Numba's wrappers of functions and classes, and describe them for fingerprints.

Numba pickles a wrapper as opaque bytes, which hold a random id, the function's path and line numbers,
and sometimes the types that it has been called with. A call needs these bytes, because the id lets a jail
keep its compiled code. A fingerprint gets a description instead: the Python function and the options.
So does a function of ``dask.delayed``, whose key is random.
"""

from __future__ import annotations

import io
import marshal
import operator
import pickle
import sys
from collections.abc import Callable, Iterator
from functools import cache, partial
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final

from noria.client.files.code_folders import CodeFolders
from noria.native.bootstrap import rebuild
from noria.native.image.origins import module_of
from noria.native.packed_bootstrap import in_file
from noria.primitives.marshalling import stable_marshal

Reduced = tuple[Any, ...]

PICKLABLE: Final = "numba.core.serialize.ReduceMixin"
"""The base of what ``njit``, ``vectorize``, ``guvectorize`` and ``intrinsic`` return."""
DISPATCHER: Final = "numba.core.dispatcher.Dispatcher"
UFUNC_DISPATCHER: Final = "numba.np.ufunc.ufuncbuilder.UFuncDispatcher"
UFUNCS: Final = ("numba.np.ufunc.dufunc.DUFunc", "numba.np.ufunc.gufunc.GUFunc")
CFUNC: Final = "numba.core.ccallback.CFunc"
JITCLASS: Final = "numba.experimental.jitclass.base.JitClassType"
TYPE: Final = "numba.core.types.abstract.Type"
INSTANCE_TYPE: Final = "numba.core.types.misc.ClassInstanceType"
DELAYED: Final = "dask.delayed.DelayedLeaf"
HOMES: Final = ("numba.", "dask.delayed")
"""How the names of the modules with these classes begin."""
COMPILED_SIGNATURES: Final = ("siglist", "typesigs")
"""A ufunc that is not frozen adds to these whenever it is called with new types."""


def describe(value: Any) -> Reduced | None:
    """Return a reduction with all that decides the results of a wrapper or a type; None for other values."""
    bases = _bases(value)
    if PICKLABLE in bases:
        parts = value._reduce_states()
        parts.pop("uuid", None)
        for name in () if parts.get("frozen") else COMPILED_SIGNATURES:
            parts.pop(name, None)
    elif CFUNC in bases:
        parts = {"function": value._pyfunc, "signature": value._sig, "options": _options_of_cfunc(value)}
    elif JITCLASS in bases:
        parts = {"class": value.__base__, "fields": value.class_type.struct}
    elif INSTANCE_TYPE in bases:
        # Its name holds an address.
        methods = value.jit_methods, value.jit_props, value.jit_static_methods
        parts = {"methods": methods, "fields": value.struct}
    elif TYPE in bases:
        # Its own pickle holds a number that depends on the types which the process has made before.
        parts = {"name": value.name}
    elif DELAYED in bases:
        parts = {"function": value._obj, "is pure": value._pure, "outputs": value._nout}
    else:
        return None
    # As a state, the parts may lead back to the wrapper, as those of a recursive function do.
    return str, (type(value).__name__,), parts


def reduce_jitted(value: Any, imports: set[str], stale: set[str], folders: CodeFolders) -> Reduced | None:
    """Return how a jail rebuilds a jitted function, ufunc, ``cfunc`` or ``jitclass``; None for other values.

    The modules that their code uses are added to `imports`, and the warnings of changed constants to `stale`.
    """
    if _bases(value).isdisjoint((DISPATCHER, *UFUNCS, CFUNC, JITCLASS)):
        return None
    file = io.BytesIO()
    _pickler_class()(file, imports, stale, folders).dump(value)
    return pickle.loads, (file.getvalue(),)


def _bases(value: object) -> set[str]:
    """Return the names of the classes of an object from one of the `HOMES`, and none for any other."""
    if not module_of(type(value)).startswith(HOMES):
        return set()
    return {f"{base.__module__}.{base.__qualname__}" for base in type(value).__mro__}


def _options_of_cfunc(value: Any) -> dict[str, object]:
    compiler = value._compiler
    return {**compiler.targetoptions, "locals": compiler.locals, "pipeline_class": compiler.pipeline_class}


class _LazyReduction:
    """A placeholder whose reduction is computed only when Numba's pickler reaches it."""

    def __init__(self, reduce: Callable[[], Reduced]) -> None:
        self._reduce = reduce

    def __reduce__(self) -> Reduced:
        return self._reduce()


def _call(function: Callable[..., Any], *arguments: object) -> _LazyReduction:
    return _LazyReduction(lambda: (function, arguments))


@cache
def _pickler_class() -> Any:
    """Extend Numba's pickler with the two wrappers that it refuses. A jail applies their decorators again."""
    numba = sys.modules["numba"]

    class JittedPickler(numba.core.serialize.NumbaPickler):  # type: ignore[name-defined, misc]
        """Numba's pickler, which also takes ``cfunc`` and ``jitclass``, and hides the user's folders."""

        def __init__(
            self, file: io.BytesIO, imports: set[str], stale: set[str], folders: CodeFolders
        ) -> None:
            super().__init__(file, 5)
            self._imports = imports
            self._stale = stale
            self._hide = folders.hide
            self._unbound: dict[int, list[_LazyReduction]] = {}
            """By the id of each ``jitclass`` that is not made yet: the steps that bind it to its globals."""

        def reducer_override(self, value: Any) -> Any:
            bases = _bases(value)
            if DISPATCHER in bases or UFUNC_DISPATCHER in bases:
                self._stale.update(stale_constants(value))
            if CFUNC in bases:
                decorator = _call(rebuild.call, numba.cfunc, (value._sig,), _options_of_cfunc(value))
                return operator.call, (decorator, value._pyfunc)
            if JITCLASS in bases:
                return self._jitclass(value)
            if type(value) is CodeType:
                return marshal.loads, (stable_marshal(in_file(value, self._hide(value.co_filename))),)
            if isinstance(value, ModuleType):
                self._imports.add(value.__name__)
            reduced = super().reducer_override(value)
            if type(value) is FunctionType and reduced is not NotImplemented:
                _, slots = reduced[2]
                self._postpone(value, slots["__globals__"])
                self._withhold(reduced[1][1])
            return reduced

        def _withhold(self, basics: dict[str, Any]) -> None:
            """Rename the module's file among the variables that cloudpickle gives every function."""
            if type(basics.get("__file__")) is str:
                basics["__file__"] = self._hide(basics["__file__"])
            if "__path__" in basics:
                basics["__path__"] = [self._hide(str(folder)) for folder in basics["__path__"]]

        def _jitclass(self, value: Any) -> Reduced:
            if id(value) in self._unbound:
                raise pickle.PicklingError(f"the jitclass {value.__name__} is in the closure of its methods")
            self._unbound[id(value)] = []
            binding = _LazyReduction(partial(self._binding, value))
            arguments = value.__base__, value.class_type.struct
            return numba.experimental.jitclass, arguments, binding, None, None, rebuild.nothing

        def _binding(self, value: type) -> Reduced:
            return rebuild.nothing, tuple(self._unbound.pop(id(value)))

        def _postpone(self, function: FunctionType, variables: dict[str, Any]) -> None:
            """Take out the globals that hold an unfinished class: the decorator needs the methods first."""
            for name, one in list(variables.items()):
                if id(one) in self._unbound:
                    del variables[name]
                    step = _call(operator.setitem, _call(getattr, function, "__globals__"), name, one)
                    self._unbound[id(one)].append(step)

    return JittedPickler


# Find the variables that have changed since Numba compiled them into a function as constants.
#
# A forked worker inherits the compiled code with the old values. A jail compiles again, with the new ones.


def stale_constants(dispatcher: Any) -> Iterator[str]:
    """Yield a warning for each global or closure variable that differs from its compiled value."""
    ir = sys.modules["numba.core.ir"]
    function = dispatcher.py_func
    for node in _assigned_values(dispatcher):
        if type(node) is ir.Global:
            present = function.__globals__.get(node.name, node.value)
        elif type(node) is ir.FreeVar and node.name in function.__code__.co_freevars:
            present = function.__closure__[function.__code__.co_freevars.index(node.name)].cell_contents
        else:
            continue
        # The code of an inlined function has the globals of its own file.
        if node.loc.filename == function.__code__.co_filename and _differ(node.value, present):
            yield (
                f"{node.name} has changed since Numba compiled {function.__name__}, so this process computes "
                f"with the old value, and calls may use the new one: pass {node.name} as an argument"
            )


def _assigned_values(dispatcher: Any) -> Iterator[Any]:
    """Yield the right sides in the code that Numba has compiled. Code from its disk cache has none."""
    for compiled in list(dispatcher.overloads.values()):
        # In object mode, a function reads its globals while it runs.
        blocks = {} if compiled.objectmode else getattr(compiled.type_annotation, "blocks", {})
        for block in blocks.values():
            yield from (getattr(statement, "value", None) for statement in block.body)


def _differ(old: Any, new: Any) -> bool:
    """Compare data. Numba's own passes put other functions and modules under the user's names."""
    numpy = sys.modules["numpy"]
    if old is new:
        return False
    if isinstance(old, tuple):
        return not isinstance(new, tuple) or len(old) != len(new) or any(map(_differ, old, new))
    if isinstance(old, int | float | complex | str | bytes | numpy.generic | numpy.ndarray | None):
        return not numpy.array_equal(old, new) and not _are_same_bits(old, new)
    return False


def _are_same_bits(old: Any, new: Any) -> bool:
    """Recognise a copy that holds NaN, which does not equal itself."""
    if type(old) is not type(new):
        return False
    first, second = map(sys.modules["numpy"].asarray, (old, new))
    return (first.shape, first.dtype, first.tobytes()) == (second.shape, second.dtype, second.tobytes())
