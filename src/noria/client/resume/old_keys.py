"""Find the calls that earlier releases have stored under other keys, in resume folders and results files.

A stored call is found by hashes of its arguments, its files and the script's code. Some releases hashed other
things than this one. Their data cannot be migrated when it is opened, because only the running script can
compute such a hash. So this module computes a call's hashes again as those releases did, and looks them up.

- **Paths, up to 0.4.0.** A path that could not keep its name became ``/.noria/N/NAME``, where N counted the
  call's paths. Different files thus shared a name, and a cached loader answered with the first. A call with
  such a file runs again, and its *numbered key* only tells the user why. A call whose paths were all missing
  keeps that key and its result.
- **The bootstrap, 0.4.0.** A native function's fingerprint covered the *bootstrap*, which is the code that
  starts a call in its jail, so any update would have run all calls again. A function that is stored that way
  keeps the stored digest in its fingerprints. The same release hashed wrappers such as Numba's by their
  pickles, which `ResumeTier.old_identity` repeats.
- **Process ids, 0.4.0.** All workers had one id, so random numbers that were seeded with it may repeat.
  Calls that may read the id run again. Their old fingerprints show that the user has changed nothing.
- **Edits, 0.6.0.** That release did not record what a call had changed through ``writes=``. Its results list
  the written files, and the backups hold their previous versions. If a call has a result under the key that
  those versions give it, it has made the edit.
- **Native calls, up to 0.7.0.** Three later features have changed fingerprints; see `NativeRules`. A folder
  keeps the rules under which it got its first calls.
- **Results files of ``--map``, up to 0.5.0.** Their records hold other unit ids; see `former_unit_ids`.

A folder does not say which release has written it. Each change of the keys therefore has a *fact*, which a
folder gets when a release with that change first opens it. The fact says whether it had calls by then.

Prefer to leave a new feature out of the keys, as `identity.sources.LATER_METADATA` does. The bootstrap is in
no new fingerprint, so if a change to it alters what some calls see, change the fingerprints of just those.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache
from pathlib import Path
from typing import Any, Final, NamedTuple

from noria.client.files.delivery.backups import chunks_of
from noria.client.files.delivery.writer import PlaceWriter
from noria.client.files.inputs.arguments import renamed
from noria.client.files.inputs.names import is_plain
from noria.client.files.places import name_of
from noria.client.files.renaming import RENAMED, Renaming
from noria.client.resume.folder import ResumeFolder
from noria.client.resume.identity.fingerprint import (
    NORIA,
    PYTHON_VERSION,
    WORKER_IDS,
    Fingerprint,
    FunctionIdentity,
)
from noria.client.resume.outputs import path_digest
from noria.client.resume.tables import KeyedCall, ResumeTables, call_key
from noria.client.resume.tier import ResumeTier
from noria.functions.captured import Arguments
from noria.primitives.hashes import blake3
from noria.primitives.types import FUEL_MAX
from noria.work.files.manifest import Entry, Folder, InvalidFolder
from noria.work.files.source import FolderSource

NUMBERED_PATHS: Final = "paths that an older release could mix up"
NUMBERED_NOTICE: Final = (
    "calls with absolute or outside paths run again, and so do those that use their results: the release "
    "that saved them gave different files one name, so their results may be wrong"
)
EQUAL_IDS: Final = "process ids that an older release repeated"
EQUAL_IDS_NOTICE: Final = (
    "calls whose code may read its process id run again: the release that saved them gave all workers one "
    'id, so their random numbers may repeat. If no seed comes from that id, pass changed="keep"'
)
_FORMER_FUEL: Final = 10**12
"""The default fuel limit in the results files of release 0.2.0."""


class NativeRules(NamedTuple):
    """Which of the later features count for a folder's native calls. All do in a new folder."""

    copies_large_variables: bool
    """Up to release 0.5.0, a module with a large variable was imported again instead."""
    hashes_autocasting: bool
    """Up to release 0.6.0, calls did not get PyTorch's modes."""
    hashes_commands: bool
    """Up to release 0.7.0, commands got no packages."""


class OldKeys:
    """One executor's search for the calls of earlier releases. Create it before the folder gets a call.

    Any thread may call the methods, which raise `ResumeError`.
    """

    def __init__(self, folder: ResumeFolder, tables: ResumeTables) -> None:
        self._folder = folder
        self._tables = tables
        self._has_numbered_paths = self._predates("paths", b"numbered", b"aliases")
        self.has_unrecorded_edits = self._predates("edits", b"unknown", b"recorded")
        self._lock = threading.Lock()
        self._numbered_counts: Counter[bytes] = Counter()
        self._written: dict[bytes, set[tuple[str, bytes]]] = {}
        """By function: the names and digests of the files that its stored results have written."""

    def native_rules(self) -> NativeRules:
        """Return the rules of the folder's native calls. Ask before it gets the first one."""
        return NativeRules(
            not self._predates("large variables", b"imported", b"copied"),
            not self._predates("autocasting", b"ignored", b"hashed"),
            not self._predates("packages of commands", b"ignored", b"hashed"),
        )

    def _predates(self, fact: str, old: bytes, new: bytes) -> bool:
        """Return whether the folder had calls before it got a fact, whose value is then `old`."""
        has_calls = bool(self._tables.query("select 1 from calls limit 1"))
        return self._folder.fact(fact, old if has_calls else new) == old

    # ------------------------------------------------------------ paths

    def add_numbered_key(
        self, call: KeyedCall, identity: FunctionIdentity, arguments: Arguments, files: FolderSource | None
    ) -> None:
        """Count a call that may have a numbered key, and give it that key."""
        renaming = call.renaming
        if not (renaming.names and self._has_numbered_paths):
            return
        former = numbered_digest(identity, arguments, files, renaming) + _numbered_folder(files, renaming)
        digest = blake3(call.function + former)
        with self._lock:
            self._numbered_counts[digest] += 1
            key = call_key(digest, self._numbered_counts[digest])
        # The old names mixed up only paths that existed. A call without such a path has a correct result.
        if renaming.names.keys().isdisjoint(renaming.existing) and self._tables.rows(key):
            call.key = key
        else:
            call.numbered_key = key

    # ------------------------------------------------------------ the bootstrap and process ids

    def identity(self, tier: ResumeTier, fn: object) -> FunctionIdentity:
        """Return the identity under which release 0.4.0 has stored a function, or else its present one."""
        has_version = self._tables.has_version
        present = tier.identity(fn)
        released = tier.old_identity(fn, present) or present
        for digest in self._bootstraps:
            identity = _BootstrapIdentity(released, digest)
            if has_version(identity.call((), {})[1]):
                return identity
        # Calls that may read their worker's id run again. Only their old form shows that they are unchanged.
        if released is not present and not has_version(present.call((), {})[1]):
            for former in self.with_equal_ids(released.call((), {})[1]):
                if has_version(former):
                    return _BootstrapIdentity(released, former.parts[NORIA])
        return present

    def with_equal_ids(self, fingerprint: Fingerprint) -> list[Fingerprint]:
        """Return the fingerprints that release 0.4.0 gave the same code, if it may read its worker's id."""
        if WORKER_IDS not in fingerprint.parts:
            return []
        parts = {name: digest for name, digest in fingerprint.parts.items() if name != WORKER_IDS}
        return [Fingerprint(parts | {NORIA: digest}) for digest in self._bootstraps]

    @cached_property
    def _bootstraps(self) -> list[bytes]:
        """The digests of the bootstraps that release 0.4.0 has stored, the latest first."""
        query = "select fingerprint from versions group by fingerprint order by max(rowid) desc"
        stored = (self._tables.fingerprint(digest).parts for (digest,) in self._tables.query(query))
        return list(dict.fromkeys(each[NORIA] for each in stored if PYTHON_VERSION in each and NORIA in each))

    # ------------------------------------------------------------ edits

    def before_edits(self, function: bytes, folder: Folder, writer: PlaceWriter) -> Folder:
        """Return a call's folder without what the stored results of its function have written there."""
        entries = []
        for entry in folder.entries:
            name = name_of(entry)
            if not (writer.places.covers(name) and self._wrote(function, name, writer.places.path(name))):
                entries.append(entry)
            elif backup := writer.backups.adopt(name):
                entries.append(Entry(entry.path, backup.stat().st_size, chunks_of(backup)))
        return Folder(entries, bytes_max=sum(entry.size for entry in entries))

    def _wrote(self, function: bytes, name: str, path: Path) -> bool:
        """Return whether a stored result of a function has written a file's present content."""
        if function not in self._written:
            rows = self._tables.query("select distinct result from calls where function = ?", function)
            results = filter(None, (self._tables.finished(number) for (number,) in rows))
            self._written[function] = {pair for result in results for pair in result.files.items()}
        return (name, path_digest(path)) in self._written[function]


class _BootstrapIdentity:
    """A `FunctionIdentity` whose fingerprints also have the digest of the bootstrap that wrote a folder."""

    def __init__(self, identity: FunctionIdentity, digest: bytes) -> None:
        self.name = identity.name
        self._identity = identity
        self._joined = lru_cache(Fingerprint({NORIA: digest}).__or__)

    def call(self, args: Sequence[Any], kwargs: Mapping[str, Any], /) -> tuple[bytes, Fingerprint]:
        """Return the digest of a call's arguments, and its fingerprint."""
        digest, fingerprint = self._identity.call(args, kwargs)
        return digest, self._joined(fingerprint)

    def refresh(self) -> None:
        """Let the next calls read the code among their arguments again."""
        self._identity.refresh()


def numbered_digest(
    identity: FunctionIdentity, arguments: Arguments, files: FolderSource | None, renaming: Renaming
) -> bytes:
    """Return the digest that a call's arguments had with the numbered names of their paths."""
    former: Arguments = renamed(arguments, _former_names(files, renaming), {})
    return identity.call(*former)[0]


def _numbered_folder(files: FolderSource | None, renaming: Renaming) -> bytes:
    """Return the id of a call's former folder, or nothing if it had no files."""
    if files is None:
        return b""
    entries = {entry.path: entry for entry in files.folder.entries if not _is_renamed(entry)}
    names = _former_names(files, renaming)
    places = {
        str(name).lstrip("/"): str(names[name]).lstrip("/")
        for name in filter(None, map(renaming.names.get, renaming.existing))
    }
    for entry in filter(_is_renamed, files.folder.entries):
        path = Path(entry.path)
        for place in places.keys() & map(str, (path, *path.parents)):
            former = places[place] + entry.path.removeprefix(place)
            entries[former] = Entry(former, entry.size, entry.chunks)
    size = sum(entry.size for entry in entries.values())
    # Paths that overlap had a copy each, so the former folder may exceed the limits.
    with suppress(InvalidFolder):
        return Folder(entries.values(), bytes_max=size).id if entries else b""
    return b""


def _former_names(files: FolderSource | None, renaming: Renaming) -> dict[Path, Path]:
    """Return the former name for each new one."""
    taken = {entry.path.partition("/")[0] for entry in files.folder.entries} if files else ()
    names = {name: path for path, name in renaming.names.items()}
    for number, path in enumerate(renaming.existing):
        if path in renaming.names and (not is_plain(path) or path.parts[0] in taken):
            name = renaming.names[path]
            names[name] = Path("/", RENAMED, str(number), name.name)
    return names


def _is_renamed(entry: Entry) -> bool:
    return entry.path.startswith(f"{RENAMED}/")


def former_unit_ids(
    unit_id: Callable[[bytes, int], bytes], call: bytes, with_source: bytes, fuel: int, *, is_seeded: bool
) -> tuple[str, list[str]]:
    """Return a line's id in a results file of releases 0.3.0 to 0.5.0, and its possible ids in one of 0.2.0.

    Parameters
    ----------
    unit_id
        Returns the id of the unit with an input and a fuel limit.
    call
        The line's call without the key of a random stream, as release 0.2.0 sent it.
    with_source
        The call with that key, and with its helpers as source instead of bytecode.
    is_seeded
        Whether the call draws from a stream that the user has seeded. No result of 0.2.0 can serve it then.
    """
    limits = (fuel, _FORMER_FUEL) if fuel == FUEL_MAX else (fuel,)
    return unit_id(with_source, fuel).hex(), [] if is_seeded else [unit_id(call, one).hex() for one in limits]
