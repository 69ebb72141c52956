"""Keep Dask from shuffling rows through a folder, which would lose them: each call has its own disk."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from typing import Any, Final

from noria.functions.capture.origins import CannotTravel

METHOD: Final = "dataframe.shuffle.method"
DISK_STORE: Final = re.compile(rb"maybe_buffered_partd|partd\.(?:encode|file)|s\x05partds")
"""The names of Dask's store in a pickle, or in the steps of a sandbox's archive."""


def is_dask_task(function: Callable[..., Any]) -> bool:
    """Return whether this is the function through which Dask's schedulers run their tasks."""
    return getattr(function, "__module__", None) == "dask.local"


def shuffle_in_tasks() -> None:
    """Give Dask, if it is imported and the user has chosen no method, the one that needs no shared disk."""
    if (config := sys.modules.get("dask.config")) is not None and config.get(METHOD, None) is None:
        config.set({METHOD: "tasks"})


def refuse_disk_shuffle(function: Callable[..., Any], arguments: bytes) -> None:
    """Raise `CannotTravel` if these are encoded tasks of Dask that shuffle through a folder."""
    if is_dask_task(function) and DISK_STORE.search(arguments):
        raise CannotTravel(
            "Dask's graph",
            "it shuffles through a folder, and calls share no disk",
            f'run dask.config.set({{"{METHOD}": "tasks"}}) before you build it',
            "",
        )
