"""The cache in which local executors keep conda environments from one program to the next."""

from __future__ import annotations

import os
import threading
from functools import cache
from typing import IO, Final

from noria._core import MachineFailure
from noria.native.jail.watch import reserve_without_chain
from noria.native.packages.cache import WheelCache
from noria.primitives.disk.file_lock import try_lock
from noria.work.folders import CACHE_VARIABLE, cache_folder

FOLDERS_MAX: Final = 16
"""A cache has one owner, so programs that run at the same time take one each."""
BYTES_MAX: Final = 32 << 30
_lock: Final = threading.Lock()


def own_cache() -> WheelCache:
    """Return the first cache that no other process has. This one keeps it until it ends."""
    with _lock:
        return _claimed(os.getpid(), str(cache_folder()))[0]


@cache
def _claimed(_process: int, _folder: str) -> tuple[WheelCache, IO[str]]:
    root = cache_folder() / "conda"
    for number in range(FOLDERS_MAX):
        try:
            root.mkdir(0o700, parents=True, exist_ok=True)
            claim = (root / f"{number}.lock").open("a")
            if try_lock(claim):
                return WheelCache(root / str(number), BYTES_MAX, reserve_without_chain(root)), claim
        except OSError as error:
            problem = f"conda environments cannot be kept in {root} ({error.strerror})"
            raise MachineFailure(f"{problem}: name another folder in {CACHE_VARIABLE}") from error
        claim.close()
    raise MachineFailure(f"{FOLDERS_MAX} other programs use the conda environments in {root}: end one")
