"""Find the variables that have changed since Numba compiled them into a function as constants.

A forked worker inherits the compiled code with the old values. A jail compiles again, with the new ones.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any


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
