"""The user's cache folders for programs, runtimes and compiled code, shared by all processes."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

CACHE_VARIABLE: Final = "NORIA_CACHE"
"""The environment variable that overrides the cache folder."""


def cache_folder() -> Path:
    """Return ``NORIA_CACHE``, or the platform's cache folder (``~/.cache/noria`` on Linux).

    The folder may not exist yet. All its contents can be rebuilt.
    """
    named = os.environ.get(CACHE_VARIABLE)
    if named:
        return Path(named).expanduser().absolute()
    from platformdirs import user_cache_path

    return user_cache_path("noria", appauthor=False)


def compiled_folder() -> Path:
    """Return the folder in which `noria._core.Sandbox` caches compiled code."""
    return cache_folder() / "compiled"


def runtimes_folder() -> Path:
    """Return the folder of installed runtimes."""
    return cache_folder() / "runtimes"
