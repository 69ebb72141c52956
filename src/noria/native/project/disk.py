"""Read the facts and chunks of a project from this machine's disk, by its rules.

Each step of a path is opened from its folder's descriptor, so no link is followed, even if one appears
meanwhile. No rule is remembered, so a changed ``.noriaignore`` holds at once.
"""

from __future__ import annotations

import errno
import hashlib
import os
import stat
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.client.files.inputs.hashing import Version, seconds_to_settle
from noria.client.files.inputs.selection import OVERLAP_BYTES, is_machine_state, secret_in, secret_in_piece
from noria.client.files.inputs.withheld import listed_name
from noria.functions.capture.secret_values import secrets_for_files
from noria.jail.protocol.project import CHUNK_BYTES, PATH_BYTES_MAX, PathFact
from noria.native.project.rules import FolderRules, Standing
from noria.primitives.system.descriptors import borrowed_descriptor
from noria.primitives.system.processes import mapped_inodes
from noria.primitives.system.storage import sync_descriptor

ESTALE: Final = 116
EAGAIN: Final = 11
"""Linux's numbers, which macOS does not share."""
WAY: Final = PathFact(stat.S_IFDIR | 0o111, 0, 0, b"")
"""A folder above a root. It shows only the way down."""
OPEN_FLAGS: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
CLEAN_FILES_MAX: Final = 64
TIME_NS_MAX: Final = 2**63 - 1


def version_of(status: os.stat_result) -> bytes:
    """Return a file's version. It omits the device, whose number may change with a restart."""
    numbers = status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
    return hashlib.blake2b(b"%d %d %d %d" % numbers, digest_size=16).digest()


def is_normal(path: str) -> bool:
    """Return whether a stranger's path is absolute, and has no empty step, ``.``, ``..`` or NUL."""
    steps = path.split("/")
    is_plain = path == "/" or (not steps[0] and {"", ".", ".."}.isdisjoint(steps[1:]))
    return is_plain and bool(path) and "\0" not in path


@dataclass(frozen=True, slots=True)
class _OpenFolder:
    """A served folder, by its name in calls and on this disk."""

    path: str
    real: str
    descriptor: int
    rules: FolderRules


class ProjectDisk:
    """The roots of a project, and what a miner may learn of them. Any thread may call the methods.

    Attributes
    ----------
    roots
        The real folder of each root, by its name in calls. The project comes first. Replace it to add one.
    private
        Real folders that are absent, because they hold Noria's own keys and records.
    """

    def __init__(self, root: Path) -> None:
        from platformdirs import user_data_path, user_state_path

        self.roots: Mapping[str, str] = {str(root): str(root)}
        own = (find("noria", appauthor=False) for find in (user_data_path, user_state_path))
        self.private = set(map(os.path.realpath, own))
        self._clean: tuple[object, ...] = ()

    def root_of(self, path: str) -> str | None:
        """Return the innermost root that is or holds a path."""
        roots = self.roots
        while path and path not in roots:
            path = path.rpartition("/")[0]
        return path or None

    def real(self, path: str) -> str:
        """Return a path's name on this disk. It differs below a root that the user has named by a link."""
        root = self.root_of(path)
        return path if root is None else self.roots[root] + path[len(root) :]

    def standing(self, path: str) -> Standing:
        """Judge a path by its name and its folders, none of which need exist."""
        root = self.root_of(path) if is_normal(path) else None
        if root is None:
            return "outside"
        real = self.roots[root]
        rules = FolderRules.above(root)
        step = root
        for name in path[len(root) :].split("/")[1:]:
            rules = rules.within(step, real)
            is_last = len(step) + len(name) + 1 == len(path)
            try:
                listed = listed_name(real, name)
            except OSError:
                return "withheld"
            is_folder = not is_last or os.path.isdir(f"{real}/{name}")  # noqa: PTH112 - it never raises
            standing = self._judge(rules, f"{step}/{listed}", f"{real}/{listed}", is_folder=is_folder)
            if standing != "served":
                return standing
            step, real = f"{step}/{name}", f"{real}/{name}"
        return "served"

    def fact(self, path: str) -> PathFact | None:
        """Return what a name is now; None if it is absent, or lies behind a link or a withheld folder."""
        if not is_normal(path):
            return None
        try:
            if path in self.roots:
                with self._opened(path) as root:
                    return _fact_of(os.fstat(root.descriptor))
            if self.root_of(path) is not None:
                parent, _, name = path.rpartition("/")
                with self._opened(parent) as folder:
                    return self._entry(folder, listed_name(folder.real, name))
        except OSError as error:
            if fact := _failed(error):
                return fact
        return WAY if any(root.startswith(f"{path.rstrip('/')}/") for root in self.roots) else None

    def entries(self, path: str, after: bytes = b"") -> Iterator[tuple[str, PathFact]]:
        """Yield a folder's names and facts in the order of their bytes, or raise `OSError`."""
        with self._opened(path) as folder:
            room = PATH_BYTES_MAX - len(os.fsencode(path)) - 1
            for encoded in sorted(map(os.fsencode, os.listdir(folder.descriptor))):  # noqa: PTH208
                if encoded > after and len(encoded) <= room:
                    name = os.fsdecode(encoded)
                    inner = f"{path}/{name}"
                    if fact := self.fact(inner) if inner in self.roots else self._entry(folder, name):
                        yield name, fact

    def chunk(self, path: str, version: bytes, index: int) -> bytes | int:
        """Return a chunk of one version of a file, or a Linux ``errno``."""
        with self.reading() as read:
            return read(path, version, index)

    @contextmanager
    def reading(self) -> Iterator[Callable[[str, bytes, int], bytes | int]]:
        """Yield a `chunk` for one request. Neighbours share the walk to their folder."""
        secrets = secrets_for_files()
        mapped = mapped_inodes()
        opened: dict[str, _OpenFolder] = {}

        def read(path: str, version: bytes, index: int) -> bytes | int:
            parent, _, name = path.rpartition("/")
            try:
                if parent not in opened:
                    opened.clear()
                    stack.close()
                    opened[parent] = stack.enter_context(self._opened(parent))
                name = listed_name(opened[parent].real, name) if is_normal(path) else ""
                return self._chunk_in(opened[parent], name, version, index, secrets, mapped)
            except (FileNotFoundError, NotADirectoryError):
                return ESTALE
            except OSError as error:
                return errno.EACCES if isinstance(error, PermissionError) else errno.EIO

        with ExitStack() as stack:
            yield read

    def _chunk_in(
        self,
        folder: _OpenFolder,
        name: str,
        version: bytes,
        index: int,
        secrets: Mapping[bytes, str],
        mapped: set[int],
    ) -> bytes | int:
        fact = self._entry(folder, name)
        if fact is not None and (fact.is_withheld or not stat.S_ISREG(fact.mode)):
            return errno.EACCES
        if fact is None or fact.version != version:
            return ESTALE
        with borrowed_descriptor(name, OPEN_FLAGS, folder.descriptor) as descriptor:
            if os.fstat(descriptor).st_ino in mapped:
                # A write through a mapping gives the file a new version only if its page was clean.
                with suppress(OSError):
                    sync_descriptor(descriptor)
            data = _read(descriptor, version, index)
            if isinstance(data, int) or folder.rules.names(f"{folder.path}/{name}"):
                return data
            # A miner may ask for any chunk first, so the file's start decides for all. To search it again
            # for each chunk would take longer than to send the chunk.
            search = folder.path, name, version, frozenset(secrets)
            if search not in self._clean:
                if secret_in(name, os.pread(descriptor, CHUNK_BYTES, 0) if index else data, secrets):
                    return errno.EACCES
                if index and version_of(os.fstat(descriptor)) == version:
                    self._clean = (search, *self._clean[: CLEAN_FILES_MAX - 1])
            if any(secret_in_piece(piece, secrets) for piece in _later_pieces(descriptor, index, data)):
                return errno.EACCES
            return data if version_of(os.fstat(descriptor)) == version else ESTALE

    @contextmanager
    def _opened(self, path: str) -> Iterator[_OpenFolder]:
        """Open a served folder, or raise `OSError`."""
        root = self.root_of(path) if is_normal(path) else None
        if root is None:
            raise PermissionError
        real = self.roots[root]
        descriptor = os.open(real, OPEN_FLAGS | os.O_DIRECTORY)
        try:
            # A call may have replaced a folder above an outside root with a link.
            if len(self.roots) > 1 and os.path.realpath(real) != real:
                raise FileNotFoundError
            folder = _OpenFolder(root, real, descriptor, FolderRules.above(root).within(root, real))
            for step in path[len(root) :].split("/")[1:]:
                name = listed_name(folder.real, step)
                fact = self._entry(folder, name)
                if fact is not None and fact.is_withheld:
                    raise PermissionError
                if fact is None or not stat.S_ISDIR(fact.mode):
                    raise FileNotFoundError
                descriptor = os.open(name, OPEN_FLAGS | os.O_DIRECTORY, dir_fd=descriptor)
                os.close(folder.descriptor)
                inner, real = f"{folder.path}/{name}", f"{folder.real}/{name}"
                folder = _OpenFolder(inner, real, descriptor, folder.rules.within(inner, real))
            yield folder
        finally:
            os.close(descriptor)

    def _entry(self, folder: _OpenFolder, name: str) -> PathFact | None:
        try:
            status = os.lstat(name, dir_fd=folder.descriptor)
            kind = stat.S_IFMT(status.st_mode)
            target = os.readlink(name, dir_fd=folder.descriptor) if kind == stat.S_IFLNK else ""
        except OSError as error:
            return _failed(error)
        is_folder = kind == stat.S_IFDIR
        standing = self._judge(
            folder.rules, f"{folder.path}/{name}", f"{folder.real}/{name}", is_folder=is_folder
        )
        if standing == "absent":
            return None
        if standing == "withheld" or kind not in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK):
            return PathFact(stat.S_IFDIR if is_folder else stat.S_IFREG, 0, 0, b"", is_withheld=True)
        return _fact_of(status, target)

    def _judge(self, rules: FolderRules, path: str, real: str, *, is_folder: bool) -> Standing:
        if is_folder and (real in self.private or is_machine_state(real)):
            return "absent"
        return rules.standing(path, is_folder=is_folder)


def _failed(error: OSError) -> PathFact | None:
    """Return the fact of a name that could not be examined. A failure must not pass for an absent file."""
    is_absent = error.errno in (None, errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG, errno.EILSEQ)
    return None if is_absent else PathFact(stat.S_IFREG, 0, 0, b"", is_withheld=True)


def _fact_of(status: os.stat_result, target: str = "") -> PathFact:
    modified_ns = max(-TIME_NS_MAX, min(status.st_mtime_ns, TIME_NS_MAX))
    return PathFact(status.st_mode, status.st_size, modified_ns, version_of(status), os.fsencode(target))


def _read(descriptor: int, version: bytes, index: int) -> bytes | int:
    """Read a chunk of an open file, or return an error number."""
    status = os.fstat(descriptor)
    if version_of(status) != version:
        return ESTALE
    if index * CHUNK_BYTES > status.st_size:
        return errno.EINVAL
    # A second write within one tick would keep the version, under which miners keep this content.
    if seconds := seconds_to_settle(Version.of(status)):
        time.sleep(seconds)
    data = os.pread(descriptor, CHUNK_BYTES, index * CHUNK_BYTES)
    return data if version_of(os.fstat(descriptor)) == version else ESTALE


def _later_pieces(descriptor: int, index: int, data: bytes) -> Iterator[bytes]:
    """Yield a chunk, unless it is the first, and its borders. A miner gets neither half of a secret."""
    if index:
        yield data
        yield os.pread(descriptor, 2 * OVERLAP_BYTES, index * CHUNK_BYTES - OVERLAP_BYTES)
    if len(data) == CHUNK_BYTES:
        yield os.pread(descriptor, 2 * OVERLAP_BYTES, (index + 1) * CHUNK_BYTES - OVERLAP_BYTES)
