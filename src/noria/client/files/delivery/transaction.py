"""Change several paths together: all of them or none, also if the process is killed or the disk is full.

Each step has a *slot*, a hidden name near its path. New files are first written into their slots. Then the
*plan* in the state folder is marked as ready. All that is removed or moved goes into its slot, and the slots'
contents go to their paths. An error undoes these renames. After a crash, the slots show which are left, and
the project's next client finishes them. A file that others may be using gets its slot's bytes instead, and an
error writes its backup back. Only such a file can be half old and half new until that next client starts.

Paths are opened step by step from a root, and no link is followed.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from shutil import copyfileobj
from typing import BinaryIO, Final, Literal

import msgspec

from noria.client.files.delivery.backups import (
    Backups,
    JournalEntry,
    digest_of,
    is_open_for_writing,
    state_folder,
)
from noria.client.files.delivery.in_place import open_inodes, release_locks, take_locks
from noria.client.files.delivery.locks import HELD_MAX, guarded
from noria.client.files.errors import ChangesHeldBack
from noria.client.files.output import DIRECTORY, Streamed
from noria.client.files.partials import LOCK, SLOT, remove_partial
from noria.client.files.stamps import ArrivalClock, Stamp
from noria.primitives.disk.file_lock import LocksUnsupported, try_lock
from noria.primitives.system.descriptors import borrowed_descriptor, borrowed_file
from noria.primitives.system.storage import sync_descriptor
from noria.primitives.voice import tell
from noria.work.files.manifest import CHUNK_BYTES

NO_LINK: Final = os.O_NOFOLLOW | os.O_NONBLOCK
LITTER: Final = (".DS_Store", "__pycache__")
"""What no call sees, and keeps no folder from being removed."""
MARK_SECONDS: Final = 30 * 86_400
"""How long a finished plan stays if no run takes its result. No miner keeps that result for longer."""
FINISHED: Final = "an earlier run was ended while it saved a call's changes to {!r}; they are now complete"
HALF_DONE: Final = "only some of a call's changes are saved ({}): mend that, and the next run saves the rest"
UNFINISHED: Final = "a killed run has saved only some of a call's changes: mend the cause, or delete {}"
IN_USE: Final = (
    "none of the call's changes is saved, because it has changed {!r}, which is in use here, and calls share "
    "no locks: close that file or database while calls use it, or return the data and write it in the script"
)


class PathStep(msgspec.Struct, array_like=True):
    """One change to a real `path` below a `root`, which may be opened by its name.

    Attributes
    ----------
    kind
        ``take`` removes a path. ``put`` places what an earlier step has taken, and shares that step's slot.
    source
        The former path for ``put`` and ``append``, and the target for ``link``.
    mode, time_ns
        The permissions and the time. 0 leaves them alone, except for the permissions of a new path.
    mark
        The inode that ``take`` expects or into which ``file`` writes, or the size at which ``append`` begins.
        A ``file`` comes with one only if the other hard links of that inode may change too.
    is_used
        Whether the call has edited the ``file`` in place, or has opened what it then removes.
    is_edited
        Whether the new content of that ``file`` depends on the old one.
    """

    kind: Literal["take", "put", "file", "append", "folder", "link", "touch"]
    root: bytes
    path: bytes
    source: bytes = b""
    mode: int = 0
    time_ns: int = 0
    slot: bytes = b""
    mark: int = 0
    is_used: bool = False
    is_edited: bool = False


class _StoredPlan(msgspec.Struct):
    base: bytes
    steps: list[PathStep]
    is_marked: bool


class PathTransaction:
    """The changes of one call to the project whose current folder is `base`.

    With a `key`, a mark outlasts the changes until `forget_applied`, so that no result is applied twice.
    """

    def __init__(self, base: Path, backups: Backups, steps: Sequence[PathStep], key: str = "") -> None:
        self._base = base
        self._clock = ArrivalClock()
        self._backups = backups
        self._steps = list(steps)
        self._roots = sorted({step.root for step in steps}, key=len)
        self._key = key
        self._is_late = self._is_done = False
        self._held: dict[bytes, tuple[int, int]] = {}
        """The size and the time of each edited file, from before its version is checked."""

    def run(self, contents: Mapping[bytes, Streamed], commit: Callable[[Callable[[], None]], None]) -> None:
        """Stage the new `contents`, by their paths. `commit` gets what applies all, and may raise instead."""
        if self._is_done:
            return
        name = self._key or os.urandom(16).hex()
        self._choose_slots(os.urandom(8).hex())
        with ExitStack() as stack:
            self._lock_folders(stack)
            plan = _PlanFile(stack, name, _StoredPlan(os.fsencode(self._base), self._steps, bool(self._key)))
            try:
                for rank, step in enumerate(self._steps):
                    self._stage(step, contents, Stamp(rank, step.time_ns or None, 0, self._clock))
                self._choose_in_place()
                if busy := self._hold(self._steps, stack):
                    raise ChangesHeldBack(IN_USE.format(busy))
                commit(partial(self._commit, plan))
            finally:
                # A plan that is still ready could not be undone, and its slots may hold the user's files.
                if plan.state != "ready":
                    self._clear_slots()
                    plan.end()

    def _choose_slots(self, name: str) -> None:
        taken = {step.path for step in self._steps if step.kind == "take"}
        slots = {}
        for number, step in enumerate(self._steps):
            folder = step.root
            for part in _parts(step.root, step.path)[:-1]:
                inner = os.path.join(folder, part)  # noqa: PTH118
                if inner in taken or not stat.S_ISDIR(_mode_at(step.root, inner)):
                    break
                folder = inner
            step.slot = folder + f"/{SLOT}-{name}-{number}".encode()
            if step.kind == "take":
                slots[step.path] = step.slot
        for step in self._steps:
            if step.kind == "put":
                step.slot = slots[step.source]

    def _lock_folders(self, stack: ExitStack) -> None:
        # Only a change to an existing file can lose another client's rows, so these come first.
        first = sorted(self._steps, key=lambda step: not os.path.lexists(step.path))
        folders = list(dict.fromkeys(_path(step.slot).parent for step in first))
        for folder in sorted(folders[:HELD_MAX]):
            stack.enter_context(guarded(folder))

    def _stage(self, step: PathStep, contents: Mapping[bytes, Streamed], stamp: Stamp) -> None:
        if step.kind not in ("file", "append", "link"):
            return
        with _opened(self._root_of(step.slot), step.slot) as (folder, slot):
            if step.kind == "link":
                os.symlink(step.source, slot, dir_fd=folder)
                return
            created = os.open(slot, os.O_WRONLY | os.O_CREAT | os.O_EXCL, _new_mode(step), dir_fd=folder)
            with os.fdopen(created, "wb") as file:
                file.writelines(contents[step.path].pieces())
                file.flush()
                stamp.apply(created)
                sync_descriptor(created)

    def _choose_in_place(self) -> None:
        """Mark the files that keep their inodes. A rename is quicker, and no crash leaves it half done."""
        inodes = cache(open_inodes)
        for step in self._steps:
            if step.kind == "file" and step.is_used and (old := status_at(step.root, step.path)):
                # Programs share databases and mappings, and nothing shows cheaply that another has one open.
                is_shared = (step.is_edited and os.access(step.path, os.W_OK)) or old.st_ino in inodes()
                stays = is_shared if old.st_nlink == 1 else old.st_ino == step.mark
                step.mark = old.st_ino if stays and stat.S_ISREG(old.st_mode) else 0

    def _hold(self, steps: Iterable[PathStep], stack: ExitStack) -> str:
        """Lock the files that change in place. Return the name of a used file that another has locked."""
        self._held.clear()
        for step in steps:
            old = status_at(step.root, step.path) if step.is_used else None
            if old is None or not stat.S_ISREG(old.st_mode):
                continue
            stays = step.kind == "file" and step.mark == old.st_ino
            # A database's last user removes its journal, and each call takes itself for the last.
            is_free = not (step.kind == "take" and is_open_for_writing(old))
            with suppress(OSError), ExitStack() as locks:
                file = locks.enter_context(_file(step.root, step.path, os.O_RDWR))
                locks.callback(release_locks, file)
                is_free = is_free and take_locks(file)
                old = os.fstat(file.fileno())
                if stays and len(self._held) < HELD_MAX:
                    stack.push(locks.pop_all())
            if not is_free:
                return self._name(step.path)
            if stays:
                self._held[step.path] = old.st_size, old.st_mtime_ns
        return ""

    def _commit(self, plan: _PlanFile) -> None:
        for step in self._steps:
            path = step.source if step.source.startswith(step.root + b"/") else step.path
            if step.kind in ("take", "append") and (status := status_at(step.root, path)):
                step.mark = status.st_ino if step.kind == "take" else status.st_size
        plan.make_ready()
        self._apply(partial(plan.become, "draft"))
        self._is_done = True
        plan.finish()

    def _apply(self, on_undone: Callable[[], None]) -> None:
        taking = sorted((step for step in self._steps if step.kind == "take"), key=lambda step: step.path)
        placing = (step for step in self._steps if step.kind != "take")
        undoing: list[Callable[[], object]] = []
        moved = {step.source for step in self._steps if step.kind == "put"}
        try:
            for step in reversed(taking):
                self._take(step, undoing, is_moved=step.path in moved)
            # A folder comes before its content, but gets its time after it. A file is moved before it grows.
            order = {"append": 1, "touch": 2}
            for step in sorted(placing, key=lambda step: (order.get(step.kind, 0), step.path)):
                self._place(step, undoing)
        except Exception:
            try:
                for undo in reversed(undoing):
                    undo()
                on_undone()
            except OSError as error:
                # The error has no ``errno``, because callers would begin anew after a full disk.
                raise OSError(HALF_DONE.format(error)) from error
            raise
        for rank, step in enumerate(self._steps):
            if step.kind in ("put", "folder", "touch") or (step.kind == "file" and step.mark):
                _set_details(step, Stamp(rank, clock=self._clock))

    def _take(self, step: PathStep, undoing: list[Callable[[], object]], *, is_moved: bool) -> None:
        status = status_at(step.root, step.path)
        if status is None or status.st_ino != step.mark:
            return
        if not is_moved and stat.S_ISDIR(status.st_mode):
            with _opened(step.root, step.path + b"/.") as (folder, _):
                # The call has not seen what is still there.
                if not all(name in LITTER or name.startswith(LOCK) for name in os.listdir(folder)):  # noqa: PTH208
                    return
        if not is_moved:
            self._keep(step.path, status, "")
        self._rename(step.path, step.slot, undoing)

    def _place(self, step: PathStep, undoing: list[Callable[[], object]]) -> None:
        if step.kind == "touch" or (
            step.kind != "folder" and not _mode_at(self._root_of(step.slot), step.slot)
        ):
            return
        self._make_folders(step, undoing)
        if step.kind == "folder":
            return
        old = status_at(step.root, step.path)
        if old is not None and stat.S_ISDIR(old.st_mode):
            raise IsADirectoryError(
                errno.EISDIR, "a folder with other files is in the way", str(_path(step.path))
            )
        if old is not None and step.kind == "append":
            self._append(step, old, undoing)
            return
        digest = digest_of(_path(step.slot)) if step.kind == "file" else ""
        if old is None:
            self._backups.note(JournalEntry(self._name(step.path), wrote=digest))
        elif step.kind == "file" and step.mark == old.st_ino != 0:
            self._edit(step, digest, undoing)
            return
        else:
            self._keep(step.path, old, digest)
            self._set_aside(step, old, undoing)
        self._rename(step.slot, step.path, undoing)

    def _make_folders(self, step: PathStep, undoing: list[Callable[[], object]]) -> None:
        path = step.root
        for part in _parts(step.root, step.path)[: None if step.kind == "folder" else -1]:
            path = os.path.join(path, part)  # noqa: PTH118
            if not stat.S_ISDIR(_mode_at(step.root, path)):
                with _opened(step.root, path) as (folder, name):
                    os.mkdir(name, _new_mode(step) | 0o700 if path == step.path else 0o777, dir_fd=folder)
                undoing.append(partial(_remove_folder, step.root, path))

    def _set_aside(self, step: PathStep, old: os.stat_result, undoing: list[Callable[[], object]]) -> None:
        """Give a replaced path a second name, so that no reader misses it. Its successor keeps its mode."""
        aside = step.slot + b"-old"
        root = self._root_of(step.slot)
        with _opened(step.root, step.path) as (folder, name), _opened(root, step.slot) as (near, slot):
            if step.kind == "file" and stat.S_ISREG(old.st_mode):
                # A table that a group shares must stay writable, whatever the umask of the jail or the user.
                with suppress(OSError), _file(root, step.slot, os.O_RDONLY) as new:
                    mode = os.fstat(new.fileno()).st_mode | step.mode
                    os.fchmod(new.fileno(), narrowed_mode(mode, old.st_mode))
                    os.fchown(new.fileno(), -1, old.st_gid)
            try:
                os.link(name, slot + b"-old", src_dir_fd=folder, dst_dir_fd=near, follow_symlinks=False)
            except OSError:
                self._rename(step.path, aside, undoing)
            else:
                undoing.append(partial(self._rename, aside, step.path, []))

    def _edit(self, step: PathStep, digest: str, undoing: list[Callable[[], object]]) -> None:
        path, name = _path(step.path), self._name(step.path)
        if (former := digest_of(path)) != digest:
            kept = self._backups.keep(name, path, former, digest, is_open=True, is_edited=True)
        with _file(step.root, step.path, os.O_RDWR) as file:
            now = os.fstat(file.fileno())
            if self._held.get(step.path) != (now.st_size, now.st_mtime_ns):
                raise ChangesHeldBack(IN_USE.format(name))
            undoing.append(partial(_restore_time, step, now))
            if former != digest:
                undoing.append(partial(_overwrite, step, kept))
                _overwrite(step, _path(step.slot))
            with suppress(OSError):
                os.utime(file.fileno(), ns=(now.st_atime_ns, _path(step.slot).lstat().st_mtime_ns))
        self._empty_slot(step, undoing)

    def _append(self, step: PathStep, old: os.stat_result, undoing: list[Callable[[], object]]) -> None:
        """Append in place, so that a script that has the file open loses nothing."""
        flags = os.O_RDWR | os.O_APPEND
        with _file(step.root, step.path, flags) as file, _file(self._root_of(step.slot), step.slot) as new:
            if self._is_late:
                new.seek(_appended_bytes(file, new, step.mark))
            undoing += [partial(_restore_time, step, old), partial(_truncate, step, old.st_size)]
            file.writelines(iter(partial(new.read, CHUNK_BYTES), b""))
            file.flush()
            sync_descriptor(file.fileno())
        self._empty_slot(step, undoing)

    def _empty_slot(self, step: PathStep, undoing: list[Callable[[], object]]) -> None:
        """Note that a slot's bytes have arrived. After a crash, a repeat would undo the user's later work."""
        self._rename(step.slot, step.slot + b"-old", undoing)

    def _keep(self, path: bytes, status: os.stat_result, successor: str) -> None:
        if stat.S_ISLNK(status.st_mode):
            self._backups.note(JournalEntry(self._name(path), link=_shown(os.readlink(path))))  # noqa: PTH115
        elif (digest := digest_of(_path(path))) not in ("", successor):
            is_open = is_open_for_writing(status)
            self._backups.keep(self._name(path), _path(path), digest, successor, is_open=is_open)

    def _rename(self, source: bytes, target: bytes, undoing: list[Callable[[], object]]) -> None:
        with (
            _opened(self._root_of(source), source) as (here, old),
            _opened(self._root_of(target), target) as (there, new),
        ):
            os.rename(old, new, src_dir_fd=here, dst_dir_fd=there)
        undoing.append(partial(self._rename, target, source, []))

    def _clear_slots(self) -> None:
        for step in self._steps:
            with suppress(OSError), _opened(self._root_of(step.slot), step.slot) as (folder, slot):
                remove_partial(os.fsdecode(slot), folder)
                remove_partial(os.fsdecode(slot + b"-old"), folder)

    def _root_of(self, path: bytes) -> bytes:
        return next(root for root in self._roots if path.startswith(root + b"/"))

    def _name(self, path: bytes) -> str:
        return _shown(os.path.relpath(path, os.fsencode(self._base)))


class _PlanFile:
    """A transaction's plan, whose suffix is its state. Its owner keeps it locked."""

    def __init__(self, stack: ExitStack, name: str, plan: _StoredPlan) -> None:
        self.state = "draft"
        self._plan = plan
        self._path = _plans() / f"{name}.draft"
        self._file: BinaryIO | None = None
        # A read-only home folder must not cost a finished call its files.
        with suppress(PermissionError, LocksUnsupported, NotADirectoryError), _unless_read_only():
            self._path.parent.mkdir(0o700, parents=True, exist_ok=True)
            self._file = stack.enter_context(self._path.open("wb", buffering=0))
            try_lock(self._file)
        self._write()

    def make_ready(self) -> None:
        self._write()
        steps = self._plan.steps
        if self._file is not None and (len(steps) > 1 or (steps[0].kind == "file" and steps[0].mark)):
            sync_descriptor(self._file.fileno())
        self.become("ready")

    def become(self, state: str) -> None:
        if self._file is not None:
            self._path = self._path.replace(self._path.with_suffix(f".{state}"))
        self.state = state

    def finish(self) -> None:
        """Note that all has changed. An error now would pass for a failure, and cause a repeat."""
        with suppress(OSError):
            self.become("done")
        self.state = "done"

    def end(self) -> None:
        if self._file is not None and not (self._path.suffix == ".done" and self._plan.is_marked):
            with suppress(OSError):
                self._path.unlink()

    def _write(self) -> None:
        data = msgspec.msgpack.encode(self._plan)
        if self._file is not None and os.pwrite(self._file.fileno(), data, 0) < len(data):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(self._path))


def finish_interrupted(roots: Sequence[Path]) -> None:
    """Finish the changes that killed runs have begun below these roots, or raise `OSError`."""
    for path in _plans().glob("*.*"):
        with ExitStack() as stack:
            try:
                file = stack.enter_context(path.open("r+b"))
                if not (try_lock(file) and path.exists()):
                    continue
                plan = msgspec.msgpack.decode(file.read(), type=_StoredPlan)
            except (OSError, msgspec.MsgspecError):
                continue
            base = _path(plan.base)
            if any(base.is_relative_to(root) or root.is_relative_to(base) for root in roots):
                _finish(path, plan, stack)


def _finish(path: Path, plan: _StoredPlan, stack: ExitStack) -> None:
    base = _path(plan.base)
    late = PathTransaction(base, Backups(base), plan.steps)
    if path.suffix == ".ready":
        late._is_late = True
        try:
            late._lock_folders(stack)
            left = (step for step in plan.steps if step.kind == "file" and os.path.lexists(step.slot))
            if busy := late._hold(left, stack):
                raise OSError(errno.EBUSY, "this file or database is locked: close it", busy)
            late._apply(lambda: None)
        except OSError as error:
            error.add_note(UNFINISHED.format(path))
            raise
        path = path.replace(path.with_suffix(".done"))
        tell(FINISHED.format(late._name(plan.steps[0].path)))
    late._clear_slots()
    if path.suffix == ".draft" or not plan.is_marked or time.time() - path.stat().st_mtime > MARK_SECONDS:
        path.unlink()


def was_applied(key: str) -> bool:
    """Return whether an earlier run has made the changes of the transaction with this key."""
    return os.path.lexists(_plans() / f"{key}.done")


def forget_applied(key: str) -> None:
    """Drop the mark of a transaction whose result no later run can get."""
    with suppress(OSError):
        (_plans() / f"{key}.done").unlink()


def status_at(root: bytes, path: bytes) -> os.stat_result | None:
    """Return the status of a path below a root; None if it is missing, or lies behind a link or a file."""
    try:
        with _opened(root, path) as (folder, name):
            return os.lstat(name, dir_fd=folder)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            raise
    return None


def read_below(root: bytes, path: bytes, piece_bytes: int = CHUNK_BYTES) -> Iterator[bytes]:
    """Yield the content of a regular file below a root."""
    with _file(root, path) as file:
        yield from iter(partial(file.read, piece_bytes), b"")


def read_end(root: bytes, path: bytes, size: int) -> bytes:
    """Return up to `size` bytes from the end of a regular file below a root."""
    with _file(root, path) as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - size))
        return file.read(size)


@contextmanager
def _opened(root: bytes, path: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the open folder of a path, and its last name."""
    *parts, name = _parts(root, path) or [b"."]
    folder = os.open(root, DIRECTORY)
    try:
        for part in parts:
            outer = folder
            folder = os.open(part, DIRECTORY | os.O_NOFOLLOW, dir_fd=outer)
            os.close(outer)
        yield folder, name
    finally:
        os.close(folder)


@contextmanager
def _file(root: bytes, path: bytes, flags: int = os.O_RDONLY) -> Iterator[BinaryIO]:
    with ExitStack() as stack:
        with _opened(root, path) as (folder, name):
            file = stack.enter_context(borrowed_file(name, flags | NO_LINK, folder))
        yield file


@contextmanager
def _unless_read_only() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno != errno.EROFS:
            raise


def _appended_bytes(file: BinaryIO, new: BinaryIO, start: int) -> int:
    """Return how much of `new` a killed run has appended from `start` on."""
    file.seek(start)
    done = 0
    while piece := new.read(CHUNK_BYTES):
        there = file.read(len(piece))
        if not piece.startswith(there):
            return 0
        done += len(there)
    return done


def _set_details(step: PathStep, stamp: Stamp) -> None:
    """Set a path's permissions and time. Some disks have neither, and another user's file refuses both."""
    with suppress(OSError), _opened(step.root, step.path) as (folder, name):
        if step.time_ns or (step.kind == "touch" and not step.mode):
            times = {"ns": (step.time_ns, step.time_ns)} if step.time_ns else {}
            os.utime(name, dir_fd=folder, follow_symlinks=False, **times)
            if not step.time_ns:
                # The disk's clock is too coarse to keep the order of two touches, on which ``make`` relies.
                stamp.renew(folder, os.fsdecode(name))
        if step.mode and step.kind != "folder":
            with borrowed_descriptor(name, NO_LINK, folder) as descriptor:
                old = os.fstat(descriptor).st_mode
                os.fchmod(
                    descriptor, (old & 0o3000 if stat.S_ISDIR(old) else 0) | narrowed_mode(step.mode, old)
                )


def _restore_time(step: PathStep, old: os.stat_result) -> None:
    with suppress(OSError), _opened(step.root, step.path) as (folder, name):
        os.utime(name, ns=(old.st_atime_ns, old.st_mtime_ns), dir_fd=folder, follow_symlinks=False)


def narrowed_mode(mode: int, old: int) -> int:
    """Narrow a mode, so that other users gain no right, except to run what they may read."""
    return mode & (0o700 | old & 0o077 | (old & 0o044) >> 2)


def _new_mode(step: PathStep) -> int:
    """Return the permissions that the umask then narrows. A jail's own umask must not narrow them too."""
    mode = step.mode & 0o777
    return mode | (mode & 0o044) >> 1 | 0o400 if mode & 0o200 else mode | 0o400


def _remove_folder(root: bytes, path: bytes) -> None:
    with suppress(OSError), _opened(root, path) as (folder, name):
        os.rmdir(name, dir_fd=folder)


def _overwrite(step: PathStep, source: Path) -> None:
    """Give a file new bytes. It never gets shorter than these, since a mapping would then get ``SIGBUS``."""
    with _file(step.root, step.path, os.O_RDWR) as file, source.open("rb") as new:
        copyfileobj(new, file, CHUNK_BYTES)
        file.truncate()
        sync_descriptor(file.fileno())


def _truncate(step: PathStep, size: int) -> None:
    with _file(step.root, step.path, os.O_RDWR) as file:
        file.truncate(size)


def _mode_at(root: bytes, path: bytes) -> int:
    status = status_at(root, path)
    return status.st_mode if status else 0


def _parts(root: bytes, path: bytes) -> list[bytes]:
    return path[len(root) :].split(b"/")[1:]


def _path(path: bytes) -> Path:
    return Path(os.fsdecode(path))


def _shown(name: bytes) -> str:
    return name.decode(errors="backslashreplace")


def _plans() -> Path:
    return state_folder() / "returning"
