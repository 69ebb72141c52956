"""The return trip: apply all of a call's permitted changes to the project, or none.

`returning_rules.py` says what is permitted, `returning_plan.py` sorts a report by that, and
`noria.client.files.delivery.transaction` changes the disk. A call that has depended on an outdated version
is repeated in the line of `noria.client.files.turns`. What does not enter the project goes to the state
folder.
"""

from __future__ import annotations

import os
import stat
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import replace
from functools import cached_property, partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from noria.client.files.declared import is_reserved
from noria.client.files.delivery.backups import Backups, chunks_of
from noria.client.files.delivery.locks import HELD_MAX
from noria.client.files.delivery.transaction import (
    PathTransaction,
    finish_interrupted,
    forget_applied,
    was_applied,
)
from noria.client.files.diagnostics.missing import MissingFileSearch
from noria.client.files.errors import ChangesHeldBack, FileNotSent, FileNotWritten
from noria.client.files.inputs.withheld import IGNORE_FILE
from noria.client.files.output import Streamed
from noria.client.files.outside import script_name
from noria.client.files.places import paths_of, saved_paths, versions_in
from noria.client.files.turns import CallLine, CallTurn
from noria.client.files.unit_files import UnitFiles
from noria.jail.folder import ESCAPED
from noria.jail.protocol.calls import FOLDER_BYTES_MAX
from noria.jail.protocol.project import (
    RETURNED,
    PathChange,
    ProjectReport,
)
from noria.native.files.failed_files import ALL_KEPT_START, keep_in_state
from noria.native.project.returning_plan import HeldChange, ReturnPlan, check_changes
from noria.native.project.returning_rules import GIT_HEAD, UNNAMED, ReturnRules
from noria.native.project.rules import TOOL_STATE
from noria.native.project.source import ProjectSource
from noria.native.reports import returned_name
from noria.native.result import NativeResult, report_in
from noria.primitives.hashes import blake3
from noria.primitives.system.descriptors import close_parked
from noria.primitives.voice import Once, warn
from noria.work.carried.lookup_guest import sent_name
from noria.work.errors import MalformedResult
from noria.work.files.manifest import EMPTY_FOLDER, Entry, Folder
from noria.work.files.source import FolderSource
from noria.work.units.ids import blob_id

if TYPE_CHECKING:
    from noria.client.files.executor_files import ExecutorFiles
    from noria.native.project.observer import CallObserver

CONTENT_VERSION_BYTES: Final = 32
STALE: Final = "none of the call's changes is saved, because it has changed {!r}, which {}"
HELD: Final = "a call has written {!r}, which stays out of the project, because it {}. {}{}"
MORE: Final = "This holds for {:,} of its files. "
OUTDATED: Final = "{!r} changed while the call used it, so none of the call's changes is saved. {}"
CREATE_FIRST: Final = (
    "if calls append to it, create it with its header first; otherwise give each its own file"
)
MISSING: Final = "none of the call's outputs is saved, because it has not made {!r}"
UNOPENED: Final = "a call has opened {!r} to other users, which no miner may do: use chmod in the script"
CHECKPOINT: Final = "lies in the call's checkpoint: name it in writes=, or save results elsewhere"
AT_HOME: Final = "a call has looked for {!r}, but has a home folder of its own: pass it as a Path argument"


class ProjectReturn:
    """Brings back the changes of one executor's calls. It first finishes those of a killed run.

    Attributes
    ----------
    line
        Repeats the calls that have depended on an outdated version.
    is_workflow
        Whether ``outputs=`` only admits code and hidden names, and neither excludes nor demands anything.
    """

    def __init__(self, source: ProjectSource, files: ExecutorFiles) -> None:
        self.source = source
        self.files = files
        self.base = base = files.current.path
        self.is_workflow = False
        self.line = CallLine(base, lambda name: self._real(base / name), source.lock, FOLDER_BYTES_MAX)
        self.told = Once()
        finish_interrupted([Path(root) for root in source.disk.roots.values()])

    @cached_property
    def backups(self) -> Backups:
        """Where replaced and removed files go."""
        backups = Backups(self.base)
        self.source.disk.private.add(str(backups.folder))
        return backups

    def turn_for(self, function: str, files: UnitFiles) -> ProjectTurn:
        """Return the return trip of a new call."""
        # All jobs of a workflow share one function, and a clash of two says nothing about the others.
        return ProjectTurn(self, object() if self.is_workflow else function, files)

    def missed(self, report: ProjectReport, sent: Folder = EMPTY_FOLDER) -> str:
        """Describe the first file that a call with the folder `sent` has missed, unless that is allowed."""
        if FileNotSent.__name__ in self.files.allowed:
            return ""
        return next(self.source.missed(report, partial(self._is_exempt, sent)), "")

    def _is_exempt(self, sent: Folder, path: str) -> bool:
        """Return whether a path is a result of the calls, or a link whose target was sent in its place."""
        name = os.path.relpath(path, self.base)
        output = self.files.output
        places = self.files.places
        is_output = output is not None and Path(path).is_relative_to(output.path)
        if is_output or (places is not None and places.covers(name)):
            return True
        # A workflow's job looks for all of the user's programs, and itself fails if it lacks one it uses.
        folders = map(Path, map(os.path.abspath, os.get_exec_path() if self.is_workflow else ()))
        if any(one.is_relative_to(path) or one == Path(path).parent for one in folders):
            return True
        return os.path.islink(path) and name in paths_of(sent)  # noqa: PTH114

    def close(self) -> None:
        """Drop old backups, and the descriptors that no lock of the script needs any more."""
        close_parked()
        self.backups.prune()

    def _real(self, path: Path) -> Path:
        return Path(self.source.disk.real(os.path.normpath(path)))


class ProjectTurn(CallTurn):
    """One call's return trip. Its future lets it `examine` each attempt, and `apply` or `keep` the last.

    Attributes
    ----------
    report
        That of the last attempt.
    kept
        The folder with the files that have not entered the project, if there are any.
    on_repeat
        Called before an attempt follows one that has clashed.
    observer
        Records the attempts and the changes, if a later run may reuse the result.
    """

    def __init__(self, project: ProjectReturn, kind: Hashable, files: UnitFiles) -> None:
        if files.source is not None and files.source.folder.entries:
            # A queued call still gets a named file that another call has replaced.
            files.source = replace(files.source, kept=project.backups.kept)
        super().__init__(
            project.line, kind, files.inputs.folder if files.inputs else EMPTY_FOLDER, frozenset()
        )
        self.project = project
        self._delivers = files.deliver is not None
        """The calls of an estimate deliver nothing."""
        self._roots = files.roots
        self._places = files.places
        self._declared = files.outputs.declared if files.outputs else None
        self._inputs = files.outputs.sent_names() if files.outputs and project.is_workflow else set()
        files.place = files.outputs = files.turn = None
        self.report = ProjectReport()
        self.kept: Path | None = None
        self.on_repeat: Callable[[], None] = lambda: None
        self.observer: CallObserver | None = None
        self._files: dict[bytes, Streamed] = {}
        self._plan: ReturnPlan | None = None
        self._unsaved: list[HeldChange] = []
        self._error: Exception | None = None
        self._outdated: set[str] = set()
        self._edits: set[str] = set()
        self._key = ""
        self._missed = ""

    @property
    def has_changes(self) -> bool:
        """Whether the last attempt has changed more than the state of tools, such as ``__pycache__``."""
        names = (self._name(os.fsdecode(change.path)) for change in self.report.changes)
        return not all(any(map(TOOL_STATE.fullmatch, name.split("/"))) for name in names)

    def examine(self, result: NativeResult, *, has_failed: bool, is_resumable: bool = False) -> None:
        """Read an attempt's report. `apply` raises what is wrong with it."""
        self.report, self._files, self._plan, self._error = ProjectReport(), {}, None, None
        self._unsaved = []
        try:
            self.report = report = report_in(result.files)
            self._missed = self.project.missed(report, self.sent)
            if self._missed and has_failed:
                warn(self._missed, FileNotSent, may_raise=False)
            has_failed |= bool(self._missed)
            self._files = _streams(result.files)
            check_changes(report.changes, self._files)
            if self.observer is not None:
                self.report = report = self.observer.examine(
                    result, report, self._files, has_failed=has_failed
                )
            if report.changes and is_resumable:
                self._key = blake3(result.unit_id + os.fsencode(self.project.base)).hex()
            if self._delivers and report.changes and not has_failed:
                plan = ReturnPlan(self._rules(), report.changes, self._files)
                if self._key and was_applied(self._key):
                    # A killed run has changed the project, but may not have written the files of ``output=``.
                    self._unsaved = [one for one in plan.held if one.reason == UNNAMED and not one.is_stale]
                else:
                    self._plan = plan
        except Exception as error:
            self.report = ProjectReport() if isinstance(error, MalformedResult) else self.report
            self._error = error.with_traceback(None)

    def check_lookups(self, sought: Sequence[str] = ()) -> None:
        """Raise `FileNotSent` if the examined attempt has missed a file.

        The view does not see the jail's own home folder, so `sought` has the patterns of the user's code.
        """
        # A call refills a cache by itself.
        at_home = [one for one in sought if one.startswith("~/") and not one.startswith("~/.cache")]
        if not self.project.is_workflow and (path := MissingFileSearch(None).here(at_home)):
            self.project.files.allowed.check(FileNotSent, AT_HOME.format(path))
        if self._missed:
            self.project.files.allowed.check(FileNotSent, self._missed)

    def clashes(self, returned: Iterable[str]) -> bool:
        """Return whether the examined attempt must run again. Any that `returned` names is outdated."""
        self._outdated = {*returned, *self._names(map(os.fsdecode, self.report.outdated[:1]))}
        needs = self._plan.needs if self._plan else {}
        arrivals = self._plan.arrivals if self._plan else {}
        self._edits |= self._outdated.union(self._names(path for path in needs if needs[path] != b""))
        replaced = (path for path, real in arrivals.items() if os.path.isfile(real))  # noqa: PTH113
        names = dict.fromkeys([*self._outdated, *self._names(needs), *self._names(replaced)])
        # A claim is a file, and would keep a folder from being removed.
        gone = {step.path for step in self._plan.steps if step.kind == "take"} if self._plan else set()
        claimed = (name for name in names if gone.isdisjoint(map(bytes, self.line.path(name).parents)))
        if is_repeated := self._clashes_on(
            frozenset(names), islice(filter(self._may_claim, claimed), HELD_MAX)
        ):
            self.on_repeat()
        return is_repeated

    def outdated(self, names: Iterable[str]) -> set[str]:
        """Return the paths that are no longer as the examined attempt has needed them."""
        return self._outdated.union(self._names(self._plan.outdated(self._has_version) if self._plan else ()))

    def has_lost(self, path: Path | None) -> bool:
        """Act like `CallTurn.has_lost` for the files that were sent ahead."""
        lost = [name for name in versions_in(self.sent) if self.line.path(name) == path and path.is_file()]
        return self.was_outdated(lost)

    def was_outdated(self, paths: Iterable[str | bytes]) -> bool:
        """Return whether an attempt without a result must be `put_back`, because these files have changed."""
        self.report, self._plan = ProjectReport(), None
        return self.clashes(self._names(os.fsdecode(self.project.base / os.fsdecode(one)) for one in paths))

    def contested(self, written: set[str]) -> set[str]:
        """Leave out what the call has only created or appended to. The next calls find it, and append."""
        return written & self._edits

    def renewable(self, written: set[str]) -> frozenset[str]:
        """Return the files that were sent ahead, and have changed since."""
        return frozenset(versions_in(self.sent).keys() & (written | self.clashed))

    def apply(
        self, private: Iterable[Entry], source: FolderSource | None
    ) -> tuple[dict[str, Path], dict[str, Streamed]]:
        """Change the project. Return where its files lie by the call's names, and those for ``output=``.

        `private` are the files of a checkpoint's folder, which enter only where the user has named them.

        Raises
        ------
        ChangesHeldBack, MalformedResult, OSError
            If nothing has changed.
        """
        if self._error is not None:
            raise self._error
        if not self._delivers:
            return {}, {}
        held = self._add_checkpoint(list(private), source)
        if self.report.outdated:
            raise self._clash(os.fsdecode(self.report.outdated[0]))
        plan = self._plan
        held += plan.held if plan else self._unsaved
        # Snakemake would take an output folder that lacks one of its files for finished.
        is_output = self._rules().named_as if held and self.project.is_workflow else lambda _: False
        if stale := next((each for each in held if each.is_stale or is_output(each.path)), None):
            raise ChangesHeldBack(STALE.format(self._name(stale.path), stale.reason))
        self._check_outputs()
        if plan is not None and plan.steps:
            self._run(plan)
        else:
            with self._recording(()):
                pass
        arrivals = (plan.arrivals if plan else {}).items()
        paths = {self._name(path): Path(os.fsdecode(real)) for path, real in arrivals}
        others = self._keep_held(held)
        if plan is not None and plan.unopened and self.project.told.claim(UNOPENED):
            warn(UNOPENED.format(self._name(plan.unopened[0])), FileNotWritten, may_raise=False)
        saved = saved_paths(others, self.project.files.output, None)
        return {name: path for name, path in paths.items() if path.is_file()} | saved, others

    def keep(self) -> str:
        """Write all files of a failed attempt to the state folder. Return a note for its error, if any."""
        changes = (one for one in self.report.changes if one.source in self._files)
        written = {
            os.fsdecode(one.path): self._files[one.source]
            for one in changes
            if one.kind in ("file", "append")
        }
        return self._keep(written)

    def release(self, release: Callable[[], None]) -> None:
        """Release a result, which no later run can then apply again."""
        if self._key:
            forget_applied(self._key)
        release()

    def _may_claim(self, name: str) -> bool:
        """Limit the claims, which lie beside their files. A miner may call any path outdated."""
        path = Path(os.path.normpath(self.project.base / name))
        return self.project.source.standing(path.parent) == "served" or bool(
            self._rules().named_as(str(path))
        )

    def _rules(self) -> ReturnRules:
        project = self.project
        is_restricted = not project.is_workflow and bool(
            self._declared or self._places or project.files.output
        )
        return ReturnRules(
            project.source,
            self._roots,
            project.base,
            self._places,
            self._declared,
            backups=project.backups,
            is_restricted=is_restricted,
            inputs=[project.base / script_name(ESCAPED.sub("", name)) for name in self._inputs],
        )

    def _add_checkpoint(self, entries: list[Entry], source: FolderSource | None) -> list[HeldChange]:
        if not entries or source is None or (self._key and was_applied(self._key)):
            return []
        rules = self._rules()
        files = {
            os.path.normpath(self.project.base / returned_name(one)): _stream(one, source) for one in entries
        }
        named = {os.fsencode(path): files.pop(path) for path in list(files) if rules.is_restricted}
        changes = [PathChange(path, "file", path, 0o644) for path in named]
        self._plan = ReturnPlan(rules, [*self.report.changes, *changes], self._files | named)
        return [HeldChange(path, CHECKPOINT, content, False) for path, content in files.items()]

    def _check_outputs(self) -> None:
        if self._declared is not None and not self.project.is_workflow:
            made = set(map(self._rules().named_as, self._plan.arrivals if self._plan else ()))
            if missing := [name for name in self._declared.names if name not in made]:
                raise ChangesHeldBack(MISSING.format(missing[0]))

    def _run(self, plan: ReturnPlan) -> None:
        project = self.project

        def commit(change: Callable[[], None]) -> None:
            with project.files.steady, project.source.lock:
                if outdated := plan.outdated(self._has_version):
                    raise self._clash(min(outdated))
                try:
                    with plan.surviving_undo(), self._recording(plan.arrivals):
                        change()
                finally:
                    project.source.note(self._changed())

        transaction = PathTransaction(project.base, project.backups, plan.steps, self._key)
        name = self._name(os.fsdecode(plan.steps[0].path))
        project.files.room.retry(partial(transaction.run, plan.contents, commit), name, project.base)
        project.backups.prune_if_due()

    def _recording(self, arrivals: Iterable[str]) -> AbstractContextManager[None]:
        return nullcontext() if self.observer is None else self.observer.changing(arrivals)

    def _changed(self) -> Iterable[bytes]:
        for change in self.report.changes:
            yield from (change.path, change.source) if change.kind == "move" else (change.path,)

    def _clash(self, path: str) -> ChangesHeldBack:
        remedy = self.refusal or "Submit it again, and leave that file alone until it has ended"
        if self.refusal and self._plan and self._plan.needs.get(path) == b"":
            remedy = f"{self.refusal.partition(':')[0]}: {CREATE_FIRST}"
        return ChangesHeldBack(OUTDATED.format(self._name(path), remedy))

    def _has_version(self, path: str, version: bytes) -> bool:
        fact = self.project.source.fact(path)
        if fact is not None and (fact.version == version or stat.S_ISDIR(fact.mode)):
            return True
        # A file that was sent ahead has the version of its content.
        with suppress(OSError):
            is_sent = len(version) == CONTENT_VERSION_BYTES and Path(path).is_file()
            return is_sent and blob_id(b"".join(chunks_of(Path(path))))[:CONTENT_VERSION_BYTES] == version
        return False

    def _keep_held(self, held: list[HeldChange]) -> dict[str, Streamed]:
        """Keep what stays out, and say so. Return the files for ``output=`` instead."""
        project = self.project
        others = {}
        if self._declared is not None or project.files.output is not None:
            unnamed = (one for one in held if one.reason == UNNAMED and self._declared is None)
            others = {self._name(one.path): one.content for one in unnamed if one.content}
            held = [one for one in held if one.reason != UNNAMED or not (self._declared or one.content)]
        note = self._keep({one.path: one.content for one in held if one.content})
        counts = Counter(one.reason for one in held)
        for one in held:
            if project.told.claim(one.reason):
                more = MORE.format(counts[one.reason]) if counts[one.reason] > 1 else ""
                message = HELD.format(self._name(one.path), one.reason, more, note)
                warn(message.rstrip(), FileNotWritten, may_raise=False)
        return others

    def _keep(self, files: Mapping[str, Streamed]) -> str:
        names = {sent_name(self._name(path)): content for path, content in files.items()}
        # A shell's prompt runs what a ``.git/config`` says.
        wanted = {name: content for name, content in names.items() if not _is_state(name)}
        if not wanted or not self._delivers:
            return ""
        self.kept, note = keep_in_state(wanted)
        return ALL_KEPT_START + note

    def _name(self, path: str) -> str:
        return os.path.relpath(path, self.project.base)

    def _names(self, paths: Iterable[str]) -> Iterable[str]:
        return (self._name(path) for path in paths if "\0" not in path)


def _streams(source: FolderSource | None) -> dict[bytes, Streamed]:
    if source is None:
        return {}
    entries = (one for one in source.folder.entries if one.path.startswith(RETURNED))
    return {one.path.removeprefix(RETURNED).encode(): _stream(one, source) for one in entries}


def _stream(entry: Entry, source: FolderSource) -> Streamed:
    return Streamed(entry.size, partial(map, source.read, entry.chunks))


def _is_state(name: str) -> bool:
    parts = name.split("/")[name.startswith(".noria-up-") :]
    is_tools = (TOOL_STATE.fullmatch(part) or is_reserved(part) for part in parts if part != IGNORE_FILE)
    return not parts or parts[-1].lower() == GIT_HEAD or any(is_tools)
