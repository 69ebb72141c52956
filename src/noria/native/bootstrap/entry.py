"""The module ``noria_kit``. In the jail, the package ``noria`` has only the modules that a call needs."""

from __future__ import annotations

import importlib
import subprocess
import sys
from functools import cache
from typing import Any, Final

REPORTS_APART: Final = True
"""Tells the jail's worker that this bootstrap writes its reports to their own pipe, and prints none."""


def main(rest: bytes) -> tuple[bytes, bool]:
    """Return a unit's stdout, and whether its function has returned."""
    runner = _runner(is_child=False)
    from noria.native.bootstrap import builds, lookups, misses

    rebuilt = builds.others_in_jail(builds.builds_in(rest))
    with lookups.reported(), misses.reported():
        for name in rebuilt:
            misses.note(misses.BUILD, name)
        outcome: tuple[bytes, bool] = runner.main(rest)
        if not outcome[1]:
            lookups.note_failure()
    return outcome


def load_in_child() -> None:
    """Give a process that the running call has started the user's modules."""
    child = _runner(is_child=True)
    from noria.native.bootstrap import runner

    child.load_image(runner.saved_image())


def _let_children_load_site() -> None:
    """Keep `multiprocessing` from passing on the runner's ``-S``, which would skip `children.py`."""
    inherited = vars(subprocess)["_args_from_interpreter_flags"]
    vars(subprocess)["_args_from_interpreter_flags"] = lambda: [flag for flag in inherited() if flag != "-S"]


@cache
def _runner(*, is_child: bool) -> Any:
    # The bootstrap's modules come before any installed Noria or cloudpickle.
    sys.path.insert(0, __file__.rpartition("/")[0])
    # The sandbox's modules look for one another under this name.
    for suffix in ("", ".harness", ".encoder", ".kinds", ".extensions"):
        sys.modules[f"noria_guest{suffix}"] = importlib.import_module(f"noria.work.guest{suffix}")
    from noria.native.bootstrap import misses, modules, results, runner

    runner.IMAGE.parent.mkdir(exist_ok=True)
    _let_children_load_site()
    results.install()
    misses.watch_environment()
    absent = modules.AbsentNoria()
    absent.exec_module(sys.modules["noria"])
    finders: list[Any] = sys.meta_path
    finders[:] = [modules.MODULES, *finders, absent, misses.MissingModules()]
    return runner.Runner(is_child=is_child)
