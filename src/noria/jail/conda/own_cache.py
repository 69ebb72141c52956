"""The cache in which local executors keep conda environments from one program to the next."""

from __future__ import annotations

import os
import threading
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.jail.packages.cache import WheelCache
from noria.jail.watch import reserve_without_chain
from noria.primitives.disk.file_lock import try_lock
from noria.work.folders import CACHE_VARIABLE, cache_folder

FOLDERS_MAX: Final = 16
"""A cache has one owner, so programs that run at the same time take one each."""
BYTES_MAX: Final = 32 << 30
_lock: Final = threading.Lock()


def own_cache() -> WheelCache:
    """Return the first cache that no other process has. This one keeps it until it ends."""
    with _lock:
        return _claimed(cache_folder() / "conda", os.getpid())


@cache
def _claimed(root: Path, _process: int) -> WheelCache:
    """Claim a cache below `root`. A forked process gets its own."""
    try:
        root.mkdir(0o700, parents=True, exist_ok=True)
        for number in range(FOLDERS_MAX):
            with ExitStack() as stack:
                claim = os.open(root / f"{number}.lock", os.O_WRONLY | os.O_CREAT, 0o600)
                stack.callback(os.close, claim)
                if try_lock(claim):
                    claimed = WheelCache(root / str(number), BYTES_MAX, reserve_without_chain(root))
                    stack.pop_all()
                    return claimed
    except OSError as error:
        problem = f"conda environments cannot be kept in {root} ({error.strerror})"
        raise MachineFailure(f"{problem}: name another folder in {CACHE_VARIABLE}") from error
    raise MachineFailure(f"{FOLDERS_MAX} other programs use the conda environments in {root}: end one")
