"""The steps that make a class by value: its bases, the class with its methods, then what else it holds."""

from __future__ import annotations

import abc
import operator
import sys
from functools import partial
from typing import TYPE_CHECKING, Final

from noria.work.capture_functions import annotations_by_value
from noria.work.classes import class_recipe, hooks_of, is_compiled_class, is_data_class, is_method
from noria.work.guest import container
from noria.work.guest.kinds import HEAP_TYPE
from noria.work.origins import CannotTravel, Origin, check_origin, find_import, is_written, origin_of
from noria.work.recipes import Made

if TYPE_CHECKING:
    from noria.work.capture import FunctionCapture


HOOK: Final = "__init_subclass__"


def reach_class(graph: FunctionCapture, kind: type, user: str) -> int:
    """Reach a class."""
    module, name = kind.__module__, kind.__qualname__
    if not isinstance(module, str) or (
        is_compiled_class(kind) and origin_of(module, graph.guest) is not Origin.RUNTIME
    ):
        raise CannotTravel(f"class {name}", "it was made by compiled code", "use plain Python instead", user)
    check_origin(f"class {name}", module, graph.guest, user)
    if origin_of(module, graph.guest) is Origin.RUNTIME:
        found = find_import(kind, name, graph.guest)
        if found is not None:
            graph.known_as(kind, f"{module}:{name}")
            return graph.add((container.IMPORT, *found), kind)
        if not kind.__flags__ & HEAP_TYPE or ("<locals>" not in name and module != "types"):
            raise CannotTravel(f"class {name}", f"it is not a name of {module}", "define your own", user)
    else:
        graph.home(module, user)
    if kind in graph.making:
        raise CannotTravel(f"class {name}", "its definition needs itself", "define it without", user)
    graph.making.append(kind)
    try:
        return _made(graph, kind, user)
    finally:
        graph.making.pop()


def _made(graph: FunctionCapture, kind: type, user: str) -> int:
    """Add the calls that make a class; what it holds beyond its methods follows."""
    module, name = kind.__module__, kind.__qualname__
    if "subclasses" in graph.known.looks:
        # They are asked for, so they must be there, in their order.
        for base in kind.__bases__:
            known: list[type] = type.__subclasses__(base) if is_written(base.__module__, graph.guest) else []
            for sibling in known[: known.index(kind)] if kind in known else []:
                graph.reach(sibling, user)
    called, count = name, 1
    while f"{module}:{called}" in graph.classes:
        # Defined again since, or under another condition: data must tell them apart.
        count += 1
        called = f"{name} {count}"
    label = f"class {name}, {graph.file_name(module)}"
    for base in kind.__bases__:
        graph.reach(base, label)
    hooks = hooks_of(kind)
    kept = [
        Made(graph.do(name, label, operator.getitem, Made(graph.do(name, label, vars, owner)), HOOK))
        for owner in hooks
    ]
    for owner in hooks:
        graph.do(name, label, type.__delattr__, owner, HOOK)
    space = vars(sys.modules[module]) if module in sys.modules else {}
    notes = annotations_by_value(graph, kind, space, label) if "signatures" in graph.known.looks else None
    made_by = class_recipe(kind, called, notes)
    number = graph.add((container.CALL, graph.call_data(made_by, f"class {name}", label)), kind)
    graph.returns_more |= not is_data_class(kind)
    if isinstance(kind, abc.ABCMeta):
        graph.abstract.append(kind)
    graph.known_as(kind, f"{module}:{called}")
    for owner, hook in zip(hooks, kept, strict=True):
        graph.do(name, label, type.__setattr__, owner, HOOK, hook)
    if hasattr(kind, "_fields") and kind.__name__ != called:
        # It was made under its short name, where it may have taken another class's place.
        graph.do(name, label, type.__setattr__, kind, "__qualname__", called)
        for one in (kind, graph.classes.get(f"{module}:{kind.__name__}", kind)):
            graph.do(name, label, operator.getitem, [one], 0)
    if called != name:
        graph.do(name, label, type.__setattr__, kind, "__qualname__", name)
    for callee, *arguments in made_by.after:
        if arguments[:1] == ["__doc__"] and "texts" not in graph.known.looks:
            continue
        add = partial(_content, graph, kind, label, callee, *arguments)
        if is_method(arguments[-1] if arguments else None):
            add()
        else:
            graph.soon(module, add)
    if "subclasses" in graph.known.looks:
        own: list[type] = type.__subclasses__(kind)
        for one in own:
            graph.soon(module, partial(graph.reach, one, label))
    return number


def _content(graph: FunctionCapture, kind: type, user: str, callee: object, *arguments: object) -> None:
    """Add a call that gives a class something that it holds."""
    what = f"class {kind.__qualname__}"
    if callee is type.__setattr__:
        what = f"attribute {arguments[0]!r} of {what}"
    graph.may_lock, mark = True, graph.mark()
    try:
        graph.do(what, user, callee, kind, *arguments)
        if callee is type.__setattr__:
            holder = graph.numbers[id(kind)]
            graph.addresses.setdefault(id(arguments[1]), (arguments[1], holder, str(arguments[0])))
    except CannotTravel as error:
        if callee is not type.__setattr__:
            raise
        graph.back(mark)
        if not graph.forgiving:
            graph.unsent.append((str(arguments[0]), error))
        graph.do(what, user, callee, kind, arguments[0], graph.absent(error, user))
    finally:
        graph.may_lock = False
