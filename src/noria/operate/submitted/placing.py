"""Decides what becomes of each file that a submitted script has written or removed, and does that."""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Final

import msgspec

from noria.client.files.delivery.backups import chunks_of, digest_of
from noria.client.files.delivery.writer import PlaceWriter
from noria.client.files.inputs.snapshot import steps_of
from noria.client.files.output import DiskRoom, Streamed, saved_names
from noria.client.files.report import FileReport, FolderChanges
from noria.jail.driver.terms import ScriptRecord
from noria.market.messages import ScriptState
from noria.operate.submitted.project import places_of
from noria.operate.submitted.records import folder_of
from noria.operate.submitted.watching import has_failed
from noria.primitives.disk.files import PRIVATE, atomic_file, sync_folder
from noria.primitives.errors import OperationError
from noria.work.files.manifest import CHUNK_BYTES, EMPTY_FOLDER, Entry, Folder, InvalidFolder
from noria.work.files.paths import InvalidPath, check_paths

DEPTH_MAX: Final = 64
BEFORE: Final = "before"
"""This folder beside the record keeps the files that were not sent, and that the script's have replaced."""
RUNNING: Final = "the script has not ended"
FAILED: Final = "the script has not succeeded"
EDITED: Final = "the script has not seen your version"
NOT_EMPTY: Final = "you have other files there"
GUARDED: Final = "no member may remove that"


class FileVersion(msgspec.Struct, frozen=True, array_like=True):
    """A file's `version_digest`, size and execute bit."""

    digest: str
    size: int
    is_executable: bool = False


FOLDER: Final = FileVersion("folder", 0)
"""The version of every folder. A folder's name ends with a slash."""


class Ledger(msgspec.Struct):
    """The files as they were `sent`, and the digests of the host's versions that are `collected` since.

    An empty digest stands for a file that the host has removed. `bits` has the collected execute bits.
    """

    sent: dict[str, FileVersion]
    collected: dict[str, str] = {}
    bits: dict[str, bool] = {}

    def shared(self, name: str) -> str:
        """Return the digest of the latest version of a file that both sides have had; empty for none."""
        return self.collected.get(name, self.sent[name].digest if name in self.sent else "")

    def is_executable(self, name: str) -> bool:
        """Return the execute bit of a file's `shared` version."""
        return self.bits.get(name, name in self.sent and self.sent[name].is_executable)


@dataclass(slots=True)
class CollectedFiles:
    """What one collection has done, by the files' names.

    Attributes
    ----------
    state
        The script's state before its files were listed; None if the host does not have the script.
    renamed
        Those of the `written` files that have a further suffix, because Python could import them.
    stale
        The local files that keep their old content for that reason.
    beside
        For each file that the user has edited too, the name under which the script's version lies.
    spared
        The same for the files that were not sent, and that a failed script has written.
    unsent
        Earlier jobs' files that were not sent, and that the script's have replaced. See `before_folder`.
    held
        The user's own files that were not sent. The script's versions wait in `aside_folder`.
    folders
        The new empty folders.
    modes, wrong_modes
        The files of which only the execute bit has changed, and those that did not get the script's bit.
    aside
        The files that may not enter the project, and lie in `aside_folder`.
    stayed
        Why each of these remains here, although the script has removed it.
    missing
        The files that could not be fetched.
    omitted
        The host's sentences about what it cannot return.
    """

    state: ScriptState | None
    aside_folder: Path
    backups: Path | None = None
    before_folder: Path | None = None
    written: list[str] = field(default_factory=list)
    renamed: list[str] = field(default_factory=list)
    stale: list[str] = field(default_factory=list)
    beside: dict[str, str] = field(default_factory=dict)
    spared: dict[str, str] = field(default_factory=dict)
    unsent: list[str] = field(default_factory=list)
    held: list[str] = field(default_factory=list)
    folders: list[str] = field(default_factory=list)
    modes: list[str] = field(default_factory=list)
    wrong_modes: list[str] = field(default_factory=list)
    aside: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    stayed: dict[str, str] = field(default_factory=dict)
    missing: list[str] = field(default_factory=list)
    omitted: list[str] = field(default_factory=list)


def is_plain(name: str) -> bool:
    """Return whether a name is a normal, relative path of a file, and so cannot leave a folder."""
    try:
        # A manifest may not begin with ``tmp``, but a project may have such a folder by now.
        check_paths([b"project/" + name.encode(errors="surrogatepass")], DEPTH_MAX)
    except InvalidPath:
        return False
    return name.isprintable() and name != "" and not name.endswith("/")


def is_program(path: Path) -> bool:
    """Return whether a file exists and has its owner's execute bit."""
    return path.is_file() and bool(path.stat().st_mode & stat.S_IXUSR)


class ProjectWriter:
    """Decides where each downloaded file goes, and keeps the ledger. Its methods raise `OSError`."""

    def __init__(self, record: ScriptRecord, ledger: Ledger, found: CollectedFiles) -> None:
        base = Path(record.project)
        if not base.is_dir():
            raise OperationError(
                f"the script's folder {base} is missing: move it back, or create it empty, and collect again"
            )
        self._record = record
        self._ledger = ledger
        self._found = found
        self._places = places_of(base)
        # The host keeps the files, so waiting for room would gain nothing.
        room = DiskRoom()
        room.abandon()
        self._writer = PlaceWriter(self._places, room)
        self._folders: set[tuple[Path, str]] = set()
        self._explained: set[tuple[str, bool]] = set()
        """Each folder in which something has stayed (True) or gone. The same fate of its own is not named."""
        self._before = found.before_folder = folder_of(record.name) / BEFORE
        found.backups = self._writer.backups.folder

    def close(self) -> None:
        """Let the new names survive a power cut."""
        self._writer.close(names_removals=False)
        folders = {root / each for root, name in self._folders for each in (Path(name), *Path(name).parents)}
        for folder in filter(Path.is_dir, folders):
            sync_folder(folder)

    def has(self, name: str, version: FileVersion) -> bool:
        """Return whether the project has a version already, as after an interrupted collection."""
        # Most files are new, and one lookup costs far less than the checks of their names.
        if not any(os.path.lexists(f"{self._places.base}/{each}") for each in saved_names([name]).values()):
            return False
        saved = self._saved_name(name)
        if not saved or digest_of(self._places.path(saved)) != version.digest:
            return False
        self._set_bit(name, saved, version)
        self._note(name, version.digest, self._places.base, saved)
        return True

    def add_new(self, versions: Mapping[str, FileVersion], contents: Mapping[str, bytes]) -> list[str]:
        """Write the checked `contents` that need no decision of `put`, and return the other files."""
        others = dict(versions)
        for _, names in groupby(contents, os.path.dirname):
            plain = {
                name: contents[name] for name, saved in self._places.saved(names).items() if saved == name
            }
            # One accepted name shows that no link or file is in the way of their common folder.
            if not any(map(self._saved_name, plain)):
                continue
            for name in self._writer.add_new(plain):
                version = others.pop(name)
                self._set_bit(name, name, version)
                self._note(name, version.digest, self._places.base, name)
                self._found.written.append(name)
        return list(others)

    def put(self, name: str, version: FileVersion, source: Path) -> None:
        """Write a checked file in its place, beside the user's edit, or outside the project."""
        found = self._found
        saved = self._saved_name(name)
        is_edited = bool(saved) and self._is_edited(name, saved)
        is_unsent = bool(saved) and not self._ledger.shared(name) and self._places.path(saved).exists()
        # The script has begun an unsent file from nothing, and nobody knows whether it meant to append.
        # Usually it has run again into an ignored folder, so an earlier job's file leaves the project, for a
        # folder that is never pruned. Only a failed script's leftovers must not displace it.
        if is_edited or (is_unsent and found.state is not None and has_failed(found.state)):
            # The suffix comes last, so that a pattern such as ``*.csv`` does not find both versions.
            saved = self._saved_name(f"{saved}.job-{self._record.job or self._record.name}")
            if saved:
                self._write(name, saved, version, source)
                (found.beside if is_edited else found.spared)[name] = saved
        elif is_unsent and self._is_users(saved):
            # The ledger omits it, so that the next collection places it if the user has made way.
            self._put_aside(name, source)
            found.held.append(saved)
        elif saved:
            if is_unsent:
                self._keep_unsent(saved)
            self._write(name, saved, version, source)
            found.written.append(saved)
            if saved != name:
                found.renamed.append(saved)
                if digest_of(self._places.path(name)) not in ("", version.digest):
                    found.stale.append(name)
            if is_unsent:
                found.unsent.append(saved)
        if not saved:
            self._put_aside(name, source)
            found.aside.append(name)
            self._ledger.bits[name] = version.is_executable
            self._note(name, version.digest, found.aside_folder, name)

    def recall_unsent(self) -> None:
        """Also name what earlier collections have replaced, because an interrupted one says nothing."""
        kept = (str(path.relative_to(self._before)) for path in self._before.rglob("*") if path.is_file())
        # An interrupted copy leaves a hidden file, which has no name in the project.
        self._found.unsent = sorted(filter(self._saved_name, kept))

    def add_folder(self, name: str, *, is_empty: bool) -> None:
        """Create a new folder if it is empty. Any other has come with its contents."""
        path = self._places.base / name
        if is_empty and not path.is_dir():
            self._writer.repeat(EMPTY_FOLDER, FolderChanges(folders=frozenset([name[:-1]])))
            if path.is_dir():
                self._found.folders.append(name)
            else:
                with suppress(FileExistsError, NotADirectoryError):
                    (self._found.aside_folder / name).mkdir(parents=True)
                self._found.aside.append(name)
        self._note(name, FOLDER.digest, self._places.base, name)

    def change_mode(self, name: str, version: FileVersion) -> None:
        """Give an unedited file the execute bit that the script has given it."""
        if digest_of(self._places.path(name)) != version.digest:
            self._found.wrong_modes.append(name)
            self._ledger.bits[name] = version.is_executable
        elif self._set_bit(name, name, version):
            self._found.modes.append(name)

    def remove(self, name: str) -> None:
        """Remove an unedited file or an empty folder that the script has removed, or say why it stays."""
        is_folder = name.endswith("/")
        # Code returns under another name, but goes under its own.
        saved = self._saved_name(name) if self._ledger.collected.get(name) and not is_folder else name
        # A database's stale log would damage the newer database beside it.
        if digest_of(aside := self._found.aside_folder / name) == self._ledger.shared(name):
            aside.unlink()
        candidates = dict.fromkeys(filter(None, [saved, name if name in self._ledger.sent else ""]))
        present = [each for each in candidates if os.path.lexists(self._places.path(each.rstrip("/")))]
        for each in present:
            digest = self._ledger.shared(name) if each == saved else self._ledger.sent[name].digest
            reason = self._try_removal(each, digest)
            is_explained = (each.rstrip("/"), bool(reason)) in self._explained
            self._explained.update((folder, bool(reason)) for folder in steps_of(each)[:-1])
            if reason and not is_explained:
                self._found.stayed[each] = reason
            elif not is_explained:
                self._found.removed.append(each)
        if not any(os.path.lexists(self._places.path(each.rstrip("/"))) for each in present):
            self._note(name, "", self._places.base, saved)

    def _try_removal(self, saved: str, digest: str) -> str:
        """Remove a path if it has this version, or return why not. As for a call, only a success counts."""
        state = self._found.state
        if state is None or state.phase != "ended":
            return RUNNING
        if has_failed(state):
            return FAILED
        path = self._places.path(saved.rstrip("/"))
        is_folder = saved.endswith("/")
        if not (path.is_dir() if is_folder else digest_of(path) == digest):
            return EDITED
        if is_folder and any(path.iterdir()):
            return NOT_EMPTY
        present = EMPTY_FOLDER if is_folder else self._present(saved)
        self._writer.repeat(present, FolderChanges(removed=frozenset([saved])))
        return GUARDED if os.path.lexists(path) else ""

    def _write(self, name: str, saved: str, version: FileVersion, source: Path) -> None:
        data = Streamed(version.size, partial(_pieces, source))
        # The bit follows in its own step. Without `plain`, the writer would warn that the old one is lost.
        report = FileReport(fresh=frozenset([saved]), changes=FolderChanges(plain=frozenset([saved])))
        self._writer.write(self, self._present(saved), {saved: data}, report)
        self._set_bit(name, saved, version)
        self._note(name, version.digest, self._places.base, saved)

    def _set_bit(self, name: str, saved: str, version: FileVersion) -> bool:
        """Return whether a file has its version's bit now. The writer refuses some, as on ``PATH``."""
        path = self._places.path(saved)
        if is_program(path) != version.is_executable:
            names = frozenset([saved])
            changes = FolderChanges(programs=names) if version.is_executable else FolderChanges(plain=names)
            self._writer.repeat(self._present(saved), changes)
        self._ledger.bits[name] = version.is_executable
        if not (is_right := is_program(path) == version.is_executable):
            self._found.wrong_modes.append(saved)
        return is_right

    def _keep_unsent(self, saved: str) -> None:
        target = self._before / saved
        target.parent.mkdir(parents=True, exist_ok=True)
        with (
            self._places.path(saved).open("rb") as old,
            atomic_file(target, sync="folder", mode=PRIVATE) as new,
        ):
            shutil.copyfileobj(old, new)

    def _is_users(self, saved: str) -> bool:
        path = self._places.path(saved)
        return path.stat().st_size > 0 and not self._writer.backups.has_written(saved, digest_of(path))

    def _is_edited(self, name: str, saved: str) -> bool:
        """Return whether the project has a version that the user has made since ``submit``."""
        path = self._places.path(saved)
        if not (digest := digest_of(path)):
            return False
        if saved == name and (shared := self._ledger.shared(name)):
            return digest != shared
        # The file was not sent. Unlike its other times, the time of its last change cannot be set back.
        return digest != self._ledger.shared(name) and path.lstat().st_ctime >= self._record.created

    def _saved_name(self, name: str) -> str:
        """Return the name under which a file may lie in the project; empty if it must stay outside."""
        places = self._places
        saved = places.saved([name]).get(name, "")
        if not is_plain(saved) or places.link_in(saved):
            return ""
        *folders, path = (places.base / step for step in steps_of(saved))
        is_blocked = any(each.exists() and not each.is_dir() for each in folders)
        return "" if is_blocked or (path.exists() and not path.is_file()) else saved

    def _present(self, saved: str) -> Folder:
        """Describe the version that is about to give way, so that the writer notices a last-moment edit."""
        path = self._places.path(saved)
        with suppress(InvalidFolder, FileNotFoundError):
            size = path.stat().st_size
            return Folder([Entry(saved, size, chunks_of(path))], bytes_max=size)
        return EMPTY_FOLDER

    def _put_aside(self, name: str, source: Path) -> None:
        """Keep a file in a private folder, which holds only the host's files, and none executable."""
        target = self._found.aside_folder / name
        try:
            target.parent.mkdir(parents=True, exist_ok=True)
            source.replace(target)
        except (FileExistsError, NotADirectoryError, IsADirectoryError):
            # An earlier collection has left a file where there is a folder now, or the reverse.
            source.replace(self._found.aside_folder / source.name)

    def _note(self, name: str, digest: str, root: Path, saved: str) -> None:
        self._folders.add((root, os.path.dirname(saved.rstrip("/"))))  # noqa: PTH120
        self._ledger.collected[name] = digest


def _pieces(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        yield from iter(partial(file.read, CHUNK_BYTES), b"")
