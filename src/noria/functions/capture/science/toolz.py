"""Send objects of `cytoolz` as those of `toolz`, its pure Python twin in the scientific runtime.

Dask's graphs contain them whenever `cytoolz` is installed, and Noria's own dependencies install it.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

from noria.functions.capture.origins import attribute_of
from noria.functions.capture.recipes import Recipe, StepRef
from noria.work.guest import container

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture


def visit_cytoolz(graph: FunctionCapture, value: Any, needed_by: str) -> int | None:
    """Add the steps that build the twin of a callable from `cytoolz`; return None for other values."""
    if not graph.guest.is_science or not callable(value):
        return None

    def made(name: str, *positional: object, named: dict[str, Any] | None = None) -> int:
        maker = StepRef(graph.add((container.IMPORT, "toolz", name)))
        return graph.call(value, Recipe(maker, positional, named or {}), needed_by)

    if (cytoolz := sys.modules.get("cytoolz")) is None:
        return None
    kind = type(value)
    if kind is cytoolz.functoolz.Compose:
        return made("compose_left", value.first, *value.funcs)
    if kind is cytoolz.curry:
        return made("curry", value.func, *value.args, named=value.keywords)
    if kind in (cytoolz.juxt, cytoolz.complement):
        return made(kind.__name__, *value.__reduce__()[1])
    name = attribute_of(value, "__name__")
    if isinstance(name, str) and vars(cytoolz).get(name) is value and value.__module__.startswith("cytoolz"):
        return graph.add((container.IMPORT, "toolz", name), value)
    return None
