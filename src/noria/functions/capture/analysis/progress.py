"""Guess from the running code which statements of the user's have run."""

from __future__ import annotations

import linecache
import re
import sys
import threading
from collections.abc import Iterator
from functools import cached_property, lru_cache
from types import CodeType, FrameType, ModuleType
from typing import Any

from noria.functions.capture.analysis.statements import CandidateStatement
from noria.functions.capture.origins import GuestModules, Origin, origin_of
from noria.primitives.concurrency.collector import collector_paused


class ScriptPosition:
    """The lines at which the user's program stands, from which it guesses which statements have run.

    It reads the stacks once, when it is first asked, so make a new one for each moment.
    """

    def has_run(self, statement: CandidateStatement, file: str, home: ModuleType, *, is_called: bool) -> bool:
        """Guess whether a statement of a module's file or cell has run, and is still in effect.

        `is_called` says that an import has called the function around it.
        """
        function = "" if home.__name__ == statement.function == "__main__" else statement.function
        line = self._lines.get((id(vars(home)), function or "<module>"))
        if line is not None and (function or _is_current(file)):
            if statement.block_end:
                return statement.last_line < line <= statement.block_end
            # In a loop, a later statement has run in the previous round.
            return statement.last_line < line or 0 < statement.loop_line <= line < statement.line
        if statement.block_end or function == "__main__":
            return False
        return not function or is_called or function in self._called

    @cached_property
    def _positions(self) -> list[tuple[dict[str, Any], CodeType, int]]:
        """The globals, code and line of each frame. Keeping the frames would keep their local data alive."""
        return [(frame.f_globals, frame.f_code, frame.f_lineno or 1) for frame in _frames()]

    @cached_property
    def _lines(self) -> dict[tuple[int, str], int]:
        """The line of each running function's innermost frame."""
        return {(id(names), code.co_name): line for names, code, line in reversed(self._positions)}

    @cached_property
    def _called(self) -> set[str]:
        """The functions that the running ones call above their present lines, and those of earlier cells."""
        # A library on the stack, such as asyncio, means its own functions by the names that it calls.
        own = [one for one in self._positions if _is_users(str(one[0].get("__name__")))]
        above = (_called_above(code, code.co_filename, line) for _, code, line in own)
        return set[str]().union(*above, *map(_called_in, notebook_cells()[:-1]))


@lru_cache(maxsize=1 << 10)
def _is_users(module: str) -> bool:
    return origin_of(module, GuestModules()) is Origin.PROJECT


def notebook_cells() -> list[str]:
    """Return a notebook's cells by their numbers."""
    names = getattr(sys.modules.get("__main__"), "__dict__", {})
    cells = names.get("_ih") if "get_ipython" in names else None
    return cells if isinstance(cells, list) else []


def _is_current(file: str) -> bool:
    """Whether the top level that is running is that of this file, and not a later cell."""
    return not file.startswith("In[") or file == f"In[{len(notebook_cells()) - 1}]"


def _frames() -> Iterator[FrameType]:
    """Yield the frames of this thread and of the main one, for which Dask and joblib submit in threads."""
    # Python 3.11 deadlocks if a collection frees a `threading.local` during this call.
    with collector_paused():
        main = sys._current_frames().get(threading.main_thread().ident or 0)
    for frame in (sys._getframe(), main):
        while frame is not None:
            yield frame
            frame = frame.f_back


@lru_cache(maxsize=1 << 12)
def _called_above(code: CodeType, file: str, line: int) -> frozenset[str]:
    text = "".join(linecache.getlines(file)[code.co_firstlineno - 1 : line - 1])
    return _called_in.__wrapped__(text).intersection(code.co_names)


@lru_cache(maxsize=1 << 12)
def _called_in(text: str) -> frozenset[str]:
    return frozenset(re.findall(r"(?<!def )\b(\w+)\(", text))
