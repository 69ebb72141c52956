"""Sort the changes in a miner's report into those that enter the project and those that stay out."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from noria.client.files.delivery.transaction import PathStep, narrowed_mode, read_below
from noria.client.files.diagnostics.missing import PARTS_MAX
from noria.client.files.output import Streamed
from noria.client.files.spellings import are_one, contrast, folded
from noria.jail.protocol.project import PathChange
from noria.native.project.disk import TIME_NS_MAX, is_normal, version_of
from noria.native.project.returning_rules import (
    APART,
    BEHIND,
    CODE,
    DISCARDED,
    EXPOSES,
    PROTECTED,
    TWINNED,
    UNNAMED,
    ReturnRules,
)
from noria.work.errors import MalformedResult

CHANGES_MAX: Final = 200_000
PRESENT: Final = None
"""A path's need if any version will do, but not its absence."""
PROGRAM_START: Final = re.compile(rb"#!|\x7fELF")


class HeldChange(NamedTuple):
    """A change that stays out. It `is_stale` if it would have changed something that exists."""

    path: str
    reason: str
    content: Streamed | None
    is_stale: bool


class ReturnPlan:
    """What becomes of one call's `changes`, whose new bytes are `files`. Raises `MalformedResult`.

    Attributes
    ----------
    steps, contents
        The permitted changes, and their new bytes by their real paths.
    needs
        The version that each path must have, by its name before the call.
    arrivals
        The real path of each permitted change, by its name after the call.
    unopened
        The paths on which the call has given other users rights, which they do not get.
    """

    def __init__(
        self, rules: ReturnRules, changes: Sequence[PathChange], files: Mapping[bytes, Streamed]
    ) -> None:
        check_changes(changes, files)
        self._rules = rules
        changes = _replacing_outputs(rules, changes) if rules.declared else changes
        self.steps: list[PathStep] = []
        self.contents: dict[bytes, Streamed] = {}
        self.needs: dict[str, bytes | None] = {}
        self.arrivals: dict[str, bytes] = {}
        self.held: list[HeldChange] = []
        self.unopened: list[str] = []
        self._moves = {
            os.fsdecode(one.path): os.fsdecode(one.source) for one in changes if one.kind == "move"
        }
        self._moved = set(self._moves.values())
        self._taken = self._moved | {os.fsdecode(one.path) for one in changes if one.kind == "remove"}
        self._changed = {os.fsdecode(one.path) for one in changes if one.kind in ("file", "append")}
        self._spellings: dict[str, str] = {}
        self._kinds: dict[str, int] = {}
        """What was judged as a folder or a file. Another run's call may put the other in its place."""
        for change in changes:
            path = os.fsdecode(change.path)
            content = files[change.source] if change.kind in ("file", "append") else None
            if change.kind == "remove":
                self._remove(path, change)
            elif change.kind == "move":
                self._move(path, change)
            else:
                self._place(path, self._as_data(path, change, content), content)
        if any(one.is_stale for one in self.held):
            # The call fails in any case, and a repeat would tell the miner of the names that it has guessed.
            self.needs, self._kinds = {}, {}

    def outdated(self, has_version: Callable[[str, bytes], bool]) -> set[str]:
        """Return the paths that are no longer as the call has needed them."""
        statuses = ((path, self._rules.status(path)) for path in self._kinds)
        found = {path for path, now in statuses if now and stat.S_IFMT(now.st_mode) != self._kinds[path]}
        for path, version in self.needs.items():
            exists = self._rules.status(path) is not None
            if exists == (version == b"") or (version and not has_version(path, version)):
                found.add(path)
        return found

    @contextmanager
    def surviving_undo(self) -> Iterator[None]:
        """Accept the versions that an undone change leaves, so that a call can wait for room on the disk."""
        before = {path: self._rules.status(path) for path, version in self.needs.items() if version}
        try:
            yield
        except OSError:
            for path, old in before.items():
                now = self._rules.status(path)
                if old and now and (old.st_size, old.st_mtime_ns) == (now.st_size, now.st_mtime_ns):
                    self.needs[path] = version_of(now)
            raise

    def _remove(self, path: str, change: PathChange) -> None:
        status = self._rules.status(path)
        is_folder = status is not None and stat.S_ISDIR(status.st_mode)
        if path not in self._moved and (problem := self._problem_of_old(path)):
            # A folder goes only if it is empty, so its files tell whether something stays.
            self._hold(path, problem, None, is_stale=status is not None and not is_folder)
            return
        if change.needs is not None and not is_folder:
            self.needs[path] = change.needs
        if path not in self._moved and status is not None:
            is_used = bool(change.needs) or change.is_in_place
            self.steps.append(PathStep("take", *self._located(path), is_used=is_used))

    def _move(self, path: str, change: PathChange) -> None:
        rules = self._rules
        old = os.fsdecode(change.source)
        status = rules.status(old)
        leaving = self._problem_of_old(old)
        is_folder = status is not None and stat.S_ISDIR(status.st_mode)
        arriving = self._problem_of_new(path, change, is_folder=is_folder)
        problem = next((each for each in (leaving, arriving) if each not in ("", UNNAMED)), "")
        problem = problem or rules.move_problem(old, path)
        if problem or leaving == arriving == UNNAMED:
            self._hold(old, EXPOSES if problem == DISCARDED else problem or UNNAMED, None, is_stale=True)
            return
        self.needs.setdefault(old, PRESENT)
        if status is None:
            return
        self._kinds[old] = stat.S_IFMT(status.st_mode)
        if not (leaving or arriving) and status.st_dev == self._device(path):
            self.steps.append(PathStep("take", *self._located(old)))
            self._arrive(path, change, "put", self._located(old)[1], mode=change.mode)
        elif not stat.S_ISREG(status.st_mode):
            self._hold(old, APART, None, is_stale=True)
        elif arriving:
            self._hold(path, arriving, self._content_of(old, status), is_stale=False)
        else:
            if not leaving:
                self.steps.append(PathStep("take", *self._located(old)))
            self.contents[self._located(path)[1]] = self._content_of(old, status)
            self._arrive(path, change, "file", mode=change.mode or status.st_mode)

    def _as_data(self, path: str, change: PathChange, content: Streamed | None) -> PathChange:
        """Drop the execute bits that alone would keep a file out. `shutil.copy` and `os.open` set them."""
        if content is None or not change.mode & 0o111 or self._rules.problem(path, is_program=True) != CODE:
            return change
        is_program = PROGRAM_START.match(next(iter(content.pieces()), b""))
        return change if is_program else msgspec.structs.replace(change, mode=change.mode & ~0o111)

    def _place(self, path: str, change: PathChange, content: Streamed | None) -> None:
        rules = self._rules
        is_edit = change.kind in ("append", "touch")
        former = self._origin(path) if is_edit else self._former(path)
        status = rules.status(former)
        was_folder = status is not None and stat.S_ISDIR(status.st_mode)
        is_folder = change.kind == "folder" or (change.kind == "touch" and was_folder)
        problem = self._problem_of_new(path, change, is_folder=is_folder)
        if problem == CODE and change.kind == "touch" and not change.mode:
            # A time alone changes no code, and decides what make does next.
            problem = ""
        if not problem and change.kind == "link":
            target = os.fsdecode(change.source)
            goal = os.path.normpath(Path(path).parent / target)
            problem = rules.link_problem(path, target, self._origin(goal))
        elif not problem and (is_edit or change.is_in_place) and status and not stat.S_ISREG(status.st_mode):
            problem = "" if is_folder or (change.kind == "touch" and stat.S_ISLNK(status.st_mode)) else BEHIND
        elif not problem and change.kind == "append" and former and rules.holds_secret(former, at_end=True):
            # A key or a token is known by its length, so one more byte would make its file pass for data.
            problem = EXPOSES
        is_used = change.kind == "append" or (change.kind == "file" and change.is_in_place and former == path)
        links = status.st_nlink if is_used and status and stat.S_ISREG(status.st_mode) else 1
        is_parted = False
        if links > 1 and former and status and not problem and not self._may_change_twins(former, status):
            is_parted = rules.is_own_backup(former, status)
            problem = "" if is_parted else TWINNED
        if problem:
            self._hold_placed(path, change, content, problem, former)
            return
        kind = change.kind
        if kind == "touch" and former and was_folder:
            self._kinds[former] = stat.S_IFDIR
        if kind == "touch" and status and narrowed_mode(change.mode, status.st_mode) != change.mode & 0o777:
            self.unopened.append(path)
        assert kind not in ("move", "remove")
        if content is not None and kind == "append" and former and status and is_parted:
            kind, content = "file", self._joined(former, status, content)
            if path in self._moves:
                self._hold(path, APART, content, is_stale=True)
        if content is not None:
            self.contents[self._located(path)[1]] = content
        mode = status.st_mode if status is not None and change.kind == "append" else change.mode
        source = self._located(former)[1] if kind == "append" and former and status else b""
        self._arrive(path, change, kind, change.source if kind == "link" else source, mode=mode)
        if kind == "file" and is_used and status and not is_parted:
            self.steps[-1].is_used = True
            self.steps[-1].is_edited = bool(change.needs)
            self.steps[-1].mark = status.st_ino if links > 1 else 0

    def _may_change_twins(self, path: str, status: os.stat_result) -> bool:
        """Return whether a write may reach all hard links of a file. To the call, each was another file."""
        rules = self._rules
        twins = rules.twins(path, status)
        problems = (self._problem_of_old(twin) or rules.holds_secret(twin) for twin in twins)
        return bool(twins) and twins.isdisjoint(self._changed) and not any(problems)

    def _hold_placed(
        self, path: str, change: PathChange, content: Streamed | None, problem: str, former: str | None
    ) -> None:
        status = self._rules.status(former)
        is_plain = status is not None and stat.S_ISREG(status.st_mode)
        if change.kind == "folder" or (change.kind == "touch" and not (change.mode and is_plain)):
            return
        if change.kind == "link":
            content = Streamed(len(change.source), lambda: [change.source])
        if content is not None and former and status is not None and is_plain:
            if (
                change.kind == "file"
                and _is_equal(content, self._content_of(former, status))
                and problem != UNNAMED
            ):
                return
            is_copied = change.kind == "append" and problem == UNNAMED
            if is_copied and self._rules.move_problem(former, former) != EXPOSES:
                content = self._joined(former, status, content)
        is_stale = status is not None or (former == path and os.path.lexists(path))
        self._hold(path, problem, content, is_stale=is_stale)

    def _problem_of_old(self, path: str) -> str:
        rules = self._rules
        status = rules.status(path)
        mode = status.st_mode if status else 0
        is_program = stat.S_ISREG(mode) and rules.is_program(path, mode)
        problem = rules.problem(path, is_program=is_program, is_folder=stat.S_ISDIR(mode))
        return problem or (PROTECTED if rules.holds_run(path) else "")

    def _problem_of_new(self, path: str, change: PathChange, *, is_folder: bool) -> str:
        rules = self._rules
        is_program = change.kind != "link" and not is_folder and rules.is_program(path, change.mode)
        if problem := rules.problem(path, is_program=is_program, is_folder=is_folder):
            return problem
        # A moved folder may bring its own rules, and a program stays one whatever mode the report gives it.
        former = self._former(path)
        if former and not is_folder and (problem := self._problem_of_old(former)):
            return problem
        parent = path.rpartition("/")[0]
        while rules.locate(parent) is not None:
            if status := rules.status(self._origin(parent)):
                return "" if stat.S_ISDIR(status.st_mode) else BEHIND
            parent = parent.rpartition("/")[0]
        return ""

    def _arrive(self, path: str, change: PathChange, kind: str, source: bytes = b"", *, mode: int) -> None:
        root, real = self._located(path)
        other = self._spellings.setdefault(folded(path), path)
        if other != path and are_one(Path(os.fsdecode(root)), other[1:], path[1:]):
            raise FileExistsError(
                f"{contrast(other, path)}, so none of the call's changes is saved: rename one"
            )
        former = self._origin(path) if change.kind in ("append", "touch") else self._former(path)
        if former and change.needs is not None and kind != "folder":
            self.needs[former] = change.needs
        self.arrivals[path] = real
        time_ns = max(-TIME_NS_MAX, min(change.modified_ns, TIME_NS_MAX))
        self.steps.append(PathStep(kind, root, real, source, mode & 0o777, time_ns))  # type: ignore[arg-type]

    def _hold(self, path: str, reason: str, content: Streamed | None, *, is_stale: bool) -> None:
        if reason != DISCARDED and (is_stale or content is not None):
            # With ``writes=``, the user has asked that all else stay as it is.
            self.held.append(HeldChange(path, reason, content, is_stale and reason != UNNAMED))

    def _origin(self, path: str) -> str | None:
        """Return the name that a path had before the call; None if what had that name has gone."""
        return self._moves.get(path) or self._former(path)

    def _former(self, path: str) -> str | None:
        """Act like `_origin`, but for what a move to this path replaces."""
        step = path.rpartition("/")[0]
        while step and step not in self._moves:
            step = step.rpartition("/")[0]
        top = self._moves.get(step, "")
        former = step = top + path[len(step) :]
        while len(step := step.rpartition("/")[0]) > len(top):
            if step in self._moved:
                return None
        return None if former in self._taken else former

    def _located(self, path: str) -> tuple[bytes, bytes]:
        located = self._rules.locate(path)
        assert located is not None
        return located

    def _device(self, path: str) -> int:
        folders = Path(os.fsdecode(self._located(path)[1])).parents
        return next(filter(os.path.isdir, folders)).stat().st_dev

    def _content_of(self, path: str, status: os.stat_result) -> Streamed:
        return Streamed(status.st_size, partial(read_below, *self._located(path)))

    def _joined(self, path: str, status: os.stat_result, more: Streamed) -> Streamed:
        old = self._content_of(path, status)
        return Streamed(old.size + more.size, lambda: chain(old.pieces(), more.pieces()))


def _replacing_outputs(rules: ReturnRules, changes: Sequence[PathChange]) -> list[PathChange]:
    """Add the removal of each old output that a call has made anew, because it could not see it."""
    taken = {
        one.source if one.kind == "move" else one.path for one in changes if one.kind in ("move", "remove")
    }
    all_changes = []
    for change in changes:
        path = os.fsdecode(change.path)
        is_new = change.needs == b"" or (
            not change.needs and change.kind not in ("remove", "touch", "append")
        )
        old = rules.old_output(path) if is_new else []
        # A rename replaces a file without a gap.
        gone = map(os.fsencode, old if old[1:] or change.kind != "file" or os.path.isdir(path) else ())  # noqa: PTH112
        all_changes += [PathChange(each, "remove") for each in gone if each not in taken]
        all_changes.append(msgspec.structs.replace(change, needs=None) if old else change)
    return all_changes


def check_changes(changes: Sequence[PathChange], files: Mapping[bytes, Streamed]) -> None:
    """Raise `MalformedResult` for changes that no jail can have reported."""
    if len(changes) > CHANGES_MAX:
        raise _malformed(b"", f"is one of over {CHANGES_MAX:,} changes")
    seen: set[tuple[bytes, str]] = set()
    for change in changes:
        group: str = change.kind if change.kind in ("remove", "touch") else "placed"
        claims = [(change.path, group)]
        if change.kind == "move":
            claims = [(change.path, "arrived"), (change.path, "new"), (change.source, "left")]
        elif change.kind in ("file", "link", "folder"):
            claims.append((change.path, "new"))
        for path, _ in claims:
            if not is_normal(os.fsdecode(path)) or path == b"/" or path.count(b"/") > 4 * PARTS_MAX:
                raise _malformed(path, "is no normal path, or lies too deep")
        if change.kind in ("file", "append"):
            # Otherwise a small result could fill the disk with copies of one file.
            claims.append((change.source, "content"))
            if change.source not in files:
                raise _malformed(change.path, "has no content")
        if not seen.isdisjoint(claims):
            raise _malformed(change.path, "changes twice")
        seen.update(claims)


def _is_equal(first: Streamed, second: Streamed) -> bool:
    with suppress(OSError):
        pairs = zip(first.pieces(), second.pieces(), strict=False)
        return first.size == second.size and all(one == other for one, other in pairs)
    return False


def _malformed(path: bytes, problem: str) -> MalformedResult:
    return MalformedResult(
        f"none of the call's changes is saved, because {os.fsdecode(path[:200])!r} {problem}"
    )
