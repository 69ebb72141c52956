"""Adapt the packages to a sandbox without threads, processes or writable files."""

from __future__ import annotations

import importlib
import os
from collections.abc import Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

from .files import PLOT_DATA, LibraryFiles


def run_sequentially() -> None:
    """Make joblib ignore `n_jobs`, and stop threadpoolctl from searching for shared libraries."""
    backends = importlib.import_module("joblib._parallel_backends")
    parallel = importlib.import_module("joblib.parallel")
    backends.ThreadingBackend.effective_n_jobs = backends.SequentialBackend.effective_n_jobs
    for name in ("loky", "multiprocessing"):
        parallel.register_parallel_backend(name, backends.ThreadingBackend)
    importlib.import_module("threadpoolctl").ThreadpoolController._load_libraries = lambda self: None


def prepare_matplotlib(files: LibraryFiles) -> None:
    """Load Matplotlib's settings, styles and font list, for which it would search and write folders."""
    os.environ["MPLBACKEND"] = "agg"
    folder = f"{files.path}/{PLOT_DATA}"
    paths = [f"{folder}/{name}" for name in sorted(files.plot_data.namelist())]
    with replaced("tempfile", "mkdtemp", lambda **options: "/matplotlib"):
        matplotlib: Any = importlib.import_module("matplotlib")
    matplotlib._get_config_or_cache_dir = lambda base: "/matplotlib"
    timer = SimpleNamespace(start=lambda: None, cancel=lambda: None)
    with replaced("threading", "Timer", lambda *arguments: timer):
        fonts = importlib.import_module("matplotlib.font_manager").fontManager
    style = importlib.import_module("matplotlib.style")
    for path in paths:
        name, _, suffix = path.rpartition("/")[2].rpartition(".")
        if suffix in ("ttf", "afm"):
            fonts.addfont(path)
        elif suffix == "mplstyle":
            style._base_library[name] = matplotlib._rc_params_in_file(path)
    style.reload_library()


@contextmanager
def replaced(module: str, name: str, value: object) -> Iterator[None]:
    """Replace an attribute of a module temporarily."""
    attributes = vars(importlib.import_module(module))
    original, attributes[name] = attributes[name], value
    try:
        yield
    finally:
        attributes[name] = original
