"""Answer the requests of an executor's jails, and say what calls have missed and miners have read."""

from __future__ import annotations

import errno
import os
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, TypeAlias

from noria.client.files.inputs.ignored import IgnoredPaths
from noria.client.files.inputs.returned_links import returned_link_to
from noria.client.files.inputs.selection import is_machine_state, secret_in
from noria.client.files.inputs.trees import is_hidden
from noria.client.files.inputs.withheld import IGNORE_FILE, WithheldPaths, is_wide
from noria.client.files.outside import TAKEN, TAKEN_IN_JAIL
from noria.client.files.spellings import real_path
from noria.functions.capture.origins import CannotTravel
from noria.jail.protocol.calls import is_plain_path
from noria.jail.protocol.project import (
    ANSWER_BYTES_MAX,
    CHUNK_BYTES,
    PAGE_FACTS,
    PATH_BYTES_MAX,
    REQUEST_BYTES_MAX,
    AskChanges,
    ChunkName,
    FoundChunks,
    FoundFacts,
    InvalidProjectMessage,
    ListFolder,
    LookUp,
    PathFact,
    ProjectReport,
    ReadFiles,
    decode_project_request,
    encode_project_message,
)
from noria.native.project.changes import END_OF_NAMES, ChangeLog
from noria.native.project.disk import EAGAIN, ESTALE, WAY, ProjectDisk, is_normal
from noria.native.project.rules import TOOL_STATE, Standing
from noria.primitives.formatting import count_of
from noria.primitives.system.descriptors import borrowed_file
from noria.primitives.voice import LOGGER, tell

AnyName: TypeAlias = str | bytes | os.PathLike[str]

FACT_BYTES: Final = 100
"""What the encoding of a fact takes beside its path and its target, at most."""
FACTS_BYTES_MAX: Final = ANSWER_BYTES_MAX - 4 * PATH_BYTES_MAX
COUNTED_MAX: Final = 1 << 18
NOTICES_MAX: Final = 20
HARMLESS_MAX: Final = 100_000
IGNORED_SECONDS: Final = 10.0
"""How long git's answers are used. To ask it anew takes as long as reading a hundred small files."""
WITHHELD: Final = "a call was refused {!r}, because {} {}"
LIFT: Final = "{}: if the other machines may read it, add the line {!r} to {!r}"
OUTSIDE: Final = "a call has looked for {!r}, which lies outside the project: name it in files= (--files)"
LEAVES: Final = "a call has used the link {!r}, which leaves the project: name it in files= (--files)"


@dataclass(slots=True)
class _Reading:
    """What one miner has read. `files` has the hashes of the paths."""

    files: set[int] = field(default_factory=set)
    size: int = 0


class ProjectSource:
    """Serves the project at a real `root` to one executor's jails. Any thread may call the methods.

    Attributes
    ----------
    roots
        The folders that every call sees, with the project first.
    lock
        Hold it to change several files at once, and until `note` has got them.
    """

    def __init__(self, root: Path) -> None:
        self.roots: tuple[str, ...] = (str(root),)
        self.disk = ProjectDisk(root)
        self.lock = threading.RLock()
        self._changes = ChangeLog(self.disk)
        self._readings: dict[str, _Reading] = {}
        self._harmless: set[tuple[int, bytes | None]] = set()
        self._asking_git = threading.Lock()
        self._ignored: IgnoredPaths | None = None
        self._ignored_until = 0.0

    def add_root(self, path: Path) -> None:
        """Let every later call see an outside folder, or raise `ValueError`."""
        if self.locate(path, self.roots) is not None:
            return
        if (root := self.admit(path, may_hold_project=True)) is None:
            raise ValueError(
                f"calls cannot see {str(path)!r}: name a visible folder that is no environment, is not in "
                f"{IGNORE_FILE}, and does not hold your home folder"
            )
        self.roots = (*self.roots, root)

    def admit(self, path: Path, *, may_hold_project: bool = False) -> str | None:
        """Serve an outside folder that the user has named, and return its name; None for any other path."""
        name = os.path.abspath(path)  # noqa: PTH100 - it keeps links
        real = real_path(name)
        project = Path(self.roots[0])
        if self.disk.roots.get(name) == str(real):
            return name
        is_own = real.is_relative_to(project) or (project.is_relative_to(real) and not may_hold_project)
        if is_own or not os.path.isdir(real) or not is_plain_path(name):  # noqa: PTH112 - it never raises
            return None
        if TAKEN.match(name) or TAKEN_IN_JAIL.match(name) or is_wide(real):
            return None
        if is_hidden(real, project) or is_machine_state(str(real)) or returned_link_to(Path(name), project):
            return None
        if any(map(WithheldPaths(project).list_of, {name, str(real)})):
            return None
        with self.lock:
            self.disk.roots = {**self.disk.roots, name: str(real)}
            for step in (name, *map(str, Path(name).parents)):
                self._changes.note(step)
        return name

    def locate(self, path: Path, roots: Iterable[str]) -> Path | None:
        """Return a path's name without links; None if it lies in none of these roots."""
        real = real_path(path)
        for root in roots:
            if real.is_relative_to(self.disk.roots[root]):
                return root / real.relative_to(self.disk.roots[root])
        return None

    def standing(self, path: Path) -> Standing:
        """Judge a normal path by the rules. It need not exist."""
        return self.disk.standing(str(path))

    def fact(self, path: AnyName) -> PathFact | None:
        """Return what a name is now."""
        return self.disk.fact(os.fsdecode(path))

    def note(self, paths: Iterable[AnyName]) -> None:
        """Log the changes to these paths at once."""
        with self.lock:
            for path in filter(is_normal, map(os.fsdecode, paths)):
                self._changes.note(path)

    def refresh(self) -> int:
        """Log all changes to what was served, and return the position for the orders that leave now."""
        with self.lock:
            self._changes.refresh()
            return self._changes.position

    def answer(self, request: bytes, miner: str) -> bytes:
        """Answer a request of the miner with this name, or raise `InvalidProjectMessage`. It may block."""
        if len(request) > REQUEST_BYTES_MAX:
            raise InvalidProjectMessage(f"a request about the project has over {REQUEST_BYTES_MAX:,} bytes")
        asked = decode_project_request(request)
        if isinstance(asked, ReadFiles):
            return encode_project_message(self._read(asked.chunks, miner))
        with self.lock:
            self._changes.make_room()
            if isinstance(asked, LookUp):
                return encode_project_message(self._look_up(asked))
            found = self._list(asked) if isinstance(asked, ListFolder) else self._changed(asked)
            return encode_project_message(found)

    def _look_up(self, asked: LookUp) -> FoundFacts:
        facts = []
        for encoded in asked.paths:
            path = os.fsdecode(encoded)
            facts.append((encoded, fact := self.disk.fact(path)))
            if is_normal(path):
                self._changes.record(path, fact)
        return FoundFacts(facts, self._changes.position)

    def _list(self, asked: ListFolder) -> FoundFacts:
        folder = os.fsdecode(asked.path)
        version = self._changes.listing_version(folder) if self.disk.standing(folder) == "served" else None
        try:
            entries = ((f"{folder}/{name}", fact) for name, fact in self.disk.entries(folder, asked.after))
            facts, has_more = _page(entries)
        except OSError as error:
            codes = {PermissionError: errno.EACCES, FileNotFoundError: errno.ENOENT}
            return FoundFacts([], self._changes.position, error=codes.get(type(error), errno.EIO))
        for path, fact in facts:
            self._changes.record(os.fsdecode(path), fact)
        self._changes.record(folder, self.disk.fact(folder))
        last = facts[-1][0].rpartition(b"/")[2] if has_more else END_OF_NAMES
        self._changes.record_listing(folder, version, last)
        return FoundFacts(facts, self._changes.position, has_more)

    def _changed(self, asked: AskChanges) -> FoundFacts:
        changes = self._changes.since(asked.since, PAGE_FACTS)
        if changes is None:
            return FoundFacts([], self._changes.position, error=ESTALE)
        facts = _page(changes)[0]
        end = asked.since + len(facts)
        return FoundFacts(facts, end, end < self._changes.position)

    def _read(self, chunks: Sequence[ChunkName], miner: str) -> FoundChunks:
        paths = [os.fsdecode(chunk.path) for chunk in chunks]
        unopened = self._ignored_among(set(paths) - {paths[0]})
        found: list[bytes | int] = []
        size = 0
        with self.disk.reading() as read:
            for path, chunk in zip(paths, chunks, strict=True):
                if size + CHUNK_BYTES + FACT_BYTES * len(chunks) > ANSWER_BYTES_MAX:
                    break
                found.append(data := EAGAIN if path in unopened else read(path, chunk.version, chunk.index))
                if isinstance(data, bytes):
                    size += len(data)
                    self._count(miner, path, len(data))
        return FoundChunks(found)

    def _ignored_among(self, paths: set[str]) -> set[str]:
        """Return the paths that must not be read ahead: all but those that git is known not to ignore."""
        project = self.roots[0]
        with self.lock:
            # Git must not be asked about a miner's inventions.
            known = [path for path in paths if self._changes.has_served(path)]
        inside = [path for path in known if self.disk.root_of(path) == project]
        # As with `files=`, an outside folder that the user has named travels with its ignored files.
        free = set(known).difference(inside)
        if inside:
            with self._asking_git, suppress(CannotTravel):
                if self._ignored is None or self._ignored_until < time.monotonic():
                    self._ignored = IgnoredPaths(Path(project))
                    self._ignored_until = time.monotonic() + IGNORED_SECONDS
                free |= set(inside) - self._ignored.among(inside)
        return paths - free

    def _count(self, miner: str, path: str, size: int) -> None:
        with self.lock:
            reading = self._readings.setdefault(miner, _Reading())
            reading.size += size
            if hash(path) not in reading.files:
                LOGGER.info("%s reads %r", miner, path)
                if len(reading.files) < COUNTED_MAX:
                    reading.files.add(hash(path))

    def missed(
        self, report: ProjectReport, is_exempt: Callable[[str], bool] = lambda _: False
    ) -> Iterator[str]:
        """Describe what a call has missed, although it exists here."""
        for path in filter(is_normal, map(os.fsdecode, report.refused[:NOTICES_MAX])):
            if (root := self.disk.root_of(path)) and os.path.lexists(self.disk.real(path)):
                steps = [*map(str, reversed(Path(path).parents)), path]
                top = next((one for one in steps if self.disk.standing(one) == "withheld"), path)
                yield WITHHELD.format(path, "it" if top == path else repr(top), self._reason(top, root))
        for path in map(os.fsdecode, report.listed):
            if self.disk.root_of(path) is None and self.disk.fact(path) is WAY:
                yield OUTSIDE.format(f"{path.rstrip('/')}/*")
        # An outside path that the call has found was sent with it.
        found = {path for path, version in report.looked if version is not None}
        for encoded, version in report.looked:
            if (topic := (hash(encoded), version)) in self._harmless or not is_normal(
                path := os.fsdecode(encoded)
            ):
                continue
            if problem := self._problem_of(path, found):
                yield from () if is_exempt(path) else (problem,)
            elif self.disk.root_of(path) is not None and len(self._harmless) < HARMLESS_MAX:
                self._harmless.add(topic)

    def _reason(self, path: str, root: str) -> str:
        """Say why a name is refused although its folder is served, and what the user can do."""
        real, folder, name = self.disk.real(path), self.disk.roots[root], path.rpartition("/")[2]
        try:
            if found := WithheldPaths(Path(folder)).list_of(real):
                # A list ranks above those of its outer folders.
                reason, folder = f"is listed in {found}", max(folder, found.rpartition("/")[0], key=len)
            elif name.lower() == IGNORE_FILE:
                return "names your private files: copy it if the calls need it"
            elif self.disk.standing(path) == "withheld":
                reason = "is hidden" if name.startswith(".") else "has a name that is usual for secrets"
            elif not Path(real).is_file():
                return "is no ordinary file, or cannot be listed: save the data in a file that you can read"
            else:
                with borrowed_file(real) as file:
                    reason = f"seems to hold {secret_in(name, file.read(CHUNK_BYTES)) or 'a secret'}"
        except CannotTravel as error:
            return f"may be withheld: {error}"
        except OSError as error:
            return f"cannot be read ({error.strerror}): repair it"
        return LIFT.format(reason, f"!{real[len(folder) :]}", f"{folder}/{IGNORE_FILE}")

    def _problem_of(self, path: str, found: set[bytes]) -> str:
        if self.disk.root_of(path) is None:
            is_state = TOOL_STATE.fullmatch(path.rpartition("/")[2]) or is_machine_state(path)
            if (
                os.fsencode(path) not in found
                and os.path.lexists(path)
                and not is_state
                and self.disk.fact(path) is None
            ):
                return OUTSIDE.format(path)
        elif os.path.islink(real := self.disk.real(path)) and path not in self.disk.roots:  # noqa: PTH114
            target = os.path.normpath(Path(path).parent / Path(real).readlink())
            is_missed = self.disk.root_of(target) is None and os.fsencode(target) not in found
            if is_missed and os.path.exists(real):  # noqa: PTH110 - it never raises
                return LEAVES.format(path)
        return ""

    def tell_of_readings(self) -> None:
        """Print a line such as ``ws1 has read 14 files, 2 GB``, if anything was read."""
        with self.lock:
            line = "; ".join(
                f"{miner} has read {count_of(len(reading.files), 'file')}, {_amount(reading.size)}"
                for miner, reading in sorted(self._readings.items())
            )
        if line:
            tell(line)


def _page(facts: Iterable[tuple[str, PathFact | None]]) -> tuple[list[tuple[bytes, PathFact | None]], bool]:
    """Return the first facts that fit in an answer, and whether there are more."""
    page: list[tuple[bytes, PathFact | None]] = []
    size = 0
    for path, fact in facts:
        if size > FACTS_BYTES_MAX or len(page) == PAGE_FACTS:
            return page, True
        page.append((os.fsencode(path), fact))
        size += FACT_BYTES + len(page[-1][0]) + (len(fact.target) if fact else 0)
    return page, False


def _amount(size: int) -> str:
    for unit, scale in (("GB", 10**9), ("MB", 10**6), ("kB", 10**3)):
        if size >= scale:
            return f"{size / scale:,.1f}".removesuffix(".0") + f" {unit}"
    return count_of(size, "byte")
