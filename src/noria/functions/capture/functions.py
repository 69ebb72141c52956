"""Capture a function: first its source, then its closure, defaults, globals and imports."""

from __future__ import annotations

import inspect
import re
import sys
import typing
from functools import cache, partial, singledispatch
from types import CellType, FunctionType
from typing import TYPE_CHECKING, Any, Final

from noria.functions.capture import recipes, source
from noria.functions.capture.analysis import edits
from noria.functions.capture.analysis.positions import renames_source
from noria.functions.capture.classes.class_recipes import annotations_of
from noria.functions.capture.dependencies import bind, bind_dependencies, is_users
from noria.functions.capture.origins import (
    CannotTravel,
    Origin,
    attribute_of,
    check_origin,
    find_in_packages,
    is_sent_as_source,
    origin_of,
    runtime_has,
)
from noria.functions.capture.recipes import Recipe, StepRef
from noria.functions.capture.source import FunctionSource, SourceMissing
from noria.work.carried import checks_guest
from noria.work.guest import container

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture

GUEST_CHECK: Final = cache(recipes.guest_function)


def visit_function(graph: FunctionCapture, function: FunctionType, needed_by: str) -> int:
    """Add the steps that import or rebuild a Python function, and return its step number."""
    code = function.__code__
    home = str(function.__globals__.get("__name__"))
    qualified = function.__qualname__
    if found := find_in_packages(function, graph.guest):
        return graph.add((container.IMPORT, *found), function)
    dispatched = recipes.dispatch_of(function)
    if dispatched is not None:
        return _dispatcher(graph, function, dispatched, needed_by)
    check_origin(f"function {qualified}", home, graph.guest, needed_by)
    if code.co_flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR) and not graph.building:
        raise CannotTravel(
            f"async function {qualified}", "a unit has no event loop", "make it a plain function", needed_by
        )
    if (
        "<locals>" not in qualified
        and home == function.__module__
        and origin_of(home, graph.guest) is Origin.RUNTIME
        and runtime_has(home, qualified, function, graph.guest)
    ):
        return graph.add((container.IMPORT, home, qualified), function)
    try:
        extract = source.function_source(function)
    except SourceMissing as error:
        what = "lambda" if code.co_name == "<lambda>" else f"function {qualified}"
        refusal = CannotTravel(what, error.reason, error.remedy, needed_by)
        # A library that generates a function often gives it other globals than those of its module.
        modules = (home, str(function.__module__))
        installed = [name for name in modules if origin_of(name, graph.guest) is Origin.INSTALLED]
        refusal.package = installed[0].partition(".")[0] if installed else ""
        refusal.is_users = not installed and home in sys.modules and is_users(home, graph)
        if graph.building and origin_of(graph.building[-1].__module__, graph.guest) is Origin.INSTALLED:
            # Installed packages generate methods without source, which few calls need.
            return graph.placeholder(refusal, needed_by).number
        raise refusal from None
    return _add_source(graph, function, extract, home, needed_by)


def _dispatcher(
    graph: FunctionCapture, function: FunctionType, kinds: list[tuple[type, Any]], needed_by: str
) -> int:
    """Add a `functools.singledispatch` function and its registered implementations."""
    (_, general), *special = kinds
    number = graph.call(function, Recipe(singledispatch, (general,)), needed_by)
    register = StepRef(graph.add((container.ATTRIBUTE, number, "register")))
    for name, value in recipes.added_attributes(function, singledispatch(general)).items():
        graph.defer(
            function.__module__, partial(graph.add_call, name, needed_by, setattr, function, name, value)
        )
    for kind, chosen in special:
        # Skip types that cannot be sent: the sandbox will have no instances of them.
        if origin_of(kind.__module__, graph.guest) in (Origin.RUNTIME, Origin.PROJECT, Origin.INSTALLED):
            add = partial(graph.add_call, function.__qualname__, needed_by, register, kind, chosen)
            graph.defer(function.__module__, add)
    return number


def _add_source(
    graph: FunctionCapture, function: FunctionType, extract: FunctionSource, home: str, needed_by: str
) -> int:
    """Add a function as source and defer its dependencies."""
    code = function.__code__
    qualified = function.__qualname__
    shown = source.cell_name(code.co_filename) if home == "__main__" else ""
    label = f"{qualified}, {shown or source.base_name(code.co_filename)}:{code.co_firstlineno}"
    if origin_of(home, graph.guest) is Origin.RUNTIME:
        home_number = graph.visit(sys.modules[home], needed_by)
    else:
        home = graph.module_name_for(function.__globals__, needed_by)
        home_number = graph.module_steps[home]
    new: list[tuple[str, CellType]] = []
    cells: list[int] = []
    for variable, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        if id(cell) not in graph.numbers:
            graph.add((container.CELL,), cell)
            new.append((variable, cell))
        cells.append(graph.numbers[id(cell)])
    file, line = recipes.SENT_FROM.get(code) or (graph.file_name(home, code.co_filename), extract.line)
    if is_users(home, graph) and renames_source(extract.uses.names, function.__globals__):
        graph.traits |= {edits.PASSES_POSITIONS}
    # A second namespace of Noria's helpers passes for the user's, and a check must not get checks itself.
    is_edited = is_users(home, graph) and code.co_filename != checks_guest.__file__
    text = _edit(graph, extract.text) if is_edited else extract.text
    inner = (extract.code_name, file, line, text, code.co_freevars, tuple(cells))
    number = graph.add((container.FUNCTION, home_number, function.__name__, qualified, *inner), function)

    graph.introspection |= extract.uses.introspection
    graph.by_value.append((function, label))
    graph.compares_identity |= extract.uses.compares_identity
    graph.used_names |= extract.uses.all_names
    graph.sets_attributes |= extract.uses.sets_attributes and home != "noria_calls"
    if "modules" in extract.uses.all_names and home in graph.module_steps and home in sys.modules:
        # `sys.modules[__name__]` uses the module as a value.
        graph.module_values.append((sys.modules[home], label))
    graph.needs_extended_results |= extract.uses.needs_extended_results and home != "noria_calls"
    if home in graph.module_steps:
        graph.defer(home, partial(bind_dependencies, graph, extract, function.__globals__, home, label))
    for variable, cell in new:
        graph.defer(home, partial(_fill_cell, graph, cell, f"variable {variable!r} of {qualified}", label))
    graph.defer(home, partial(_add_metadata, graph, number, function, label))
    return number


def _edit(graph: FunctionCapture, text: str) -> str:
    """Return the text of a user's function with its checks, and add the steps that these need."""
    graph.traits |= edits.traits(text)
    graph.introspection |= edits.shared_values(graph.traits)
    text = edits.edited(text, graph.hints.introspection.intersection(edits.SHARED))
    for install, argument in edits.checks_of(text):
        if id(GUEST_CHECK(install)) not in graph.numbers:
            graph.add_call("the checks", "", GUEST_CHECK(install), argument)
    return text


def add_checks(graph: FunctionCapture, function: FunctionType, step: container.Step) -> None:
    """Replace the code of a function that `step` has built, if a call's arguments need more checks in it."""
    if is_users(str(function.__globals__.get("__name__")), graph):
        *before, sent, variables, cells = step
        if (text := _edit(graph, source.function_source(function).text)) != sent:
            code = graph.add((container.ATTRIBUTE, graph.add((*before, text, variables, cells)), "__code__"))
            graph.add_call("the checks", "", setattr, function, "__code__", StepRef(code))


def _fill_cell(graph: FunctionCapture, cell: CellType, what: str, needed_by: str) -> None:
    """Add the value of a closure variable."""
    try:
        content = cell.cell_contents
    except ValueError:
        return
    data = graph.encode_or_omit(content, what, needed_by)
    if not graph.lenient:
        graph.locations.setdefault(id(content), (content, graph.numbers[id(cell)], "cell_contents"))
    graph.add((container.FILL, graph.numbers[id(cell)], data))


def _add_metadata(graph: FunctionCapture, number: int, function: FunctionType, needed_by: str) -> None:
    """Add a function's defaults and attributes, and the metadata that a decorator may have changed."""
    attributes = dict(vars(function))
    if "signatures" not in graph.hints.introspection:
        attributes.pop("__wrapped__", None)
    if function.__defaults__ or function.__kwdefaults__ or attributes:
        with graph.omit_if_lenient():
            _add_defaults(graph, number, function, attributes, needed_by)
    add_function_metadata(graph, function, needed_by)


def add_function_metadata(graph: FunctionCapture, function: FunctionType, needed_by: str) -> None:
    """Add a function's module name, and its docstring and annotations if the code reads them."""
    changed: dict[str, object] = {}
    if (
        "texts" in graph.hints.introspection
        and function.__doc__ != FunctionType(function.__code__, {}, closure=function.__closure__).__doc__
    ):
        changed["__doc__"] = function.__doc__
    if function.__module__ != function.__globals__.get("__name__"):
        changed["__module__"] = function.__module__
    if "signatures" in graph.hints.introspection and function.__annotations__:
        changed["__annotations__"] = annotations_by_value(graph, function, function.__globals__, needed_by)
    if "type parameters" in graph.hints.introspection and attribute_of(function, "__type_params__"):
        changed["__type_params__"] = attribute_of(function, "__type_params__")
    for name, value in changed.items():
        graph.add_call(f"{name} of {function.__qualname__}", needed_by, setattr, function, name, value)


def annotations_by_value(
    graph: FunctionCapture, value: object, names: dict[str, Any], needed_by: str
) -> dict[str, object]:
    """Return annotations by value, or as strings if they cannot be sent.

    Also bind the globals that string annotations mention.
    """
    sent: dict[str, object] = {}
    for name, note in annotations_of(value).items():
        if is_sent_as_source(str(names.get("__name__")), graph.guest):
            for word in re.findall(r"\b[^\W\d]\w*", " ".join(_quoted(note))):
                # Deferred, because the word may name a class that is being built.
                graph.defer(str(names.get("__name__")), partial(_bind_word, graph, names, word, needed_by))
        mark = graph.mark()
        try:
            graph.encode(note, name, needed_by)
            sent[name] = note
        except CannotTravel:
            graph.roll_back(mark)
            sent[name] = inspect.formatannotation(note)
    return sent


def _quoted(note: object) -> list[str]:
    """Return the texts in an annotation that `typing.get_type_hints` evaluates."""
    if isinstance(note, str | typing.ForwardRef):
        return [note if isinstance(note, str) else note.__forward_arg__]
    if typing.get_origin(note) is typing.Literal:
        return []
    return [text for one in (note if type(note) is list else typing.get_args(note)) for text in _quoted(one)]


def _bind_word(graph: FunctionCapture, names: dict[str, Any], word: str, needed_by: str) -> None:
    """Send the global that a word of an annotation names, if it can be sent."""
    mark = graph.mark()
    try:
        bind(graph, names, graph.module_name_for(names, needed_by), word, needed_by)
    except CannotTravel:
        graph.roll_back(mark)


def _add_defaults(
    graph: FunctionCapture, number: int, function: FunctionType, attributes: dict[str, Any], needed_by: str
) -> None:
    """Add the defaults and attributes of a function."""
    positional = function.__defaults__
    named = function.__kwdefaults__
    name = function.__qualname__
    try:
        data = graph.encode((positional, named, attributes), f"attributes of {name}", needed_by)
    except CannotTravel:
        code = function.__code__
        parameters = code.co_varnames[code.co_argcount - len(positional or ()) : code.co_argcount]
        for parameter, value in (*zip(parameters, positional or (), strict=True), *(named or {}).items()):
            graph.encode(value, f"default of {parameter!r} of {name}", needed_by)
        raise
    graph.add((container.DEFAULTS, number, data))
