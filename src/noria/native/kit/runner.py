"""Run one unit in the jail.

::

    rest = pickle of the user's modules ‖ pickles of the function ‖ pickles of the calls ‖ module

The function and the calls each have three pickles: the lines for tracebacks, the value, and the code that
came by value. The optional name of a module ends the unit. It is imported first, so that a seed reaches it.
"""

from __future__ import annotations

import importlib
import io
import pickle
import random
import sys
from typing import Any, Final

from noria.native.kit import references, results
from noria.native.kit.modules import OwnModules, show_lines

MODULES: Final = OwnModules()


def main(rest: bytes) -> tuple[bytes, bool]:
    """Return a unit's stdout, and whether its function has returned."""
    file, code = io.BytesIO(rest), references.code
    try:
        MODULES.replace(pickle.load(file))
        lines: dict[str, dict[int, str]] = {}
        function = _load(file, lines)
        calls, named, is_chunk = _load(file, lines)
        if seeded := file.read().decode():
            importlib.import_module(seeded)
        _reseed()
        values = [function(*positional, **named) for positional in calls]
        return results.returned(
            values if is_chunk else values[0], results.Program(code, MODULES.sources)
        ), True
    except BaseException as error:
        return results.raised(error, results.Program(code, MODULES.sources)), False
    finally:
        code.clear()


def _load(file: io.BytesIO, lines: dict[str, dict[int, str]]) -> Any:
    for name, more in pickle.load(file).items():
        known = lines[name] = lines.get(name, {}) | more
        if name not in (source.file for source in MODULES.sources.values()):
            show_lines(name, [known.get(number, "\n") for number in range(1, max(known) + 1)])
    unpickler = pickle.Unpickler(file)
    value = unpickler.load()
    references.code += unpickler.load()
    return value


def _reseed() -> None:
    """Start the global generators anew, whatever an earlier call has done to them."""
    random.seed()
    if numpy := sys.modules.get("numpy.random"):
        numpy.seed()
    if torch := sys.modules.get("torch"):
        torch.default_generator.seed()
