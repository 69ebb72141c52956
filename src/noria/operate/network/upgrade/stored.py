"""What the commands that change a stored chain's schedule share."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from noria.primitives.disk.file_lock import try_lock
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import OperationError

LOCK: Final = "upgrade.lock"


ConfirmResync = Callable[[str], None]
"""Receives the reason why a node must delete its blocks and states, and raises to prevent that."""


@contextmanager
def one_at_a_time(folder: Path) -> Iterator[None]:
    """Exclude other upgrades and rejoins of a folder, also while its nodes are stopped."""
    with writing(folder / LOCK):
        file = (folder / LOCK).open("a")
    with file:
        if not try_lock(file):
            raise OperationError(f"another upgrade of {folder} is running, or a rejoin: wait until it ends")
        yield
