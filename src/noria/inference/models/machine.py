"""What an installation needs from the machine: memory, disk space and sole use of a folder."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from noria.inference.models.errors import ModelTooLarge, StoreUnusable
from noria.primitives.disk.file_lock import wait_for_lock
from noria.primitives.system.limits import total_memory_bytes
from noria.work.runtimes.progress import Progress

LOCK_SECONDS: Final = 3600.0
RESERVE_BYTES: Final = 200_000_000
"""The memory and the disk space that a model must leave to the rest of Noria."""

_MOVE: Final = "or choose another folder with NORIA_CACHE or NORIA_MODELS"


def megabytes(size_bytes: int) -> str:
    """Format a size, rounded up."""
    return f"{-(-size_bytes // 10**6):,} MB"


def require_memory(size_bytes: int) -> None:
    """Raise `ModelTooLarge` if the machine or its container is too small."""
    needed = size_bytes + RESERVE_BYTES
    total = total_memory_bytes()
    if needed > total:
        raise ModelTooLarge(
            f"the model needs {megabytes(needed)} of memory, but this machine has {megabytes(total)}; "
            "choose a smaller model or a larger machine"
        )


def require_disk(folder: Path, size_bytes: int) -> None:
    """Raise `ModelTooLarge` if the disk of `folder`, which need not exist yet, is too full."""
    existing = next(path for path in (folder, *folder.parents) if path.exists())
    needed = size_bytes + RESERVE_BYTES
    free = shutil.disk_usage(existing).free
    if needed > free:
        raise ModelTooLarge(
            f"the model needs {megabytes(needed)} in {folder}, but {megabytes(free)} are free; "
            f"free some space, {_MOVE}"
        )


@contextmanager
def writing(folder: Path, progress: Progress | None) -> Iterator[None]:
    """Create and lock a folder. Raise `StoreUnusable` if that or a file operation in the block fails."""
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with (folder / ".lock").open("a") as lock:
            stage = "waiting for another installation"
            if not wait_for_lock(lock, LOCK_SECONDS, lambda: progress and progress(stage, -1)):
                raise StoreUnusable(f"another process has held {folder} for an hour; stop it and try again")
            yield
    except (TimeoutError, ConnectionError):
        raise
    except OSError as error:
        raise StoreUnusable(
            f"cannot write to {folder}: {error.strerror or error}; check the disk and your rights, {_MOVE}"
        ) from error
