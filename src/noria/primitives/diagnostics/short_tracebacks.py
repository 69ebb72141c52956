"""Show one of Noria's errors in a notebook: the user's own lines, and the message."""

from __future__ import annotations

import builtins
import os
import sys
import traceback
from collections.abc import Iterator
from linecache import getline
from typing import Final

from noria.primitives.diagnostics.error_text import DEBUG_VARIABLE

HIDDEN_PACKAGES: Final = frozenset({"noria", "IPython", "joblib", "dask", *sys.stdlib_module_names})
"""Their frames only pass a call on, or wait for it."""


def short_traceback(error: BaseException) -> list[str]:
    """Return the lines for an error and its causes. With ``NORIA_DEBUG``, they show every frame."""
    if os.environ.get(DEBUG_VARIABLE):
        return "".join(traceback.format_exception(error)).splitlines()
    lines = list(_lines(error, ""))
    seen = {id(error)}
    while (earlier := _earlier(error)) is not None and id(earlier) not in seen:
        seen.add(id(earlier))
        lines += _lines(earlier, "Caused by " if earlier is error.__cause__ else "While handling ")
        error = earlier
    return lines


def _earlier(error: BaseException) -> BaseException | None:
    return error.__cause__ if error.__suppress_context__ else error.__context__


def _lines(error: BaseException, prefix: str) -> Iterator[str]:
    for frame, number in traceback.walk_tb(error.__traceback__):
        if str(frame.f_globals.get("__name__")).partition(".")[0] not in HIDDEN_PACKAGES:
            file = frame.f_code.co_filename
            yield f"{_place(file)}, line {number}: {getline(file, number).strip()}"
    yield f"{prefix}{type(error).__name__}: {error}"
    yield from map(str, getattr(error, "__notes__", ()))


def _place(file: str) -> str:
    """Name a cell as the notebook does, and not by its temporary file."""
    compiler = getattr(getattr(builtins, "get_ipython", object)(), "compile", None)
    name_cell = getattr(compiler, "format_code_name", lambda _: None)
    return " ".join(name_cell(file) or ("File", file))
