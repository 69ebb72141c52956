"""Find code whose result depends on the folders that an alias hides. See ``inputs/names.py``."""

from __future__ import annotations

import dis
import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import takewhile
from pathlib import Path
from types import CodeType
from typing import Any, Final, NamedTuple

from noria.client.files.inputs.arguments import PATH
from noria.client.files.renaming import CURRENT, JAIL_FOLDER, RELATIVE, RENAMED, Renaming
from noria.client.survey import ReachableCode

RELATIONS: Final = frozenset({"relative_to", "is_relative_to", "relpath", "commonpath", "parents"})
CURRENT_FOLDER: Final = frozenset({"cwd", "getcwd"})
WHOLE_PATH: Final = frozenset({"str", "fspath", "as_posix", "parts"})
TEST_STEPS: Final = 7
"""The most instructions of an expression that is read, such as ``os.fspath(path).lower()``."""


class _PathReads(NamedTuple):
    """Which parts of its paths a function reads, as far as an alias could hide them.

    Attributes
    ----------
    heights
        Each variable with the steps up to a folder whose name the code takes: 1 for ``path.parent.name``.
    sought
        The strings that it looks for in a whole path.
    """

    heights: list[tuple[str, int]]
    sought: frozenset[str]


def alias_problem(found: ReachableCode, renaming: Renaming, parameters: Mapping[str, object]) -> str:
    """Say how the surveyed call may silently differ, because its paths lack their upper folders."""
    names = renaming.names
    absolute = [path for path in names if path.is_absolute()]
    if absolute and (other := _compared(found, absolute)):
        return (
            f"compares paths with {other}, {_arrival(absolute[0], renaming)}: pass both as Path arguments, "
            "or use relative paths below the current folder"
        )
    reads = [one for function in found.functions for one in _reads(function.__code__)]
    for text in sorted(text for one in reads for text in one.sought):
        for path in absolute:
            if text in str(path) and text not in str(names[path]):
                return f"looks for {text!r} in a path, {_arrival(path, renaming)}: {RELATIVE}"
    for variable, height in (pair for one in reads for pair in one.heights):
        paths = _candidates(variable, parameters, renaming)
        if paths and all(height >= _kept_parts(names[path]) for path in paths):
            return f"takes the name of a path's folder, {_arrival(paths[0], renaming)}: {RELATIVE}"
    return ""


def parameters_of(
    function: Callable[..., Any], positional: Sequence[object], named: Mapping[str, object]
) -> Mapping[str, object]:
    """Return a call's arguments by the names of their parameters, if these are known."""
    with suppress(TypeError, ValueError):
        return inspect.signature(function).bind(*positional, **named).arguments
    return {}


def _candidates(variable: str, parameters: Mapping[str, object], renaming: Renaming) -> list[Path]:
    """Return the renamed paths that a variable may hold; none if it may also hold another path."""
    if variable in parameters:
        value = parameters[variable]
        return [path for path, name in renaming.names.items() if type(value) is PATH and name == value]
    are_files = all(path in renaming.names and not path.is_dir() for path in renaming.existing)
    return list(renaming.names) if are_files else []


def _kept_parts(name: Path) -> int:
    return len(name.parts) - (len(CURRENT.parts) if name.parts[1] == RENAMED else len(JAIL_FOLDER.parts))


def _arrival(path: Path, renaming: Renaming) -> str:
    return f"but gets {str(path)!r} as {str(renaming.names[path])!r}"


def _compared(found: ReachableCode, paths: Sequence[Path]) -> str:
    """Describe what the code may compare these paths with, although it keeps its name in the call."""
    for value in found.values:
        if type(value) is PATH and value in paths:
            return f"{str(value)!r} from a variable"
        if type(value) is dict and any(path in value or str(path) in value for path in paths):
            return "the keys of a dictionary"
    if RELATIONS.isdisjoint(found.names):
        return ""
    if not CURRENT_FOLDER.isdisjoint(found.names):
        return "the current folder"
    folders = {str(folder) for path in paths for folder in path.parents[:-1]}
    return next((f"{text!r} from a variable" for text in found.strings if text in folders), "")


@lru_cache(1024)
def _reads(code: CodeType) -> list[_PathReads]:
    """Read a function and those that it defines."""
    steps = list(dis.get_instructions(code))
    heights = []
    for at, step in enumerate(steps):
        is_variable = "LOAD_FAST" in step.opname or step.opname == "LOAD_DEREF"
        if is_variable and (height := _height(steps[at + 1 : at + 1 + TEST_STEPS])):
            # From Python 3.13 on, one instruction may load two variables.
            heights.append((step.argval[-1] if type(step.argval) is tuple else step.argval, height))
    own = _PathReads(heights, frozenset(_sought(steps)))
    return [own, *(one for inner in code.co_consts if isinstance(inner, CodeType) for one in _reads(inner))]


def _height(steps: Sequence[dis.Instruction]) -> int:
    """Return how far above a variable lies the folder whose name these instructions take."""
    words = [step.argval for step in steps]
    parents = len(list(takewhile(lambda word: word == "parent", words)))
    match words[parents:]:
        case ["name" | "stem", *_]:
            return parents
        case ["parents", int(index), _, "name" | "stem", *_]:
            return parents + index + 1
        case ["parts", int(index), *_] if index < 0:
            return parents - index - 1
    return 0


def _sought(steps: Sequence[dis.Instruction]) -> Iterator[str]:
    for at, step in enumerate(steps):
        if step.opname == "LOAD_CONST" and type(step.argval) is str:
            following = steps[at + 1 : at + 2 + TEST_STEPS]
            operand = list(takewhile(lambda one: one.opname != "CONTAINS_OP", following))
            is_test = len(operand) < len(following)
            if is_test and any(type(one.argval) is str and one.argval in WHOLE_PATH for one in operand):
                yield step.argval
