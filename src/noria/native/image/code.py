"""Copy the user's functions and classes."""

from __future__ import annotations

import _thread
import abc
import linecache
import marshal
import sys
import types
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from types import (
    CellType,
    CodeType,
    FunctionType,
    GetSetDescriptorType,
    MemberDescriptorType,
)
from typing import Any, Final, NamedTuple

from noria.client.files.code_folders import CodeFolders
from noria.functions.capture.analysis.bytecode import BytecodeUses, DottedName, scan
from noria.functions.capture.schedulers import starts_calls
from noria.functions.capture.source import cell_name
from noria.native.bootstrap import modules, rebuild
from noria.native.image import reducers
from noria.native.image.instances import is_python_class
from noria.native.image.origins import SCRIPT, TransferMode, is_global, module_of, namespace
from noria.native.image.plan import (
    DeferredReduction,
    ModuleVariable,
    RebuildStep,
    Uncopyable,
    can_run_again,
)
from noria.native.image.reducers import CACHED, Reduced
from noria.native.image.walk import ATOMS, OwnedStep, ReferenceWalker, is_ipythons_open
from noria.native.packed_bootstrap import in_file
from noria.native.pickling import CODE, is_library_code
from noria.primitives.marshalling import stable_marshal

FUNCTIONS_MAX: Final = 1 << 14
CODE_MAX: Final = 3000
"""When an image reaches so many functions and classes, a package that has most of them counts as a framework.
The jail imports it instead of getting a copy."""
MADE_WITH_A_CLASS: Final = frozenset(
    {"__module__", "__slots__", "__slotnames__", "__annotate_func__", "__annotations_cache__", "__annotate__"}
)


class _ScannedCode(NamedTuple):
    """The cached analysis of a function's code object: the step that rebuilds it, its names and its lines."""

    code: CodeType
    package: str
    file: str
    step: RebuildStep
    uses: BytecodeUses
    lines: dict[int, str]


_READ: Final[dict[tuple[int, str], _ScannedCode]] = {}
"""What is known of each function's code, by its id and its file's name in the jail."""


def is_by_value(walk: ReferenceWalker, value: Any) -> bool:
    """Return whether a function or class is copied, because the jail cannot find it by its name."""
    way = walk.plan.way(module_of(value) or SCRIPT)
    if way is TransferMode.LIBRARY:
        return not is_library_code(value, walk.plan.origins)
    return way is not TransferMode.SOURCE or not is_global(value)


def reduce_code(walk: ReferenceWalker, value: Any) -> Any:
    """Return an empty shell for a function, cache or class, and queue the steps that fill it."""
    if jitted := reducers.reduce_wrapper(value, walk.reach.notes, walk.plan.origins):
        walk.reach.number(value)
        return jitted
    module = module_of(value)
    if not is_by_value(walk, value):
        walk.by_name(module)
        is_plain = walk.plan.way(module) is TransferMode.LIBRARY
        return NotImplemented if is_plain else (rebuild.find, (module, value.__qualname__))
    if issubclass(type(value), type) and not is_python_class(value):
        return _reduce_compiled_class(value)
    if type(value) is FunctionType and is_ipythons_open(value):
        return rebuild.same, (open,)
    owner = walk.owner
    is_norias_class = issubclass(type(value), type) and walk.plan.way(module) is TransferMode.NORIA
    if is_norias_class and (owner is not None or starts_calls(value)):
        return modules.absent, (value.__name__,)
    walk.reach.number(value)
    if len(walk.reach.code) == CODE_MAX:
        _refuse_framework(walk)
    variables = namespace(sys.modules.get(module))
    name = str(getattr(value, "__qualname__", "")).partition(".")[0]
    if walk.way(variables) is TransferMode.COPY and name in variables and is_global(value):
        # Pickles and `multiprocessing` find it by this name.
        walk.variable(variables, name)
        owner = ModuleVariable(module, name)
    if type(value) is FunctionType:
        return _function(walk, value, owner)
    return _cache(walk, value, owner) if type(value) is CACHED else _class(walk, value, owner)


def _refuse_framework(walk: ReferenceWalker) -> None:
    """Raise `Uncopyable` for a package that makes up most of a very large image, so that it is imported."""
    modules = Counter(module_of(one) for one in walk.reach.code if issubclass(type(one), CODE))
    packages = Counter[str]()
    for module, count in modules.items():
        packages[module.partition(".")[0]] += count
    package, count = packages.most_common(1)[0]
    variable = ModuleVariable(package, "*")
    if (
        2 * count > CODE_MAX
        and walk.plan.way(package) is TransferMode.COPY
        and can_run_again(variable, walk.plan)
    ):
        raise Uncopyable(variable, "the call reaches thousands of its functions and classes")


def _function(walk: ReferenceWalker, function: FunctionType, owner: ModuleVariable | None) -> Reduced:
    """Return the reduction of an empty function, and queue its globals, cells and attributes."""
    variables = function.__globals__
    read = _read(function.__code__, str(variables.get("__package__") or ""), walk.plan.code_folders)
    home = walk.home(variables)
    if walk.way(variables) is not TransferMode.LIBRARY:
        walk.follow_code(read.uses, variables)
        if read.lines:
            walk.reach.lines.setdefault(read.file, {}).update(read.lines)
    cells = dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))
    for name, cell in cells.items():
        with suppress(ValueError):
            _fill_cell(walk, cell, [chain for chain in read.uses.cells if chain.root == name], owner)
    names = {name: getattr(function, name) for name in ("__name__", "__qualname__", "__module__", "__doc__")}
    walk.code_steps.append(OwnedStep(owner, RebuildStep(rebuild.put_attributes, function, names)))
    parts = {name: getattr(function, name) for name in ("__defaults__", "__kwdefaults__")}
    parts["__annotations__"] = _annotations(walk, function, variables)
    parts["__type_params__"] = getattr(function, "__type_params__", ())
    _attributes(walk, function, {name: part for name, part in parts.items() if part} | vars(function), owner)
    for default in function.__defaults__ or ():
        walk.note_value(default)
    return rebuild.make_function, (read.step, home, function.__closure__)


def _fill_cell(
    walk: ReferenceWalker, cell: CellType, chains: list[DottedName], owner: ModuleVariable | None
) -> None:
    value = cell.cell_contents
    for chain in chains:
        walk.follow_chain(value, chain, imports_libraries=True)
    if (id(cell), "") not in walk.reach.sent:
        walk.reach.sent.add((id(cell), ""))
        walk.note_value(value)
        step = RebuildStep(rebuild.put_attribute, cell, "cell_contents", walk.in_place_of(value))
        walk.put(owner, step, value)


def _annotations(walk: ReferenceWalker, value: Any, variables: dict[str, Any]) -> dict[str, Any]:
    """Return annotations, and send the globals that string annotations name, for `typing.get_type_hints`."""
    found = reducers.annotations_of(value)
    if walk.way(variables) is TransferMode.COPY:
        for annotation in found.values():
            for text in _texts_in(annotation):
                walk.follow_text(variables, text)
    return found


def _attributes(
    walk: ReferenceWalker, target: object, parts: dict[str, Any], owner: ModuleVariable | None
) -> None:
    for name, part in parts.items():
        walk.put(owner, RebuildStep(rebuild.put_attribute, target, name, part), part)


def _cache(walk: ReferenceWalker, cached: Any, owner: ModuleVariable | None) -> Reduced:
    """Return the reduction of an `lru_cache` wrapper, and queue the step that restores its entries."""
    parts = {name: part for name, part in vars(cached).items() if name != "cache_parameters"}
    parts.pop("__annotate__", None)
    _attributes(walk, cached, parts, owner)
    variable = ModuleVariable(module_of(cached), str(getattr(cached, "__qualname__", "")), is_cache=True)
    has_entries = bool(cached.cache_info().currsize) and variable not in walk.plan.left_out
    if has_entries:
        entries = DeferredReduction(lambda: (list, (tuple(reducers.cache_entries(cached)),)))
        walk.data_steps.append(OwnedStep(variable, RebuildStep(rebuild.fill_cache, cached, entries)))
    return rebuild.make_cache, (cached.__wrapped__, cached.cache_parameters(), has_entries)


def _class(walk: ReferenceWalker, kind: type, owner: ModuleVariable | None) -> Reduced:
    """Return the reduction of an empty class, and queue the steps for its attributes."""
    walk.reach.classes.append(kind)
    annotations = _annotations(walk, kind, namespace(sys.modules.get(module_of(kind))))
    parts = {name: part for name, part in vars(kind).items() if _is_attribute(kind, name, part)}
    if annotations:
        parts["__annotations__"] = annotations
    # This object has no pickle. The jail makes its own, and registers the virtual subclasses again.
    if "_abc_impl" in parts:
        del parts["_abc_impl"]
        if registered := [one() for one in vars(abc)["_get_dump"](kind)[0]]:
            walk.data_steps.append(
                OwnedStep(owner, RebuildStep(rebuild.register_subclasses, kind, registered))
            )
    _attributes(walk, kind, parts, owner)
    for part in parts.values():
        walk.note_value(part)
    # A library's hook may register the class under one of its plain attributes.
    body = {name: part for name, part in parts.items() if name[:1] != "_" and type(part) in ATOMS}
    body |= {name: vars(kind)[name] for name in ("__module__", "__slots__") if name in vars(kind)}
    body["__qualname__"] = kind.__qualname__
    if "__orig_bases__" in parts:
        body["__orig_bases__"] = ()
    names = " ".join(name for name in vars(kind) if name != "__slotnames__")
    return rebuild.make_class, (type(kind), kind.__name__, kind.__bases__, body, names)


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


def _read(code: CodeType, package: str, folders: CodeFolders) -> _ScannedCode:
    """Scan and serialise a function's code, and keep its lines as they were when a call first had it."""
    hidden = folders.hide(code.co_filename)
    known = _READ.get((id(code), hidden))
    if known is None or known.package != package:
        if len(_READ) >= FUNCTIONS_MAX:
            _READ.clear()
        last = max((end or 0 for _, end, _, _ in code.co_positions()), default=0)
        lines = linecache.getlines(code.co_filename)[code.co_firstlineno - 1 : last]
        numbered = dict(enumerate(lines, code.co_firstlineno))
        file = cell_name(code.co_filename) or hidden
        step = RebuildStep(marshal.loads, stable_marshal(in_file(code, file)))
        known = _READ[id(code), hidden] = _ScannedCode(
            code, package, file, step, scan(code, package), numbered
        )
    return known
