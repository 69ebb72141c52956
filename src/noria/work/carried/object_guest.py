"""Pickle the parts of a result that the codec refuses.

`object_hook` loads this module when a result needs it, and `restore_guest` reads the pickles.
"""

import io
import pickle
import sys
import types
from typing import Any

KEPT = ("the encoding is longer", "more than", "an array of", "an integer of", "the call wrote to")
"""The reasons for a refusal that a pickle does not remove."""
LOSSY = ("OrderedDict", "defaultdict", "deque", "date", "time", "timedelta", "Decimal", "Random", "array")
"""The standard classes whose subclasses would lose their content in `results_guest`."""
DEPTH_MAX = 32


class Closed:
    """Stands for a pickled object."""

    def __init__(self, *parts: Any) -> None:
        self.parts = parts


class Cycle(Exception):
    """The container with this id contains itself."""


class Packer:
    """Encodes one result. `numbers` are the steps that build the user's functions and classes."""

    def __init__(self, plain: Any, program: Any, position: int, numbers: list[int]) -> None:
        self.plain, self.program, self.position = plain, program, position
        self.own = {id(program.objects[number]): number for number in numbers}
        self.refusal: Any = sys.modules["noria_guest.kinds"].UnencodableValue
        self.active: list[int] = []
        self.done: dict[int, Any] = {}

    def encode(self, value: Any) -> Any:
        """Encode the value, with a pickle in place of each object that needs one."""
        known = sys.modules["noria_guest.extensions"]._known
        known[Closed] = "noria.object", lambda closed: closed.parts
        if pathlib := sys.modules.get("pathlib"):
            known[pathlib.PosixPath] = known[pathlib.PurePosixPath] = "noria.path", lambda path: (str(path),)
        try:
            return self.written(value, "result")
        except self.refusal as error:
            if error.reason.startswith(KEPT):
                raise
        return self.written(self.sendable(value, "result"), "result")

    def written(self, value: Any, path: str) -> Any:
        """Encode a value, or raise the codec's refusal."""

        def class_name(program: Any, kind: type) -> Any:
            if is_lossy(kind):
                raise self.refusal("its content would be lost")
            return program.class_name(kind)

        return self.plain(value, path=path, class_name=types.MethodType(class_name, self.program))

    def problem(self, value: Any, path: str) -> Any:
        """Return the codec's refusal of a value, or None."""
        try:
            self.written(value, path)
        except self.refusal as error:
            if error.reason.startswith(KEPT):
                raise
            return error
        return None

    def sendable(self, value: Any, path: str) -> Any:
        """Return the value, a copy of a container whose items are sendable, or a pickle."""
        if id(value) in self.active:
            raise Cycle(id(value))
        if type(value) in (int, float, str) or (error := self.problem(value, path)) is None:
            return value
        if id(value) not in self.done:
            made = None
            self.active.append(id(value))
            try:
                made = self.refilled(value, path) if len(self.active) < DEPTH_MAX else None
            except Cycle as cycle:
                if cycle.args[0] != id(value):
                    raise
            finally:
                self.active.pop()
            if made is None or self.problem(made, path):
                made = self.closed(value, path, error)
            self.done[id(value)] = made, value
        return self.done[id(value)][0]

    def refilled(self, value: Any, path: str) -> Any:
        """Copy a container with sendable items. Return None for any other object."""
        import collections
        import copy

        kind: Any = type(value)
        is_record = isinstance(value, tuple) and hasattr(kind, "_fields") and id(kind) in self.own
        if kind in (list, tuple, collections.deque) or (is_record and not getattr(value, "__dict__", None)):
            items = [self.sendable(item, f"{path}[{place}]") for place, item in enumerate(value)]
            if kind is collections.deque:
                return kind(items, value.maxlen)
            return tuple.__new__(kind, items) if is_record else kind(items)
        if kind in (dict, collections.OrderedDict, collections.defaultdict):
            if getattr(value, "__dict__", None) or self.problem(list(value), path):
                return None
            made = copy.copy(value)
            made.update({key: self.sendable(item, f"{path}[{key!r:.40}]") for key, item in value.items()})
            return made
        if kind is types.SimpleNamespace or (hasattr(kind, "__dataclass_fields__") and id(kind) in self.own):
            state = object.__getstate__(value)
            tables: Any = state if isinstance(state, tuple) else [state]
            if kind is not types.SimpleNamespace and kind.__new__ is not object.__new__:
                return None
            made = kind.__new__(kind)
            for name, item in [pair for table in tables for pair in (table or {}).items()]:
                object.__setattr__(made, name, self.sendable(item, f"{path}.{name}"))
            return made
        return None

    def closed(self, value: Any, path: str, error: Any) -> Closed:
        """Pickle an object. `error` is the codec's refusal."""
        kind, file = type(value), io.BytesIO()
        if hasattr(kind, "__next__") and is_standard(kind):
            raise error from None
        pickler = Pickler(file, self)
        try:
            pickler.dump(value)
        except MemoryError:
            raise
        except Exception as failure:
            if is_standard(kind) and kind.__name__ in sys.modules["noria_guest.kinds"].HINTS:
                raise error from None
            remedy = "leave that part out"
            if "<locals>" in str(failure):
                remedy = "define it outside the function"
            reason = f"the {kind.__name__} cannot be pickled ({str(failure)[:200]})"
            raise self.refusal(reason, remedy, path) from None
        return Closed(kind.__name__, file.getvalue(), self.position, list(pickler.numbers))


class Pickler(pickle.Pickler):
    """Refers to the user's code by its steps, and avoids state that another machine would misread."""

    def __init__(self, file: Any, packer: Packer) -> None:
        super().__init__(file, 5)
        self.own, self.objects = packer.own, packer.program.objects
        self.numbers: dict[int, int] = {}
        # A copy of NumPy's global generator would give every user of the object the same numbers.
        self.shared = getattr(sys.modules.get("numpy.random.mtrand"), "_rand", self)

    def persistent_id(self, value: Any) -> Any:  # noqa: D102
        if id(value) in self.own:
            return self.numbers.setdefault(self.own[id(value)], len(self.numbers))
        if value is self.shared:
            return "generator"
        return value.__name__ if value is inner_function or value is set_state else None

    def reducer_override(self, value: Any) -> Any:  # noqa: D102
        kind = type(value)
        package = str(kind.__module__).partition(".")[0]
        if kind is types.FunctionType and "<locals>" in value.__code__.co_qualname:
            return self.inner(value)
        if package == "numpy" and kind.__name__ in ("LongDoubleDType", "CLongDoubleDType"):
            raise TypeError("long doubles differ between machines")
        # The state of these trees depends on the width of a pointer.
        if package == "scipy" and kind.__name__ in ("KDTree", "cKDTree"):
            return kind, (value.data, value.leafsize, True, False, True, value.boxsize)
        if package == "sklearn" and kind.__name__.startswith(("KDTree", "BallTree")):
            data, _, _, _, leaf_size, *_, metric, weights = value.__getstate__()
            return kind, (data, leaf_size, metric, weights)
        if id(kind) in self.own and (added := self.forgotten(value)):
            maker, arguments, state, items, entries = (*value.__reduce_ex__(4), None, None, None)[:5]
            return maker, arguments, (state, added), items, entries, set_state
        return NotImplemented

    def forgotten(self, value: Any) -> dict[str, Any]:
        """Return the attributes of a subclass that the pickle of its base, such as an array, may omit."""
        names = {"__reduce_ex__", "__reduce__", "__getstate__"}
        base = next(one for one in type(value).__mro__ if names & vars(one).keys())
        package = base.__module__.partition(".")[0]
        if base is object or not (is_standard(base) or package in ("numpy", "pandas")):
            return {}
        internal = getattr(base, "_internal_names_set", ())
        return {name: item for name, item in getattr(value, "__dict__", {}).items() if name not in internal}

    def inner(self, function: Any) -> Any:
        """Reduce a function that the call defined to its place in one of the user's functions."""
        code = function.__code__
        for outer in map(self.objects.__getitem__, self.own.values()):
            codes = [outer.__code__] if type(outer) is types.FunctionType else []
            for each in codes:
                codes += [one for one in each.co_consts if type(one) is types.CodeType]
            if any(one is code for one in codes[1:]):
                place = code.co_name, code.co_firstlineno
                if sum((one.co_name, one.co_firstlineno) == place for one in codes[1:]) > 1:
                    raise TypeError(f"line {place[1]} has several lambdas, which need a line each")
                cells = [cell.cell_contents for cell in function.__closure__ or ()]
                variables = dict(zip(code.co_freevars, cells, strict=True))
                defaults = function.__defaults__, function.__kwdefaults__
                return inner_function, (outer, place, variables, *defaults), vars(function) or None
        return NotImplemented


def is_standard(kind: type) -> bool:
    """Whether a class belongs to the standard library."""
    return str(kind.__module__).partition(".")[0] in sys.stdlib_module_names


def is_lossy(kind: type) -> bool:
    """Whether a class is the user's subclass of one of `LOSSY`."""
    return not is_standard(kind) and any(one.__name__ in LOSSY and is_standard(one) for one in kind.__mro__)


def inner_function() -> None:
    """Stand for the function of this name in `restore_guest`."""


def set_state() -> None:
    """Stand for the function of this name in `restore_guest`."""
