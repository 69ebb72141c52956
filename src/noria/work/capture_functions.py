"""The steps that build a function: its source, then what it uses."""

from __future__ import annotations

import errno
import importlib
import importlib.util
import inspect
import re
import sys
from contextlib import suppress
from functools import partial, singledispatch
from pathlib import Path
from types import CellType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Final

from noria.work import recipes, source
from noria.work.classes import annotations_of
from noria.work.guest import container
from noria.work.guest.encoder import WRITERS, is_data
from noria.work.origins import CannotTravel, Origin, check_origin, is_at, is_written, origin_of
from noria.work.recipes import Made, Recipe
from noria.work.source import FunctionSource, SourceMissing
from noria.work.source_uses import BodyImport

if TYPE_CHECKING:
    from noria.work.capture import FunctionCapture

WHOLE: Final = frozenset({"vars", "dir", "__dict__"})
"""Names with which code looks at all that a module holds."""

GIVEN: Final = frozenset(
    {
        *("__annotate__", "__annotations__", "__builtins__", "__cached__", "__conditional_annotations__"),
        *("__file__", "__loader__", "__module__", "__name__", "__package__", "__path__"),
        *("__qualname__", "__spec__"),
    }
)  # fmt: skip
"""Globals that the other side has of its own."""


PLAIN_MODULES: Final = frozenset(
    {
        *("abc", "array", "base64", "binascii", "bisect", "builtins", "cmath", "collections", "contextlib"),
        *("copy", "copyreg", "csv", "dataclasses", "enum", "fractions", "functools", "hashlib"),
        *(
            "heapq",
            "itertools",
            "json",
            "logging",
            "math",
            "numbers",
            "operator",
            "random",
            "re",
            "statistics",
        ),
        *("string", "struct", "sys", "textwrap", "time", "typing", "uuid", "zlib"),
    }
)
"""Modules whose exceptions and objects the runtime's own codec carries as they are."""


def reach_function(graph: FunctionCapture, function: FunctionType, user: str) -> int:
    """Reach a function written in Python."""
    code, home = function.__code__, str(function.__globals__.get("__name__"))
    qualified = function.__qualname__
    dispatched = recipes.dispatch_of(function)
    if dispatched is not None:
        return _dispatcher(graph, function, dispatched, user)
    check_origin(f"function {qualified}", home, graph.guest, user)
    if code.co_flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR) and not graph.making:
        raise CannotTravel(
            f"async function {qualified}", "a unit has no event loop", "make it a plain function", user
        )
    if (
        "<locals>" not in qualified
        and home == function.__module__
        and origin_of(home, graph.guest) is Origin.RUNTIME
        and is_at(home, qualified, function, graph.guest)
    ):
        return graph.add((container.IMPORT, home, qualified), function)
    try:
        piece = source.function_piece(function)
    except SourceMissing as error:
        what = "lambda" if code.co_name == "<lambda>" else f"function {qualified}"
        refusal = CannotTravel(what, error.reason, error.remedy, user)
        if graph.making and origin_of(graph.making[-1].__module__, graph.guest) is Origin.INSTALLED:
            # Packages write methods of their classes that few calls need.
            return graph.absent(refusal, user).number
        raise refusal from None
    return _written(graph, function, piece, home, user)


def _dispatcher(
    graph: FunctionCapture, function: FunctionType, kinds: list[tuple[type, Any]], user: str
) -> int:
    """Reach a function that chooses by the type of its first argument."""
    (_, general), *special = kinds
    number = graph.call(function, Recipe(singledispatch, (general,)), user)
    register = Made(graph.add((container.ATTRIBUTE, number, "register")))
    for kind, chosen in special:
        # Of classes that cannot be there, no instance can be either.
        if origin_of(kind.__module__, graph.guest) in (Origin.RUNTIME, Origin.PROJECT, Origin.INSTALLED):
            add = partial(graph.do, function.__qualname__, user, register, kind, chosen)
            graph.soon(function.__module__, add)
    return number


def _written(
    graph: FunctionCapture, function: FunctionType, piece: FunctionSource, home: str, user: str
) -> int:
    """Add a function by its source; what it uses follows."""
    code, qualified = function.__code__, function.__qualname__
    label = f"{qualified}, {Path(code.co_filename).name}:{code.co_firstlineno}"
    if origin_of(home, graph.guest) is Origin.RUNTIME:
        home_number = graph.reach(sys.modules[home], user)
    else:
        home = graph.home_of(function.__globals__, user)
        home_number = graph.homes[home]
    new: list[tuple[str, CellType]] = []
    cells: list[int] = []
    for variable, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        if id(cell) not in graph.numbers:
            graph.add((container.CELL,), cell)
            new.append((variable, cell))
        cells.append(graph.numbers[id(cell)])
    file = graph.file_name(home, code.co_filename)
    inner = (piece.code_name, file, piece.line, piece.text, code.co_freevars, tuple(cells))
    number = graph.add((container.FUNCTION, home_number, function.__name__, qualified, *inner), function)

    graph.looks |= piece.uses.looks_at
    graph.named |= piece.uses.known
    if "modules" in piece.uses.known and home in graph.homes and home in sys.modules:
        # `sys.modules[__name__]` is the module as a value.
        graph.values.append((sys.modules[home], label))
    graph.names_errno |= "errno" in piece.uses.names or any(
        one.module == "errno" for one in piece.uses.imports
    )
    graph.returns_more |= piece.uses.keeps_objects and home != "noria_calls"
    if home in graph.homes:
        graph.soon(home, partial(_surroundings, graph, piece, function.__globals__, home, label))
    for variable, cell in new:
        graph.soon(home, partial(_fill, graph, cell, f"variable {variable!r} of {qualified}", label))
    graph.soon(home, partial(_details, graph, number, function, home, label))
    return number


def _fill(graph: FunctionCapture, cell: CellType, what: str, user: str) -> None:
    """Add the content of a variable that an enclosing function has left."""
    try:
        content = cell.cell_contents
    except ValueError:
        return
    data = graph.encode_or_excuse(content, what, user)
    graph.add((container.FILL, graph.numbers[id(cell)], data))


def _details(graph: FunctionCapture, number: int, function: FunctionType, home: str, user: str) -> None:
    """Add the defaults and attributes of a function, and what a decorator may have changed."""
    attributes = dict(vars(function))
    if "signatures" not in graph.known.looks:
        attributes.pop("__wrapped__", None)
    if function.__defaults__ or function.__kwdefaults__ or attributes:
        with graph.excused():
            _defaults(graph, number, function, attributes, user)
    changed: dict[str, object] = {}
    if (
        "texts" in graph.known.looks
        and function.__doc__ != FunctionType(function.__code__, {}, closure=function.__closure__).__doc__
    ):
        changed["__doc__"] = function.__doc__
    if function.__module__ != function.__globals__.get("__name__"):
        changed["__module__"] = function.__module__
    if "signatures" in graph.known.looks and function.__annotations__:
        changed["__annotations__"] = annotations_by_value(graph, function, function.__globals__, user)
    for name, value in changed.items():
        graph.do(f"{name} of {function.__qualname__}", user, setattr, function, name, value)


def annotations_by_value(
    graph: FunctionCapture, value: object, names: dict[str, Any], user: str
) -> dict[str, object]:
    """Return annotations by value; those that cannot be sent as text. What text names is bound."""
    sent: dict[str, object] = {}
    for name, note in annotations_of(value).items():
        if isinstance(note, str) and is_written(str(names.get("__name__")), graph.guest):
            home = graph.home_of(names, user)
            for word in re.findall(r"\b[^\W\d]\w*", note):
                with suppress(CannotTravel):
                    bind(graph, names, home, word, user)
        try:
            graph.encode(note, name, user)
            sent[name] = note
        except CannotTravel:
            sent[name] = inspect.formatannotation(note)
    return sent


def _defaults(
    graph: FunctionCapture, number: int, function: FunctionType, attributes: dict[str, Any], user: str
) -> None:
    """Add the defaults and attributes of a function."""
    positional, named = function.__defaults__, function.__kwdefaults__
    name = function.__qualname__
    try:
        data = graph.encode((positional, named, attributes), f"attributes of {name}", user)
    except CannotTravel:
        code = function.__code__
        parameters = code.co_varnames[code.co_argcount - len(positional or ()) : code.co_argcount]
        for parameter, value in (*zip(parameters, positional or (), strict=True), *(named or {}).items()):
            graph.encode(value, f"default of {parameter!r} of {name}", user)
        raise
    graph.add((container.DEFAULTS, number, data))


def _surroundings(
    graph: FunctionCapture, piece: FunctionSource, names: dict[str, Any], home: str, user: str
) -> None:
    """Bind the globals and imports that a piece of source uses."""
    for name in piece.uses.names:
        bind(graph, names, home, name, user)
        value = names.get(name)
        if isinstance(value, ModuleType):
            _chains(graph, value, name, piece, user)
    for statement in piece.uses.imports:
        if not statement.forgiven:
            # An import that is left out says by itself over there what is missing.
            with graph.excused():
                _body_import(graph, statement, names, piece, user)


def bind(graph: FunctionCapture, names: dict[str, Any], home: str, name: str, user: str) -> None:
    """Bind one global; what is neither bound here nor a builtin is left to fail where it is used."""
    if name not in names or name in GIVEN or (home, name) in graph.bound:
        return
    graph.bound[(home, name)] = None
    value = names[name]
    if isinstance(value, ModuleType) and is_written(value.__name__, graph.guest):
        graph.home(value.__name__, user)
    elif type(value) not in WRITERS:
        _imported(graph, value, name, names)
        if isinstance(value, FunctionType | type) or not is_data(value):
            with graph.excused():
                graph.reach(value, user, name=name)
    if type(value) is int and hasattr(errno, name) and _is_from_errno(names, name):
        # The number of an error is another one over there.
        graph.names_errno = True
        value = Made(graph.add((container.IMPORT, "errno", name)))
    data = graph.encode_or_excuse(value, f"global {name!r}", user)
    graph.addresses.setdefault(id(value), (value, graph.home(home, user), name))
    graph.add((container.GLOBAL, graph.home(home, user), name, data))


def _is_from_errno(names: dict[str, Any], name: str) -> bool:
    file = names.get("__file__")
    return isinstance(file, str) and source.imported_names(file, names).get(name) == ("errno", name)


def _imported(graph: FunctionCapture, value: object, name: str, names: dict[str, Any]) -> None:
    """Reach what a ``from`` import at the top of the user's file has taken from the runtime."""
    file = names.get("__file__")
    if id(value) in graph.numbers or not isinstance(file, str) or is_data(value):
        return
    found = source.imported_names(file, names).get(name)
    if found is not None and is_at(*found, value, graph.guest):
        if isinstance(value, type):
            graph.known_as(value, f"{value.__module__}:{value.__qualname__}")
        graph.add((container.IMPORT, *found), value)


def _chains(graph: FunctionCapture, module: ModuleType, name: str, piece: FunctionSource, user: str) -> None:
    """Reach what is used of a module: submodules of the runtime, names of the user's own."""
    if is_written(module.__name__, graph.guest) and name in piece.uses.bare:
        if not graph.forgiving and not WHOLE.isdisjoint(piece.uses.known):
            raise CannotTravel(
                f"module {module.__name__} as a value",
                "only what is used of a module travels, and here that cannot be seen",
                "name what you need of it",
                user,
            )
        graph.values.append((module, user))
    for chain in piece.uses.chains.get(name, ()):
        holder = module
        for part in chain:
            value = getattr(holder, part, None)
            if is_written(holder.__name__, graph.guest):
                graph.home(holder.__name__, user)
                bind(graph, vars(holder), holder.__name__, part, user)
            elif isinstance(value, ModuleType) and value.__name__ == f"{holder.__name__}.{part}":
                with graph.excused():
                    graph.reach(value, user)
            if not isinstance(value, ModuleType):
                break
            holder = value


def _body_import(
    graph: FunctionCapture, statement: BodyImport, names: dict[str, Any], piece: FunctionSource, user: str
) -> None:
    """Reach what an import statement inside a function takes of modules that are sent as source."""
    written = "." * statement.level + statement.module
    try:
        package = names.get("__package__") or ""
        full = importlib.util.resolve_name(written, package) if statement.level else written
        module = importlib.import_module(full)
    except ImportError as error:
        raise CannotTravel(f"import of {written}", str(error), "import what exists", user) from None
    check_origin(f"import of {full}", full, graph.guest, user)
    graph.returns_more |= full.partition(".")[0] not in PLAIN_MODULES
    if not is_written(full, graph.guest):
        return
    graph.home(full, user)
    if statement.names is not None:
        for name in statement.names:
            if not hasattr(module, name):
                with suppress(ImportError):
                    importlib.import_module(f"{full}.{name}")
            bind(graph, vars(module), full, name, user)
            value = getattr(module, name, None)
            if isinstance(value, ModuleType):
                _chains(graph, value, name, piece, user)
    elif statement.bound == full.partition(".")[0]:
        _chains(graph, sys.modules[statement.bound], statement.bound, piece, user)
    else:
        _chains(graph, module, statement.bound, piece, user)
