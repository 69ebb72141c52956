"""Capture a class by value: first its bases, then the class and its methods, then its other attributes."""

from __future__ import annotations

import abc
import operator
import sys
from functools import partial
from typing import TYPE_CHECKING, Final

from noria.functions.capture.classes.class_recipes import (
    annotations_of,
    class_recipe,
    codec_supports,
    hooks_of,
    is_compiled_class,
    is_method,
)
from noria.functions.capture.classes.methods import methods_of
from noria.functions.capture.data_writer import hidden_attributes
from noria.functions.capture.dependencies import is_users
from noria.functions.capture.functions import annotations_by_value
from noria.functions.capture.origins import (
    CannotTravel,
    Origin,
    check_origin,
    find_import,
    is_sent_as_source,
    is_unnamed_tuple,
    origin_of,
)
from noria.functions.capture.recipes import StepRef
from noria.functions.capture.state.survey import GUEST, is_new
from noria.work.carried import state_guest
from noria.work.guest import container
from noria.work.guest.kinds import HEAP_TYPE

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture


HOOK: Final = "__init_subclass__"
HYDRAS: Final = frozenset({"hydra", "now"})
"""The resolvers of OmegaConf that are not sent, because they would bring all of Hydra and its paths. A call
that needs one fails.
"""


def visit_class(graph: FunctionCapture, kind: type, needed_by: str) -> int:
    """Add the steps that import or rebuild a class, and return its step number."""
    module = kind.__module__
    name = kind.__qualname__
    if not isinstance(module, str) or (
        is_compiled_class(kind) and origin_of(module, graph.guest) is not Origin.RUNTIME
    ):
        raise CannotTravel(
            f"class {name}", "it was made by compiled code", "use plain Python instead", needed_by
        )
    if (module, name) == ("joblib._store_backends", "FileSystemStoreBackend"):
        raise CannotTravel(
            "joblib.Memory",
            "it writes its cache to files, which the sandbox does not have",
            "use the function without the cache (cached.func), or Memory(None)",
            needed_by,
        )
    if is_unnamed_tuple(kind) and not is_sent_as_source(module, graph.guest):
        # Its fields say all about it, so its package is not needed.
        pass
    elif origin_of(module, graph.guest) is Origin.RUNTIME:
        found = find_import(kind, name, graph.guest)
        if found is not None:
            graph.needs_extended_results |= issubclass(kind, OSError)
            graph.register_class(kind, f"{module}:{name}")
            return graph.add((container.IMPORT, *found), kind)
        if not kind.__flags__ & HEAP_TYPE or ("<locals>" not in name and module != "types"):
            raise CannotTravel(f"class {name}", f"it is not a name of {module}", "define your own", needed_by)
    else:
        check_origin(f"class {name}", module, graph.guest, needed_by)
        graph.user_module(module, needed_by)
    if kind in graph.building:
        raise CannotTravel(f"class {name}", "its definition needs itself", "remove the cycle", needed_by)
    graph.building.append(kind)
    try:
        return _add_class(graph, kind, needed_by)
    finally:
        graph.building.pop()


def _add_class(graph: FunctionCapture, kind: type, needed_by: str) -> int:
    """Add the calls that create a class. Attributes other than methods are deferred."""
    module = kind.__module__
    name = kind.__qualname__
    if "subclasses" in graph.hints.introspection:
        # The code calls `__subclasses__`, so earlier siblings must be created first.
        for base in kind.__bases__:
            known: list[type] = (
                type.__subclasses__(base) if is_sent_as_source(base.__module__, graph.guest) else []
            )
            for sibling in known[: known.index(kind)] if kind in known else []:
                graph.visit(sibling, needed_by)
    # Reserve the name before visiting the bases, which may share it: `class P(namedtuple("P", …))`.
    unique_name = name
    count = 1
    while graph.classes.setdefault(f"{module}:{unique_name}", kind) is not kind:
        # A redefined class shares its qualified name with the earlier one, and data must distinguish them.
        count += 1
        unique_name = f"{name} {count}"
    label = f"class {name}, {graph.file_name(module)}"
    for base in kind.__bases__:
        graph.visit(base, label)
    # The bases' `__init_subclass__` has already had its effect on the attributes that are sent. So the steps
    # remove it while they create the class, and put it back afterwards.
    hooks = hooks_of(kind)
    kept = [
        StepRef(
            graph.add_call(
                name, label, operator.getitem, StepRef(graph.add_call(name, label, vars, owner)), HOOK
            )
        )
        for owner in hooks
    ]
    for owner in hooks:
        graph.add_call(name, label, type.__delattr__, owner, HOOK)
    space = vars(sys.modules[module]) if module in sys.modules else {}
    notes = None
    written = {}
    if "signatures" in graph.hints.introspection:
        written = annotations_of(kind)
        notes = annotations_by_value(graph, kind, space, label)
    if is_users(module, graph):
        graph.methods |= methods_of(kind)
    ignored = graph.options.ignored_attribute
    recipe = class_recipe(kind, unique_name, notes, ignored)
    number = graph.add((container.CALL, graph.call_data(recipe, f"class {name}", label)), kind)
    graph.needs_extended_results |= not codec_supports(kind)
    graph.has_tuple_attributes |= (
        issubclass(kind, tuple) and hasattr(kind, "_fields") and kind.__dictoffset__ != 0
    )
    graph.has_dataclass_state |= bool(hidden_attributes(kind))
    graph.by_value.append((kind, label))
    if notes and any(
        isinstance(notes[key], str) and not isinstance(one, str) for key, one in written.items()
    ):
        # An annotation that contains the class, or one that is being built, can be sent only afterwards.
        graph.defer(module, partial(add_class_metadata, graph, kind, frozenset({"signatures"}), label))
    if isinstance(kind, abc.ABCMeta):
        graph.abstract.append(kind)
    graph.register_class(kind, f"{module}:{unique_name}")
    for owner, hook in zip(hooks, kept, strict=True):
        graph.add_call(name, label, type.__setattr__, owner, HOOK, hook)
    if hasattr(kind, "_fields") and kind.__name__ != unique_name:
        # `namedtuple` registered the class under its short name, which may have displaced another class.
        graph.add_call(name, label, type.__setattr__, kind, "__qualname__", unique_name)
        for one in (kind, graph.classes.get(f"{module}:{kind.__name__}", kind)):
            if id(one) in graph.numbers:
                graph.add_call(name, label, operator.getitem, [one], 0)
    if unique_name != name:
        graph.add_call(name, label, type.__setattr__, kind, "__qualname__", name)
        if _is_redefined(graph, kind) and is_new(graph, "redefined"):
            graph.add_call(name, label, GUEST(state_guest.name_redefined))
    if "type parameters" in graph.hints.introspection:
        graph.defer(module, partial(add_class_metadata, graph, kind, frozenset({"type parameters"}), label))
    for callee, *arguments in recipe.after:
        if arguments[:1] == ["__doc__"] and "texts" not in graph.hints.introspection:
            continue
        if callee is type.__setattr__ and arguments[0] == ignored:
            continue
        add = partial(_add_attribute, graph, kind, label, callee, *arguments)
        if is_method(arguments[-1] if arguments else None):
            add()
        else:
            graph.defer(module, add)
    if "subclasses" in graph.hints.introspection:
        own: list[type] = type.__subclasses__(kind)
        for one in own:
            graph.defer(module, partial(graph.visit, one, label))
    return number


def _is_redefined(graph: FunctionCapture, kind: type) -> bool:
    """Whether a class shares its name because its statement ran twice, as a notebook's cell does."""
    other = graph.classes[f"{kind.__module__}:{kind.__qualname__}"]
    is_base = kind in other.__mro__ or other in kind.__mro__
    return is_users(kind.__module__, graph) and "<locals>" not in kind.__qualname__ and not is_base


def add_class_metadata(graph: FunctionCapture, kind: type, wanted: frozenset[str], needed_by: str) -> None:
    """Add metadata to a class of the function part, because code among the arguments reads it."""
    if "texts" in wanted:
        _add_attribute(graph, kind, needed_by, type.__setattr__, "__doc__", kind.__doc__)
    if "signatures" in wanted:
        names = getattr(sys.modules.get(kind.__module__), "__dict__", {})
        annotated = annotations_by_value(graph, kind, names, needed_by)
        call = partial(graph.add_call, kind.__qualname__, needed_by)
        call(type.__setattr__, kind, "__annotations__", annotated)
        for name in sorted(annotated.keys() & vars(kind).get("__dataclass_fields__", ())):
            fields = StepRef(call(getattr, kind, "__dataclass_fields__"))
            call(setattr, StepRef(call(operator.getitem, fields, name)), "type", annotated[name])
    if "type parameters" in wanted and (parameters := vars(kind).get("__type_params__")):
        _add_attribute(graph, kind, needed_by, type.__setattr__, "__type_params__", parameters)
    if "subclasses" in wanted:
        subclasses: list[type] = type.__subclasses__(kind)
        for subclass in subclasses:
            graph.visit(subclass, needed_by)


def _add_attribute(
    graph: FunctionCapture, kind: type, needed_by: str, callee: object, *arguments: object
) -> None:
    """Add a call that fills in a class, usually by setting an attribute."""
    what = f"class {kind.__qualname__}"
    if callee is type.__setattr__:
        what = f"attribute {arguments[0]!r} of {what}"
    if kind.__module__ == "omegaconf.basecontainer" and arguments[:1] == ("_resolvers",):
        arguments = (
            "_resolvers",
            {name: one for name, one in vars(kind)["_resolvers"].items() if name not in HYDRAS},
        )
    graph.may_lock, mark = True, graph.mark()
    try:
        graph.add_call(what, needed_by, callee, kind, *arguments)
        if callee is type.__setattr__:
            holder = graph.numbers[id(kind)]
            graph.locations.setdefault(id(arguments[1]), (arguments[1], holder, str(arguments[0])))
    except CannotTravel as error:
        if callee is not type.__setattr__:
            raise
        graph.roll_back(mark)
        if not graph.lenient:
            graph.unsent.append((str(arguments[0]), error))
        graph.add_call(what, needed_by, callee, kind, arguments[0], graph.placeholder(error, needed_by))
    finally:
        graph.may_lock = False
