"""Give calls ``current_process``, the only part of `multiprocessing` that works in the sandbox."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Final

from noria.functions.capture.recipes import StepRef
from noria.work.guest import container

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture
    from noria.functions.capture.source import FunctionSource

SAME_PROCESS: Final = (
    "current_process() has the same name, number and id in every call of the sandbox, so a seed or a file "
    "name that is made from them repeats: make those from an argument"
)


def is_current_process(value: object) -> bool:
    """Return whether a function is `multiprocessing.current_process`."""
    return value is getattr(sys.modules.get("multiprocessing.process"), "current_process", None)


def visit_current_process(graph: FunctionCapture, value: object, needed_by: str) -> int:
    """Import the function, and name its process like a pool's first worker. Return the function's step."""
    number = graph.add((container.IMPORT, "multiprocessing", "current_process"), value)
    process = StepRef(graph.add_call("the process", needed_by, StepRef(number)))
    graph.add_call("the process", needed_by, setattr, process, "name", "ForkPoolWorker-1")
    graph.add_call("the process", needed_by, setattr, process, "_identity", (1,))
    graph.notices[f"{SAME_PROCESS} [needed by {needed_by}]"] = None
    return number


def bind_multiprocessing(
    graph: FunctionCapture, extract: FunctionSource, home: str, name: str, needed_by: str
) -> bool:
    """Bind a global that holds `multiprocessing`, unless the function uses more of it. Return whether it did.

    The name does not count as bound, so another function that uses more is still refused.
    """
    attributes = {chain[0] for chain in extract.uses.chains.get(name, ())}
    if name in extract.uses.bare or attributes != {"current_process"}:
        return False
    graph.visit(sys.modules["multiprocessing"].current_process, needed_by)
    module = StepRef(graph.add((container.IMPORT, "multiprocessing", "")))
    data = graph.encode(module, name, needed_by)
    graph.add((container.GLOBAL, graph.user_module(home, needed_by), name, data))
    return True
