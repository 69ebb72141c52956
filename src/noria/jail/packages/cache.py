"""Keep the folders of wheels within a quota, and let only one call at a time make each."""

from __future__ import annotations

import os
import shutil
import stat
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.jail.mounts.view import SITES_FILE
from noria.jail.packages.tools import POLL_SECONDS, NoWheel, WheelAbsent
from noria.jail.process import remove_folder
from noria.jail.programs import add_programs
from noria.primitives.disk.files import sync_folder
from noria.primitives.hashes import blake3
from noria.primitives.system.storage import sync_descriptor
from noria.work.errors import NodeFault

PACKAGES_MAX: Final = 2048
INSTALLATIONS_MAX: Final = 16
"""Each is a process outside any jail. A caller has one at a time, so that many callers wait for no other."""
FREE_BYTES_MIN: Final = 2 << 30
BLOCK_BYTES: Final = 4096
ABSENT_SECONDS: Final = 60
"""How long calls share the answer that a wheel does not exist. It is short, because an index can be wrong."""


class WheelCache:
    """The folders of wheels, and the trees that join them. Thread-safe.

    A call *holds* a folder so that it is not removed, and *claims* it in order to make it. Conda's archives
    and environments are kept like wheels.
    """

    def __init__(self, folder: Path, bytes_max: int, reserve_bytes: int | None) -> None:
        self._wheels = folder / "wheels"
        self._trees = folder / "trees"
        self._staging = folder / "new"
        self._bytes_max = bytes_max
        self._reserve_bytes = reserve_bytes
        self._lock = threading.Lock()
        self._installation_ended = threading.Condition(self._lock)
        self._staged: dict[Path, int] = {}
        """The scratch folder of each installation, with its present size."""
        self._claimed: set[Path] = set()
        self._users: Counter[Path] = Counter()
        self._absent: deque[tuple[Path, float, str]] = deque(maxlen=PACKAGES_MAX)
        """Each wheel that the index has lacked, with the time and the message."""
        self._unfinished: deque[Path] = deque(maxlen=PACKAGES_MAX)
        """Wheels whose joint download was lost. They now come singly, so that each attempt keeps some."""
        for leftover in (self._trees, self._staging):
            _remove(leftover)
        for each in (folder, self._wheels, self._trees, self._staging):
            each.mkdir(parents=True, exist_ok=True)
        self._sizes: dict[Path, int] = {}
        self._tree_sizes: dict[Path, int] = {}
        self._counting = threading.Lock()
        self._uncounted = list(self._wheels.iterdir())

    def _count(self) -> None:
        """Measure the wheels of earlier processes. That takes long, so calls that have theirs do not wait."""
        with self._counting:
            found = {wheel: folder_bytes(wheel) for wheel in self._uncounted}
            self._uncounted = []
            with self._lock:
                self._sizes |= found

    def wheel(self, words: Sequence[str], held: ExitStack) -> Path:
        """Hold the folder of the wheel that these words identify. It may not exist yet."""
        return self._hold(self._wheels / _key(*words), held)

    def tree(self, wheels: Sequence[Path], sites: Sequence[str], python: Path, held: ExitStack) -> Path:
        """Hold a folder that joins these wheels."""
        tree = self._hold(self._trees / _key(python.name, *map(str, wheels), *sites), held)
        with self._lock:
            if not tree.exists():
                self._tree_sizes[tree] = _link(wheels, sites, python, tree)
        return tree

    @contextmanager
    def claim(
        self, wheel: Path, check: Callable[[], None], others: Iterable[Path] = ()
    ) -> Iterator[tuple[Path, list[Path]]]:
        """Wait for the turn to make `wheel`, and also claim the `others` that are missing and unclaimed.

        Give a scratch folder and the claimed wheels, of which there are none if `wheel` exists by now.
        Raise `NoWheel` if the index has just lacked it.
        """
        staging = self._staging / os.urandom(8).hex()
        with self._installation_ended:
            while not wheel.exists() and (wheel in self._claimed or len(self._staged) >= INSTALLATIONS_MAX):
                check()
                self._installation_ended.wait(POLL_SECONDS)
            claimed = [] if wheel.exists() else self._claimable(wheel, others)
            self._claimed.update(claimed)
            self._staged[staging] = 0
        try:
            staging.mkdir(parents=True)
            yield staging, claimed
        except WheelAbsent as error:
            if claimed == [wheel]:
                with self._lock:
                    self._absent.append((wheel, time.monotonic(), str(error)))
            raise
        finally:
            _remove(staging)
            with self._installation_ended:
                del self._staged[staging]
                self._claimed.difference_update(claimed)
                if len(claimed) > 1:
                    self._unfinished.extend(each for each in claimed if each not in self._sizes)
                self._installation_ended.notify_all()

    def watch(self, staging: Path, line: str, check: Callable[[], None]) -> Callable[[], None]:
        """Return a `check` that also makes room for a scratch folder, or raises `MachineFailure`."""

        def check_space() -> None:
            check()
            self.make_room(staging, folder_bytes(staging), line)

        return check_space

    def add(self, made: Path, wheel: Path, line: str, check: Callable[[], None]) -> None:
        """Turn a subfolder of a scratch folder into `wheel`, at once or not at all."""
        staging = made.parent
        self.make_room(staging, folder_bytes(staging), line)
        size = folder_bytes(made)
        _sync(made, check)
        with self._installation_ended:
            self._sizes[made.rename(wheel)] = size
            self._staged[staging] -= size
            self._installation_ended.notify_all()

    def _claimable(self, wheel: Path, others: Iterable[Path]) -> list[Path]:
        now = time.monotonic()
        absent = {one: message for one, asked_at, message in self._absent if now - asked_at < ABSENT_SECONDS}
        if wheel in absent:
            raise NoWheel(f"{absent[wheel]}\nThe index is asked again within {ABSENT_SECONDS} s.")
        excluded = {wheel, *absent, *self._claimed, *self._unfinished}
        return [wheel, *(other for other in others if other not in excluded and not other.exists())]

    def _hold(self, folder: Path, held: ExitStack) -> Path:
        def count(step: int) -> None:
            with self._lock:
                self._users += Counter({folder: step})

        count(1)
        held.callback(count, -1)
        return folder

    def make_room(self, staging: Path, size: int, line: str) -> None:
        """Remove the wheels that have been unused for longest, until `size` bytes in `staging` fit."""
        self._count()
        with self._lock:
            self._staged[staging] = size
            while sum(self._sizes.values()) + sum(
                self._staged.values()
            ) > self._bytes_max or shutil.disk_usage(self._wheels).free < (
                self._reserve_bytes or FREE_BYTES_MIN
            ):
                idle = self._sizes.keys() - self._users.keys()
                if not idle or size > self._bytes_max:
                    # Only the largest installation gives up, so that it takes no other with it.
                    fits_alone = sum(self._sizes.values()) + size <= self._bytes_max
                    if fits_alone and size < max(self._staged.values()):
                        return
                    # Packages that exceed the cache would do so on the other machines too.
                    failure = NodeFault if fits_alone else MachineFailure
                    raise failure(f"no space for {line}: {self._shortage(size)}")
                for folder in self._evict_oldest(idle):
                    # NFS keeps a wheel that an agent is still fetching, and with it its folder.
                    _remove(folder)

    def trim(self, bytes_max: int | None = None) -> int:
        """Remove unused wheels until `bytes_max` remain, by default the quota. Return the bytes in use."""
        self._count()
        while True:
            with self._lock:
                size = sum(self._sizes.values()) + sum(self._staged.values())
                idle = self._sizes.keys() - self._users.keys()
                if size <= (self._bytes_max if bytes_max is None else bytes_max) or not idle:
                    return size + sum(self._tree_sizes.values())
                evicted = self._evict_oldest(idle)
            for folder in evicted:
                _remove(folder)

    def _evict_oldest(self, idle: Iterable[Path]) -> list[Path]:
        """Rename a wheel, and return what to delete. A half-removed folder must not count as installed."""
        oldest = min(idle, key=lambda wheel: wheel.stat().st_mtime)
        evicted = []
        # The links of unused trees would keep its files.
        for folder in (*(self._tree_sizes.keys() - self._users.keys()), oldest):
            evicted.append(folder.rename(self._staging / f"old-{os.urandom(8).hex()}"))
            del (self._sizes if folder == oldest else self._tree_sizes)[folder]
        return evicted

    def _shortage(self, size: int) -> str:
        """Say whether the quota or the disk keeps `size` bytes out, and what to do."""
        others = sum(self._sizes.values()) + sum(self._staged.values()) - size
        if others + size > self._bytes_max:
            return (
                f"it needs at least {size >> 20:,} MiB beside {others >> 20:,} MiB of other packages, and "
                f"their share of the quota is {self._bytes_max >> 20:,} MiB: raise --native-storage"
            )
        free = shutil.disk_usage(self._wheels).free
        reserve = self._reserve_bytes or FREE_BYTES_MIN
        return f"the disk has {free >> 20:,} MiB free, and must keep {reserve >> 20:,} MiB: free the disk"


def _key(*words: str) -> str:
    return blake3("\0".join(words).encode()).hex()[:32]


def entries_below(root: Path | str, parent: int | None = None) -> Iterator[tuple[int, str, os.stat_result]]:
    """Yield the folder's descriptor, the name and the status of each entry. Follow no link, and open no file.

    A folder comes before its content. What is removed meanwhile is left out.
    """
    with suppress(FileNotFoundError, NotADirectoryError), ExitStack() as stack:
        folder = os.open(root, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
        stack.callback(os.close, folder)
        for name in os.listdir(folder):  # noqa: PTH208
            with suppress(FileNotFoundError):
                found = os.lstat(name, dir_fd=folder)
                yield folder, name, found
                if stat.S_ISDIR(found.st_mode):
                    yield from entries_below(name, folder)


def _remove(folder: Path) -> None:
    """Remove as much as possible of a folder that a jail may have filled."""
    try:
        remove_folder(folder)
    except OSError:
        shutil.rmtree(folder, ignore_errors=True)


def _sync(root: Path, check: Callable[[], None]) -> None:
    """Flush all files and folders. Otherwise a power loss could leave empty files that count as installed."""
    for folder, name, found in entries_below(root):
        check()
        if stat.S_ISREG(found.st_mode) or stat.S_ISDIR(found.st_mode):
            descriptor = os.open(name, os.O_RDONLY, dir_fd=folder)
            try:
                sync_descriptor(descriptor)
            finally:
                os.close(descriptor)
    sync_folder(root)


def _link(wheels: Sequence[Path], sites: Sequence[str], python: Path, tree: Path) -> int:
    """Join the wheels' files in a new folder that the jail's user can read. `sites` follow it on the path.

    Return the bytes of its folders. Its files are links, which take none.
    """
    size = 0
    new = tree.with_name("new")
    shutil.rmtree(new, ignore_errors=True)
    new.mkdir()
    new.chmod(0o755)
    if sites:
        (new / SITES_FILE).write_text("\n".join(sites))
        (new / SITES_FILE).chmod(0o644)
    for wheel in wheels:
        add_programs(wheel / "bin", new / "bin", python)
        for folder, _, files in os.walk(wheel):
            (place := new / os.path.relpath(folder, wheel)).mkdir(exist_ok=True)
            place.chmod(0o755)
            size += BLOCK_BYTES
            for name in files:
                with suppress(FileExistsError):
                    os.link(f"{folder}/{name}", f"{place}/{name}", follow_symlinks=False)
    new.rename(tree)
    return size


def folder_bytes(root: Path) -> int:
    """Return the disk space of a folder that may be changing."""
    sizes = {}
    with suppress(OSError):
        for _, _, found in entries_below(root):
            # A file that moves must count once.
            sizes[found.st_ino] = max(BLOCK_BYTES, found.st_size)
    return sum(sizes.values())
