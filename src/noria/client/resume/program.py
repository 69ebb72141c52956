"""One run of a script or of a notebook's cell. Only its end shows which calls it no longer makes."""

from __future__ import annotations

import atexit
import builtins
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any, Final, TypeAlias

CallCounts: TypeAlias = dict[bytes, tuple[int, bytes]]
"""By a call's digest: how often it came, and its first fingerprint."""


class ScriptRun:
    """One run of a script or of a notebook's cell, with what all its executors have done.

    An output file is outdated if the script no longer makes its call. A later executor may still make that
    call, so the warning waits for the end of the whole run.

    Attributes
    ----------
    name
        The script's file, or the id of the cell.
    id
        Tells this run from all others.
    functions
        The digests of the functions that it has used.
    keys
        The keys of the calls that it has made, whatever became of them.
    waiting
        Stand-ins for the calls that have no key yet, because their futures have no values.
    files
        The files of its results.
    executors
        The number of executors that are still open.
    is_whole
        False after an error or an interrupt, because it may have had further calls to make.
    conclusions
        The checks for outdated files, by resume folder and output folder. They run at the end of a whole run.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.id = os.urandom(8)
        self.functions: set[bytes] = set()
        self.keys: set[bytes] = set()
        self.waiting: set[bytes] = set()
        self.files: set[Path] = set()
        self.executors = 0
        self.is_whole = True
        self.conclusions: dict[tuple[bytes, Path], Callable[[], None]] = {}

    def end(self) -> None:
        """Run the `conclusions`."""
        if self.is_whole and not self.waiting:
            for conclude in self.conclusions.values():
                conclude()


_RUNNING: Final[dict[int | None, ScriptRun]] = {}
"""By the count of a cell's run; None stands for the whole process."""


def current_script_run() -> ScriptRun:
    """Return the run of the present cell if that has a name, and else the run of the process."""
    shell: Any = getattr(builtins, "get_ipython", object)()
    # In IPython, only `%run` gives the main module a file.
    name = Path(getattr(sys.modules.get("__main__"), "__file__", None) or "").name
    with suppress(AttributeError, LookupError, TypeError):
        name = name or str(shell.parent_header["metadata"]["cellId"])
    if not name or not hasattr(shell, "events"):
        return _RUNNING.setdefault(None, ScriptRun(name))
    if _end_cells not in shell.events.callbacks["post_run_cell"]:
        shell.events.register("post_run_cell", _end_cells)
    return _RUNNING.setdefault(shell.execution_count, ScriptRun(name))


def counts_of_run(folder_id: bytes) -> CallCounts:
    """Return the calls that all executors of this process, or of a cell's run, have made in a folder."""
    shell = getattr(builtins, "get_ipython", object)()
    return _counts_by_folder(getattr(shell, "execution_count", None)).setdefault(folder_id, {})


@lru_cache(maxsize=1)
def _counts_by_folder(_cell: int | None) -> dict[bytes, CallCounts]:
    return {}


def _end_cells(result: Any) -> None:
    """End the runs of the cells whose executors are all shut down."""
    for count, script in list(_RUNNING.items()):
        if count is not None:
            script.is_whole &= result is not None and result.success
            if not script.executors:
                _RUNNING.pop(count).end()


@atexit.register
def _end_script() -> None:
    # Python keeps an exception that has ended the script.
    if None in _RUNNING and not hasattr(sys, "last_value"):
        _RUNNING.pop(None).end()


os.register_at_fork(after_in_child=_RUNNING.clear)
