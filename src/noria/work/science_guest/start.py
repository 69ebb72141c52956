"""Prepare the interpreter before the snapshot, and begin each unit."""

from __future__ import annotations

import gc
import importlib
import os
import sys
from collections.abc import Iterable

from ..guest import preload
from ..guest.embedded import EmbeddedModules
from .adapt import prepare_matplotlib, run_sequentially
from .files import LibraryFiles


def start(preloaded: Iterable[str]) -> None:
    """Load the library into memory, patch the packages and import `preloaded`."""
    files = LibraryFiles(next(entry for entry in sys.path if entry.endswith(".zip")))
    files.install()
    # The recipe cuts this module's functions, so importing it would trap.
    sys.meta_path.insert(0, EmbeddedModules({}, {}, frozenset({"_host"})))
    if missing := preload.preload():
        raise RuntimeError(f"the runtime lacks {', '.join(missing)}")
    integers = importlib.import_module(".integers", __package__)
    os.environ["JOBLIB_MULTIPROCESSING"] = "0"
    # The conformance tests compare with a build whose recipe leaves the integers alone.
    if integers.np.array(0).itemsize == 8:
        integers.widen_numpy()
        importlib.import_module(".library_integers", __package__).patch_libraries()
    run_sequentially()
    prepare_matplotlib(files)
    for name in preloaded:
        importlib.import_module(name)
    importlib.import_module(".harness", __package__).warm_up()
    sys.path[:] = [files.path]
    gc.collect()
    # Later collections then skip these objects, and do not copy their pages.
    gc.freeze()


def run_unit() -> None:
    """Run the archive on standard input and exit."""
    np = sys.modules["numpy"]
    # The snapshot holds the generator's state, which would give every unit the same numbers.
    np.random.seed(np.frombuffer(os.urandom(32), np.uint32))
    os._exit(sys.modules[f"{__package__}.harness"].main())
