"""The module ``noria_kit``. In the kit, the package ``noria`` has only the modules that a call needs."""

from __future__ import annotations

import importlib
import sys
from functools import cache
from typing import Any


def main(rest: bytes) -> tuple[bytes, bool]:
    """Return a unit's stdout, and whether its function has returned."""
    runner = _runner()
    with importlib.import_module("noria.native.kit.lookups").reported():
        outcome: tuple[bytes, bool] = runner.main(rest)
    return outcome


@cache
def _runner() -> Any:
    # The kit's modules come before any installed Noria or cloudpickle.
    sys.path.insert(0, __file__.rpartition("/")[0])
    # The sandbox's modules look for one another under this name.
    for suffix in ("", ".harness", ".encoder", ".kinds", ".extensions"):
        sys.modules[f"noria_guest{suffix}"] = importlib.import_module(f"noria.work.guest{suffix}")
    from noria.native.kit import modules, results, runner

    results.install()
    absent = modules.AbsentNoria()
    absent.exec_module(sys.modules["noria"])
    finders: list[Any] = sys.meta_path
    finders[:] = [runner.MODULES, *finders, absent]
    return runner
