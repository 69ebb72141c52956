"""Write the files that calls return below the user's output folder. A miner chooses their names."""

from __future__ import annotations

import errno
import hashlib
import os
import shutil
import stat
import sys
import threading
import time
from collections import UserDict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeAlias, TypeVar

from noria.client.files.errors import FileNotWritten
from noria.client.files.partials import partial_name
from noria.client.files.spellings import DiskSpellings, contrast, real_path, stored_as
from noria.client.files.stamps import Stamp
from noria.market.requester.lifecycle.warnings import MachineTrouble
from noria.primitives.system.descriptors import borrowed_file
from noria.primitives.system.storage import begin_sync, sync_descriptor
from noria.primitives.voice import warn
from noria.work.errors import MalformedResult
from noria.work.files.manifest import CHUNK_BYTES
from noria.work.files.source import version_digest
from noria.work.units.ids import blob_id

T = TypeVar("T")

CODE_SUFFIXES: Final = (".py", ".pyc", ".pyw", ".pyd", ".pth", ".so")
"""Python runs these files if their folder is, or becomes, a package or a part of `sys.path`."""
FULL: Final = (errno.ENOSPC, errno.EDQUOT)
FULL_SECONDS: Final = 3600.0
"""How long a result waits for room on the disk."""
RETRY_SECONDS: Final = 1.0
UNIT_DIGITS: Final = 16
DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY


class Streamed(NamedTuple):
    """A file that may not fit in memory. Each call of `pieces` reads it from its start.

    Only a native call's file has a `stamp`.
    """

    size: int
    pieces: Callable[[], Iterable[bytes]]
    stamp: Stamp | None = None


Content: TypeAlias = bytes | Streamed


class FilesOnDisk(UserDict[str, Any]):
    """Paths by name. Looking one up reads its file."""

    def __getitem__(self, name: str) -> bytes:
        return Path(self.data[name]).read_bytes()


class DiskRoom:
    """Lets the writes of one executor wait for room on a full disk.

    Attributes
    ----------
    is_full
        Whether a write waits.
    """

    def __init__(self) -> None:
        self.is_full = False
        self._abandoned = threading.Event()

    def abandon(self) -> None:
        """Stop waiting."""
        self._abandoned.set()

    def retry(self, write: Callable[[], T], name: str, folder: Path | str) -> T:
        """Repeat the write of a file for as long as the disk is full, up to `FULL_SECONDS`."""
        end = time.monotonic() + FULL_SECONDS
        try:
            while True:
                try:
                    return write()
                except OSError as error:
                    error.add_note(f"The call ended, but its file {name!r} cannot be written to {folder}")
                    if error.errno not in FULL or self._abandoned.is_set():
                        raise
                    if not self.is_full:
                        self.is_full = True
                        warn(f"the disk of {folder} is full: calls wait for room", MachineTrouble)
                    if time.monotonic() > end:
                        self.abandon()
                    self._abandoned.wait(RETRY_SECONDS)
        finally:
            self.is_full = False


class OutputFolder:
    """The folder for returned files, created with the first of them. Any thread may write.

    No file appears or changes while another thread holds the lock `steady`.

    Raises
    ------
    ValueError
        If the folder is or holds the current folder, the home folder or a part of `sys.path`, or is a file.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        room: DiskRoom | None = None,
        steady: threading.RLock | None = None,
    ) -> None:
        self.path = real_path(expanded(path))
        self.room = room or DiskRoom()
        self._steady = steady or threading.RLock()
        self._lock = threading.Lock()
        self._spellings = DiskSpellings()
        if name := guarded_folders().get(self.path):
            raise ValueError(
                f"output {os.fspath(path)!r} is or holds {name}, where a returned file could be run as "
                'code: choose a folder of its own, such as "results"'
            )
        existing = next(folder for folder in (self.path, *self.path.parents) if folder.exists())
        if not existing.is_dir() or not os.access(existing, os.W_OK | os.X_OK):
            raise ValueError(f"output {os.fspath(path)!r} needs {existing} to be a writable folder")

    def write(self, files: Mapping[str, Content], unit: bytes) -> None:
        """Write the files that `split_output` has found in the result of the unit with this id.

        Raises
        ------
        MalformedResult
            If a path crosses a link. Nothing is written then.
        FileExistsError
            If a file differs from an existing one, or the disk takes its name for another. All files are
            written, that one as ``NAME.UNIT``.
        OSError
            If the disk stays full, or fails otherwise.
        """
        wanted = saved_names(files)
        suffix = f".{unit.hex()[:UNIT_DIGITS]}"
        with self._lock:
            for name in wanted.values():
                self._refuse_links(name)
            saved = [
                (path, self._write_patiently(path, files[name], suffix)) for name, path in wanted.items()
            ]
        warn_of_renamed(wanted)
        if clashes := [(name, other) for name, other in saved if name != other]:
            name, other = clashes[0]
            more = f", and so it is with {len(clashes) - 1:,} more files" if len(clashes) > 1 else ""
            if (there := self.spelling(name)) != name:
                raise FileExistsError(
                    f"{contrast(name, there)}, so the call's file is saved as {str(self.path / other)!r}"
                    f"{more}; use names that differ in more than that, or an output folder on another disk"
                )
            raise FileExistsError(
                f"the call's file differs from the existing {str(self.path / name)!r}, so it is saved as "
                f"{str(self.path / other)!r}{more}; give each call its own file names, or use an empty "
                "output folder. To let calls append to one file, name it in writes= or --writes"
            )

    def spelling(self, name: str) -> str:
        """Return a path below the folder with the names of the other entries that the disk takes it for."""
        parts: list[str] = []
        for part in name.split("/"):
            parts.append(self._entry(self.path.joinpath(*parts), part))
        return "/".join(parts)

    def has(self, name: str) -> bool:
        """Return whether a path exists below the folder in this very spelling."""
        return os.path.lexists(self.path / name) and self.spelling(name) == name

    def move_out(self, name: str, target: Path) -> None:
        """Move a file to a path outside the folder, and remove the folders that it leaves empty."""
        with self._lock:
            self._refuse_links(name)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.move(self.path / name, target)
            with suppress(OSError):
                for folder in Path(name).parents[:-1]:
                    (self.path / folder).rmdir()

    def _entry(self, place: Path, name: str) -> str:
        listed = self._spellings.listed(place, name)
        return name if listed == name or listed == stored_as(place, name) else listed

    def _refuse_links(self, name: str) -> None:
        place = self.path
        for part in name.split("/"):
            place /= part
            if os.path.islink(place):  # noqa: PTH114 - it never raises
                raise MalformedResult(
                    f"the returned file {name!r} would cross the link {str(place)!r}, so no file of this "
                    "call is written; remove the link, or choose another output folder"
                )

    def _write_patiently(self, name: str, content: Content, suffix: str) -> str:
        def attempt() -> str:
            with self._parent(name, suffix) as (folder, parts):
                names = _candidates(name.rpartition("/")[2], suffix)
                saved = self._save(folder, self.path.joinpath(*parts), names, streamed(content))
                return "/".join([*parts, saved])

        return self.room.retry(attempt, name, self.path)

    @contextmanager
    def _parent(self, name: str, suffix: str) -> Iterator[tuple[int, list[str]]]:
        """Open a file's folder step by step, so that no link can slip in. Yield it and its names."""
        self.path.mkdir(parents=True, exist_ok=True)
        folder = os.open(self.path, DIRECTORY | os.O_NOFOLLOW)
        parts: list[str] = []
        try:
            for wanted in name.split("/")[:-1]:
                part = self._make_folder(folder, self.path.joinpath(*parts), _candidates(wanted, suffix))
                outer = folder
                folder = os.open(part, DIRECTORY | os.O_NOFOLLOW, dir_fd=folder)
                os.close(outer)
                parts.append(part)
            yield folder, parts
        finally:
            os.close(folder)

    def _make_folder(self, folder: int, place: Path, names: Sequence[str]) -> str:
        """Return the first of the names that is a folder, or can become one. `folder` is `place`, opened."""
        for name in names:
            with suppress(FileExistsError):
                os.mkdir(name, dir_fd=folder)
                self._spellings.note(place, name)
                return name
            if stat.S_ISDIR(os.lstat(name, dir_fd=folder).st_mode) and self._entry(place, name) == name:
                return name
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), names[-1])

    def _save(self, folder: int, place: Path, names: Sequence[str], data: Streamed) -> str:
        """Create a file atomically unless an equal one exists, and return the name under which it lies."""

        def is_saved(name: str) -> bool:
            return has_content(folder, name, data) and self._entry(place, name) == name

        if is_saved(names[0]):
            if data.stamp is not None:
                with self._steady:
                    data.stamp.renew(folder, names[0])
            return names[0]
        with staged(folder, data) as partial:
            for name in names:
                with self._steady:
                    is_new = _publish(folder, partial, name)
                if is_new:
                    self._spellings.note(place, name)
                    return name
                if is_saved(name):
                    return name
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), names[-1])


def guarded_folders() -> dict[Path, str]:
    """Return the folders in which a returned file could be run as code, and those above, with the reason."""
    named: list[tuple[str | Path, str]] = [(folder, "a part of sys.path") for folder in sys.path]
    named += (Path.home(), "the home folder"), (".", "the current folder")
    real = ((real_path(folder), name) for folder, name in named)
    return {step: name for folder, name in real for step in (folder, *folder.parents)}


def streamed(content: Content) -> Streamed:
    """Return any content as a stream."""
    return Streamed(len(content), lambda: [content]) if isinstance(content, bytes) else content


def version_of(content: Content) -> str:
    """Return the `version_digest` of a returned file."""
    # A streamed file comes in the chunks of its manifest.
    pieces = streamed(content).pieces()
    chunks = (piece[at : at + CHUNK_BYTES] for piece in pieces for at in range(0, len(piece), CHUNK_BYTES))
    return version_digest(map(blob_id, chunks))


@contextmanager
def staged(folder: int, data: Streamed, *, syncs: bool = True) -> Iterator[str]:
    """Write a hidden file in an open folder, and yield its name, which is removed afterwards.

    Unless this `syncs`, the disk only begins to write, and the caller must sync the file before renaming it.
    """
    partial = partial_name()
    try:
        with os.fdopen(_create(folder, partial, data.stamp.closed if data.stamp else 0), "wb") as file:
            file.writelines(data.pieces())
            file.flush()
            if data.stamp is not None:
                data.stamp.apply(file.fileno())
            (sync_descriptor if syncs else begin_sync)(file.fileno())
        yield partial
    finally:
        with suppress(FileNotFoundError):
            os.unlink(partial, dir_fd=folder)


def warn_of_renamed(saved: Mapping[str, str]) -> None:
    """Warn of the files that are saved under another name."""
    if name := min((name for name in saved if saved[name] != name), default=""):
        warn(
            f"Python could run returned files such as {name!r}, so they get the suffix .txt, as in "
            f"{saved[name]!r}",
            FileNotWritten,
        )


def saved_names(names: Iterable[str]) -> dict[str, str]:
    """Return the name in the output folder of each returned file that is not hidden."""
    visible = (name for name in names if not name.startswith(".") and "/." not in name)
    return {name: _defused(name) if name.casefold().endswith(CODE_SUFFIXES) else name for name in visible}


def expanded(path: str | os.PathLike[str]) -> str:
    """Return a path with the home folder in place of a leading ``~/``."""
    name = os.fspath(path)
    return os.path.expanduser(name) if f"{name}/".startswith("~/") else name  # noqa: PTH111


def _defused(name: str) -> str:
    folder, slash, last = name.rpartition("/")
    return folder + slash + _suffixed(last, ".txt")


def _candidates(name: str, suffix: str) -> list[str]:
    """Return the names that an entry tries in turn. The last is its own among all spellings of the name."""
    digest = hashlib.sha256(name.encode()).hexdigest()[:UNIT_DIGITS]
    return [name, _suffixed(name, suffix), _suffixed(name, f"{suffix}-{digest}")]


def _create(folder: int, name: str, closed: int = 0) -> int:
    return os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666 & ~closed, dir_fd=folder)


def _publish(folder: int, partial: str, name: str) -> bool:
    """Give a finished file its name; return False if that is taken."""
    try:
        try:
            os.link(partial, name, src_dir_fd=folder, dst_dir_fd=folder)
        except OSError as error:
            if error.errno not in (errno.EPERM, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS):
                raise
            # This file system has no hard links, and a rename alone would overwrite.
            os.close(_create(folder, name))
            os.rename(partial, name, src_dir_fd=folder, dst_dir_fd=folder)
        else:
            # To lose a name counts as a change of the file, so that cannot wait until a call has listed it.
            os.unlink(partial, dir_fd=folder)
    except FileExistsError:
        return False
    return True


def has_content(folder: int, name: str, data: Streamed) -> bool:
    """Return whether an open folder has a regular file with this name and content."""
    with suppress(OSError):
        status = os.lstat(name, dir_fd=folder)
        if stat.S_ISREG(status.st_mode) and status.st_size == data.size:
            flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
            with borrowed_file(name, flags, folder) as file:
                return all(file.read(len(piece)) == piece for piece in data.pieces())
    return False


def _suffixed(name: str, suffix: str) -> str:
    """Append a suffix within the 255 bytes of a name."""
    return name.encode()[: 255 - len(suffix)].decode(errors="ignore") + suffix
