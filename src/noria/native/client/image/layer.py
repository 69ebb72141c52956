"""Pickle one layer of an image: the user's functions and classes by value, and the data that they name."""

from __future__ import annotations

import _thread
import abc
import enum
import importlib
import linecache
import marshal
import operator
import pickle
import sys
import types
from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import suppress
from types import (
    CellType,
    CodeType,
    FunctionType,
    GetSetDescriptorType,
    MemberDescriptorType,
    ModuleType,
)
from typing import Any, Final, NamedTuple, TypeAlias

from noria.native.client import imports
from noria.native.client.image import instances, reducers
from noria.native.client.image.instances import is_python_class
from noria.native.client.image.origins import SCRIPT, Way, is_global, module_of, namespace
from noria.native.client.image.plan import Plan, Reach, Step, Uncopyable, Variable
from noria.native.client.image.reducers import CACHED, Reduced
from noria.native.client.image.sink import Sink, TooLarge
from noria.native.client.image.uses import Uses, scan
from noria.native.client.image.walk import ATOMS, Put, Walk, is_ipythons_open
from noria.native.client.pickling import CODE, is_library_code, reason_of
from noria.native.kit import copies, misses, modules, rebuild, references
from noria.work.capture.origins import CannotTravel
from noria.work.capture.pickled import Pickled
from noria.work.capture.source import cell_name

Stage: TypeAlias = Callable[[Walk], object]
"""Queues some steps. They are complete in the jail before those of the next stage begin."""

FUNCTIONS_MAX: Final = 1 << 14
CODE_MAX: Final = 3000
"""A package with most of so many functions and classes is a framework, which an import serves better."""
MADE_WITH_A_CLASS: Final = frozenset(
    {"__module__", "__slots__", "__slotnames__", "__annotate_func__", "__annotations_cache__", "__annotate__"}
)
HELPERS: Final = frozenset(
    id(one)
    for one in (
        *vars(rebuild).values(),
        *vars(copies).values(),
        operator.getitem,
        marshal.loads,
        list,
        importlib.import_module,
    )
    if callable(one) and is_global(one)
)
"""The ids of what the steps call. Every jail finds these by name."""
NOT_IN_A_CALL: Final = "a call cannot use Noria itself"


class _Read(NamedTuple):
    code: CodeType
    package: str
    file: str
    step: Step
    uses: Uses
    lines: dict[int, str]


_READ: Final[dict[int, _Read]] = {}
"""What is known of each function's code, by its id. Equal code may come from different files."""


class _Later:
    """Pickles as what a function returns when the pickler reaches it."""

    __slots__ = ("reduce",)

    def __init__(self, reduce: Callable[[], Reduced]) -> None:
        self.reduce = reduce


class _Owned:
    __slots__ = ("put",)

    def __init__(self, put: Put) -> None:
        self.put = put


class Layer(pickle.Pickler):
    """One pickle, which may refer to the objects of the layer `below`.

    Raises
    ------
    Uncopyable, TooLarge
        If the image needs another plan.
    CannotTravel
        If no plan can help. Messages call the values without an owner `what`.
    """

    def __init__(
        self,
        stages: Sequence[Stage],
        what: str,
        plan: Plan,
        reach: Reach,
        below: Layer | None,
        room: int,
        sizes: Counter[Hashable],
    ) -> None:
        self.sink = Sink(room, sizes)
        if plan.folders:
            self.persistent_id = self._moved  # type: ignore[method-assign]
        super().__init__(self.sink, 5)
        if below is not None:
            self.memo = below.memo
        self._plan = plan
        self._reach = reach
        self._walk = Walk(plan, reach)
        self._is_draining = False
        self._open_attributes = 0
        self._ready: set[int] = set()
        """The ids of the classes and functions that are complete enough to load objects."""
        self._known_code = len(reach.code)
        parts = [_Later(lambda stage=stage: self._begin(stage)) for stage in stages]  # type: ignore[misc]
        try:
            self.dump(Step(operator.getitem, (*parts, _Later(self._end)), -1))
        except (CannotTravel, MemoryError, TooLarge, Uncopyable):
            raise
        except Exception as error:
            if self._walk.owner is not None:
                raise Uncopyable(self._walk.owner, reason_of(error)) from None
            raise CannotTravel(what, reason_of(error), "create that object inside the function", "") from None

    def _moved(self, value: object) -> str | None:
        """Return the path in the jail for a text that leads into a package's folder."""
        if type(value) is str and value.startswith(self._plan.folders):
            is_inside = any(f"{value}/".startswith(f"{folder}/") for folder in self._plan.folders)
            return references.moved(value) if is_inside else None
        return None

    # ------------------------------------------------------------ the order of steps

    def _begin(self, stage: Stage) -> Reduced:
        self._own(None)
        stage(self._walk)
        return self._drain(None)

    def _end(self) -> Reduced:
        """Send the subclasses that code asks for, and then give the layer's new code."""
        if "__subclasses__" in self._reach.names:
            found: list[type] = []
            for kind in self._reach.classes:
                found += type.__subclasses__(kind)
            if missing := [one for one in found if id(one) not in self._reach.numbers]:
                for one in missing:
                    self._reach.number(one)
                return operator.getitem, ((*missing, _Later(self._catch_up), _Later(self._end)), -1)
        for root in self._walk.roots:
            self._reach.number(root)
        return list, (tuple(self._reach.code[self._known_code :]),)

    def _drain(self, outer: Variable | None) -> Reduced:
        """Pickle all waiting code, then its attributes, then variables, and go back to `outer`."""
        walk = self._walk
        again = _Later(lambda: self._drain(outer))
        walk.follow_notes()
        if walk.code_steps:
            steps = walk.code_steps
            walk.code_steps = []
            self._is_draining = True
            return rebuild.nothing, (*map(_Owned, steps), again)
        self._is_draining = False
        if walk.attribute_steps:
            # An object in one attribute may need the others, so they stay in the queue until their turn.
            return rebuild.nothing, (*(_Later(self._next_attribute) for _ in walk.attribute_steps), again)
        if walk.data_steps and not self._open_attributes:
            steps = _in_order_of_creation(walk.data_steps)
            walk.data_steps = []
            return rebuild.nothing, (*map(_Owned, steps), again)
        self._own(outer)
        return rebuild.nothing, ()

    def _next_attribute(self) -> Reduced:
        if not self._walk.attribute_steps:
            return rebuild.nothing, ()
        self._open_attributes += 1
        return rebuild.nothing, (_Owned(self._walk.attribute_steps.popleft()), _Later(self._close_attribute))

    def _close_attribute(self) -> Reduced:
        self._open_attributes -= 1
        return rebuild.nothing, ()

    def _own(self, owner: Variable | None) -> None:
        self._walk.owner = owner
        self.sink.owner = owner

    def _catch_up(self) -> Reduced:
        """Pickle the waiting steps now, because the jail runs the user's code to load the next object.

        Otherwise they wait for the end of the current data, since they may lead back to incomplete objects.
        """
        if self._is_draining:
            return rebuild.nothing, ()
        return self._drain(self._walk.owner)

    # ------------------------------------------------------------ kinds of objects

    def reducer_override(self, value: Any) -> Any:
        """Choose how an object travels. `pickle` calls this for all but the basic types."""
        kind = type(value)
        if kind is Step:
            return value.reduced
        if kind is _Owned:
            self._own(value.put.owner)
            return rebuild.nothing, (value.put.step,)
        if kind is _Later:
            return value.reduce()
        if id(value) in HELPERS:
            return NotImplemented
        if issubclass(kind, CODE):
            return self._code(value)
        if kind is CellType:
            return rebuild.make_cell, ()
        if kind is CodeType:
            return marshal.loads, (marshal.dumps(value),)
        if issubclass(kind, ModuleType):
            return self._module(value)
        return self._object(value)

    def _is_by_value(self, value: Any) -> bool:
        way = self._plan.way(module_of(value) or SCRIPT)
        if way is Way.LIBRARY:
            return not is_library_code(value, self._plan.origins)
        return way is not Way.SOURCE or not is_global(value)

    def _code(self, value: Any) -> Any:
        module = module_of(value)
        if not self._is_by_value(value):
            self._walk.by_name(module)
            is_plain = self._plan.way(module) is Way.LIBRARY
            return NotImplemented if is_plain else (rebuild.find, (module, value.__qualname__))
        if issubclass(type(value), type) and not is_python_class(value):
            return _reduce_compiled_class(value)
        if type(value) is FunctionType and is_ipythons_open(value):
            return rebuild.same, (open,)
        owner = self._walk.owner
        if issubclass(type(value), type) and owner is not None and self._plan.way(module) is Way.NORIA:
            return modules.absent, (value.__name__,)
        self._reach.number(value)
        if len(self._reach.code) == CODE_MAX:
            self._refuse_framework()
        variables = namespace(sys.modules.get(module))
        name = str(getattr(value, "__qualname__", "")).partition(".")[0]
        if self._walk.way(variables) is Way.COPY and name in variables and is_global(value):
            # Pickles and `multiprocessing` find it by this name.
            self._walk.variable(variables, name)
            owner = Variable(module, name)
        if type(value) is FunctionType:
            return self._function(value, owner)
        return self._cache(value, owner) if type(value) is CACHED else self._class(value, owner)

    def _refuse_framework(self) -> None:
        modules = Counter(module_of(one) for one in self._reach.code if issubclass(type(one), CODE))
        packages = Counter[str]()
        for module, count in modules.items():
            packages[module.partition(".")[0]] += count
        package, count = packages.most_common(1)[0]
        variable = Variable(package, "*")
        if (
            2 * count > CODE_MAX
            and self._plan.way(package) is Way.COPY
            and can_run_again(variable, self._plan)
        ):
            raise Uncopyable(variable, "the call reaches thousands of its functions and classes")

    def _function(self, function: FunctionType, owner: Variable | None) -> Reduced:
        walk = self._walk
        variables = function.__globals__
        read = _read(function.__code__, str(variables.get("__package__") or ""))
        home = walk.home(variables)
        if walk.way(variables) is not Way.LIBRARY:
            walk.follow_code(read.uses, variables)
            if read.lines:
                self._reach.lines.setdefault(read.file, {}).update(read.lines)
        cells = dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))
        for name, cell in cells.items():
            with suppress(ValueError):
                self._fill_cell(cell, [chain for chain in read.uses.cells if chain.root == name], owner)
        names = {
            name: getattr(function, name) for name in ("__name__", "__qualname__", "__module__", "__doc__")
        }
        walk.code_steps.append(Put(owner, Step(rebuild.put_attributes, function, names)))
        parts = {name: getattr(function, name) for name in ("__defaults__", "__kwdefaults__")}
        parts["__annotations__"] = self._annotations(function, variables)
        parts["__type_params__"] = getattr(function, "__type_params__", ())
        self._attributes(
            function, {name: part for name, part in parts.items() if part} | vars(function), owner
        )
        for default in function.__defaults__ or ():
            walk.note_value(default)
        return rebuild.make_function, (read.step, home, function.__closure__)

    def _fill_cell(self, cell: CellType, chains: list[Any], owner: Variable | None) -> None:
        value = cell.cell_contents
        for chain in chains:
            self._walk.follow_chain(value, chain, imports_libraries=True)
        if (id(cell), "") not in self._reach.sent:
            self._reach.sent.add((id(cell), ""))
            self._walk.note_value(value)
            step = Step(rebuild.put_attribute, cell, "cell_contents", self._walk.in_place_of(value))
            self._walk.put(owner, step, value)

    def _annotations(self, value: Any, variables: dict[str, Any]) -> dict[str, Any]:
        """Return annotations, and send what those name that are text, for `typing.get_type_hints`."""
        found = reducers.annotations_of(value)
        if self._walk.way(variables) is Way.COPY:
            for annotation in found.values():
                for text in _texts_in(annotation):
                    self._walk.follow_text(variables, text)
        return found

    def _attributes(self, target: object, parts: dict[str, Any], owner: Variable | None) -> None:
        for name, part in parts.items():
            self._walk.put(owner, Step(rebuild.put_attribute, target, name, part), part)

    def _cache(self, cached: Any, owner: Variable | None) -> Reduced:
        parts = {name: part for name, part in vars(cached).items() if name != "cache_parameters"}
        parts.pop("__annotate__", None)
        self._attributes(cached, parts, owner)
        variable = Variable(module_of(cached), str(getattr(cached, "__qualname__", "")), is_cache=True)
        has_entries = bool(cached.cache_info().currsize) and variable not in self._plan.left_out
        if has_entries:
            entries = _Later(lambda: (list, (tuple(reducers.cache_entries(cached)),)))
            self._walk.data_steps.append(Put(variable, Step(rebuild.fill_cache, cached, entries)))
        return rebuild.make_cache, (cached.__wrapped__, cached.cache_parameters(), has_entries)

    def _class(self, kind: type, owner: Variable | None) -> Reduced:
        self._reach.classes.append(kind)
        annotations = self._annotations(kind, namespace(sys.modules.get(module_of(kind))))
        parts = {name: part for name, part in vars(kind).items() if _is_attribute(kind, name, part)}
        if annotations:
            parts["__annotations__"] = annotations
        if "_abc_impl" in parts:
            del parts["_abc_impl"]
            if registered := [one() for one in vars(abc)["_get_dump"](kind)[0]]:
                self._walk.data_steps.append(Put(owner, Step(rebuild.register_subclasses, kind, registered)))
        self._attributes(kind, parts, owner)
        for part in parts.values():
            self._walk.note_value(part)
        # A library's hook may register the class under one of its plain attributes.
        body = {name: part for name, part in parts.items() if name[:1] != "_" and type(part) in ATOMS}
        body |= {name: vars(kind)[name] for name in ("__module__", "__slots__") if name in vars(kind)}
        body["__qualname__"] = kind.__qualname__
        if "__orig_bases__" in parts:
            body["__orig_bases__"] = ()
        names = " ".join(name for name in vars(kind) if name != "__slotnames__")
        return rebuild.make_class, (type(kind), kind.__name__, kind.__bases__, body, names)

    def _module(self, module: ModuleType) -> Reduced:
        """Reduce a module that data holds, so that code may read any of its variables."""
        variables = namespace(module)
        name = str(variables.get("__name__"))
        if name.partition(".")[0] == "noria":
            return importlib.import_module, (name,)
        home = self._walk.home(variables)
        self._walk.in_place_of(module)
        self._walk.whole(variables)
        return rebuild.same, (home,)

    def _object(self, value: Any) -> Reduced:
        owner = self._walk.owner
        kind = type(value)
        way = self._plan.way(module_of(kind) or SCRIPT)
        if way is Way.NORIA and owner is not None and not issubclass(kind, Pickled):
            return misses.Hole, (str(owner), NOT_IN_A_CALL)
        if way is Way.COPY and is_python_class(kind) and id(kind) not in self._ready:
            # The class comes first, because its attributes may lead back to this object.
            self._ready.add(id(kind))
            filled = _Later(self._catch_up) if instances.runs_when_loaded(kind) else None
            return operator.getitem, ((kind, filled, value), 2)
        try:
            return self._reduced(value)
        except (MemoryError, CannotTravel, Uncopyable):
            raise
        except Exception as error:
            if owner is None:
                raise
            if owner.is_cache or owner in self._plan.direct or can_run_again(owner, self._plan):
                raise Uncopyable(owner, reason_of(error)) from None
            return misses.Hole, (str(owner), reason_of(error))

    def _reduced(self, value: Any) -> Reduced:
        kind = type(value)
        if id(kind) in self._reach.numbers and not issubclass(kind, Pickled) and self._is_by_value(kind):
            reduced = self._instance(value)
            if self._walk.owner and can_run_again(self._walk.owner, self._plan):
                instances.check_hash(value, reduced)
            return reduced
        return self._by_protocol(value)

    def _instance(self, value: Any) -> Reduced:
        """Reduce an instance of a copied class. If its attributes cannot be copied, the class decides."""
        kind = type(value)
        direct = instances.reduce_directly(value)
        if direct and (issubclass(kind, enum.Enum) or not instances.has_protocol(kind)):
            return direct
        reduced = self._by_protocol(value)
        if bare := instances.without_constructor(value, reduced):
            return bare
        owner = self._walk.owner
        if direct is None or owner is None or owner in self._plan.by_protocol:
            return reduced
        self._plan.direct.add(owner)
        return direct

    def _by_protocol(self, value: Any) -> Reduced:
        notes = self._reach.notes
        reduced = reducers.reduce_state(value) or reducers.reduce_object(value, notes, self._plan.origins)
        if type(value) is object or reduced is None:
            self._reach.number(value)
        if reduced is None:
            return self._unique(value)
        maker = reduced[0]
        is_own = self._plan.way(module_of(maker) or SCRIPT) is not Way.LIBRARY
        if is_own and (id(maker) not in self._ready or type(maker) is types.MethodType):
            self._ready.add(id(maker))
            return rebuild.call, (maker, reduced[1], {}, _Later(self._catch_up)), *reduced[2:]
        return reduced

    def _unique(self, value: Any) -> Reduced:
        """Reduce an object of the user's that pickles as a name."""
        if reducers.is_type_variable(value):
            return reducers.reduce_type_variable(value)
        if self._plan.way(module_of(value)) is Way.SOURCE:
            self._walk.by_name(module_of(value))
            return rebuild.find, (module_of(value), value.__reduce_ex__(5))
        if direct := instances.reduce_directly(value):
            return direct
        raise TypeError(f"a {type(value).__name__} exists only under its name")


def can_run_again(variable: Variable, plan: Plan) -> bool:
    """Return whether the jail should import a variable's module again if the variable cannot be copied."""
    if variable.module == SCRIPT or variable in plan.replaced:
        return False
    return imports.read_quietly(variable.module) is not None


def _reduce_compiled_class(kind: type) -> Reduced:
    """Reduce a compiled class that `pickle` does not find by its own name."""
    for module in (types, _thread):
        for name, one in vars(module).items():
            if one is kind:
                return rebuild.find, (module.__name__, name)
    raise TypeError(f"the compiled class {kind.__qualname__} has no name in a module")


def _is_attribute(kind: type, name: str, part: object) -> bool:
    """Whether a class needs an attribute from the client, and does not get its own when it is made."""
    if type(part) in (GetSetDescriptorType, MemberDescriptorType):
        return name not in ("__dict__", "__weakref__") and part.__objclass__ is not kind  # type: ignore[attr-defined]
    return name not in MADE_WITH_A_CLASS and name != "__annotations__"


def _texts_in(annotation: Any) -> Iterator[str]:
    if type(annotation) is str:
        yield annotation
    elif type(annotation).__name__ == "ForwardRef":
        yield annotation.__forward_arg__
    elif type(annotation).__module__ in ("typing", "types") and "Literal" not in type(annotation).__name__:
        for argument in getattr(annotation, "__args__", ()):
            yield from _texts_in(argument)


def _read(code: CodeType, package: str) -> _Read:
    """Scan and serialise a function's code, and keep its lines as they were when a call first had it."""
    known = _READ.get(id(code))
    if known is None or known.package != package:
        if len(_READ) >= FUNCTIONS_MAX:
            _READ.clear()
        last = max((end or 0 for _, end, _, _ in code.co_positions()), default=0)
        lines = linecache.getlines(code.co_filename)[code.co_firstlineno - 1 : last]
        numbered = dict(enumerate(lines, code.co_firstlineno))
        file = cell_name(code.co_filename) or code.co_filename
        step = Step(marshal.loads, marshal.dumps(_in_file(code, file)))
        known = _READ[id(code)] = _Read(code, package, file, step, scan(code, package), numbered)
    return known


def _in_file(code: CodeType, file: str) -> CodeType:
    """Return code whose tracebacks show another name for its file."""
    if code.co_filename == file:
        return code
    constants = tuple(_in_file(one, file) if type(one) is CodeType else one for one in code.co_consts)
    return code.replace(co_filename=file, co_consts=constants)


def _in_order_of_creation(steps: list[Put]) -> list[Put]:
    """Order data as the imports have made it, because `__setstate__` may read earlier variables."""
    variables = [put for put in steps if put.is_variable and put.owner is not None]
    if len(variables) < 2:
        return steps
    names = {put.owner.module for put in variables if put.owner}
    order = (
        [name for name in sys.modules.copy() if name in names and name != SCRIPT]
        if len(names) > 1
        else [*names]
    )
    positions: dict[tuple[str, str], int] = {}
    for module in (*order, SCRIPT):
        if module in names:
            for name in list(namespace(sys.modules.get(module))):
                positions.setdefault((module, name), len(positions))
    return sorted(
        steps, key=lambda put: positions.get(put.owner[:2], -1) if put.is_variable and put.owner else -1
    )
