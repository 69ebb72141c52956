"""The hidden record in the output folder, from which the same command resumes.

``.noria-run/run`` holds a `_SavedRun`, and ``.noria-run/lines/KEY`` the latest `Ending` of each line, both in
MessagePack. ``.noria-run/attempts/KEY`` holds a line's `AttemptRecord`, if it has retries, a checkpoint
or destinations. ``.noria-run/folders`` lists the folders of ``--writes`` that the calls got, and
``.noria-run/edits`` is the log of `LineEdits`. `observed.py` has what the calls have seen of the project.
A call cannot overwrite them, because its hidden files are never saved.
"""

from __future__ import annotations

import hashlib
import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from noria.batch.native.lines import Line
from noria.client.files.inputs.snapshot import steps_of
from noria.native.image.zone import command_zone
from noria.native.retries.record import AttemptRecord
from noria.primitives.disk.file_lock import lock_as_owner
from noria.primitives.disk.files import sync_folder, write_atomically
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument, OperationError

if TYPE_CHECKING:
    from noria.batch.native.observed import ObservedLines

T = TypeVar("T")

NAME: Final = ".noria-run"


class Ending(msgspec.Struct, frozen=True):
    """How a line's paid call has ended. `attempt` counts the line's paid calls before it."""

    attempt: int
    cost_wei: str | None
    log: str
    stdout: bytes = b""
    files: tuple[str, ...] = ()
    error: str | None = None
    kept: str | None = None
    """The folder with a failed call's files of ``--keep-on-failure``."""
    status: int | None = None
    """The status of a failed unit."""
    details: tuple[str, ...] = ()
    """What the user reads below a failure. A later command of a detached run repeats it."""
    observed: bytes = b""
    saved: tuple[str, ...] = ()
    """If the call has seen the project: the name of its observation, and its files in the output folder."""


class _SavedRun(msgspec.Struct, frozen=True, omit_defaults=True):
    """The command, files and destinations to which a folder's endings belong. `id` seeds the nonces."""

    id: bytes
    command: tuple[str, ...]
    files: bytes
    connect: tuple[str, ...] = ()
    zone: tuple[str, ...] = ()
    """The time zone of the first run, which all lines share. Releases up to 0.5.0 used UTC."""
    mirrored: str = ""
    """With ``--mirror``, the folder in which the calls work. Their results may hold its name."""
    packages: tuple[str, ...] = ()
    conda: str = ""
    """See `NativeCommand.environment_id`."""
    has_view: bool = False
    """Whether the calls see the project. `files` then covers only what that lacks."""


class RunRecord:
    """The endings of a command's lines. Any thread may write that of a line."""

    def __init__(self, lines: Path, run: _SavedRun) -> None:
        self._lines = lines
        self._run = run
        self.zone = run.zone
        self.project: ObservedLines | None = None
        """Set it if the calls see the project, and a later run may reuse them."""

    def steady_folders(self, present: frozenset[str]) -> frozenset[str]:
        """Return the folders of ``--writes`` without those that finished lines have created.

        These would change the other lines' units, so that no miner would find the results that it has kept.
        """
        path = self._lines.with_name("folders")
        given = read_value(path, list[str])
        if given is not None:
            files = (name for ending in _endings(self._lines) for name in ending.files)
            present -= {step for name in files for step in steps_of(name)}.difference(given)
        write_value(path, sorted(present))
        return present

    def nonce(self, line: Line, attempt: int) -> bytes:
        """Return a call's nonce. It is the same after a crash, so a miner returns the result that it kept."""
        return hashlib.sha256(self._run.id + f"{line.key} {attempt}".encode()).digest()

    def attempts(self, line: Line) -> AttemptRecord:
        """Return a line's failed attempts. After a change to the command or its files, it has none."""
        seed = hashlib.sha256(msgspec.msgpack.encode((self._run, line.key))).digest()
        seed = seed if self.project is None else self.project.seed_for(seed)
        return AttemptRecord(self._lines.with_name("attempts") / line.key, seed)

    def read(self, line: Line) -> Ending | None:
        """Return a line's latest ending."""
        return read_value(self._lines / line.key, Ending)

    def write(self, line: Line, ending: Ending) -> None:
        """Store a line's ending, so that it survives a power loss."""
        write_value(self._lines / line.key, ending)


@contextmanager
def opened_record(
    output_dir: Path,
    command: Sequence[str],
    files_id: bytes,
    connect: tuple[str, ...] = (),
    mirrored: str = "",
    packages: tuple[str, ...] = (),
    conda: str = "",
    *,
    has_view: bool = False,
) -> Iterator[RunRecord]:
    """Lock a folder's record, or create it.

    Raises
    ------
    OperationError
        If another run uses the folder, or it has results of another command, other files, packages or
        destinations. A call may have caught a refusal, so its result depends on `connect`.
    """
    folder = output_dir / NAME
    lines = folder / "lines"
    with writing(folder):
        lines.mkdir(parents=True, exist_ok=True)
        sync_folder(output_dir)
        lock = (folder / "lock").open("a+")
    if holder := lock_as_owner(lock):
        raise OperationError(
            f"process {holder} is running a command in {output_dir}: wait, or choose another --output-dir"
        )
    with lock:
        earlier = read_value(folder / "run", _SavedRun)
        zone = earlier.zone if earlier else command_zone()
        run_id = earlier.id if earlier else os.urandom(16)
        run = _SavedRun(run_id, tuple(command), files_id, connect, zone, mirrored, packages, conda, has_view)
        if run != earlier:
            # A command that has only failed may be corrected.
            if any(ending.error is None for ending in _endings(lines)):
                raise BadArgument(
                    f"{output_dir} has results {_difference(earlier, run)}: undo the change to resume, or "
                    f"begin anew with another --output-dir, or delete {output_dir}"
                )
            write_value(folder / "run", run)
        # A run that was killed while it saved a file has left its beginning.
        for partial in output_dir.rglob(".noria-*.partial") if earlier else ():
            with writing(partial):
                partial.unlink()
        yield RunRecord(lines, run)


def saw_project(output_dir: Path, *, is_prepaid: bool) -> bool | None:
    """Return whether a folder's paid calls have seen the project; None if it has none."""
    run = read_value(output_dir / NAME / "run", _SavedRun) if (output_dir / NAME).is_dir() else None
    if run is None or not (
        is_prepaid or any(one.error is None for one in _endings(output_dir / NAME / "lines"))
    ):
        return None
    return run.has_view


def _endings(lines: Path) -> Iterator[Ending]:
    return filter(None, (read_value(path, Ending) for path in lines.iterdir() if "." not in path.name))


def _difference(earlier: _SavedRun | None, run: _SavedRun) -> str:
    if earlier is None:
        return "of an unknown command"
    if earlier.command != run.command:
        return f"of another command, `{shlex.join(earlier.command)[:300]}`"
    if earlier.has_view != run.has_view:
        return "of calls that saw the project, as these would not"
    if earlier.connect != run.connect:
        return f"from --connect {','.join(earlier.connect)}" if earlier.connect else "without --connect"
    if earlier.mirrored != run.mirrored:
        return f"from --mirror in {earlier.mirrored}" if earlier.mirrored else "without --mirror"
    if earlier.packages != run.packages:
        lost = [pin for pin in earlier.packages if pin not in run.packages]
        return f"from --packages with {', '.join(lost)[:300]}" if lost else "from fewer --packages"
    if earlier.conda != run.conda:
        return "from other --env, or another lock of --conda" if earlier.conda else "without --conda or --env"
    return "from other --files, or from before a change to them"


def read_value(path: Path, kind: type[T]) -> T | None:
    """Return a stored value, or None if there is none. Raise `OperationError` if it is damaged."""
    try:
        return msgspec.msgpack.decode(path.read_bytes(), type=kind)
    except FileNotFoundError:
        return None
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise OperationError(f"{path} is damaged: delete it, and pay again for what it recorded") from error


def write_value(path: Path, value: msgspec.Struct | list[str]) -> None:
    """Store a value, so that it survives a power loss."""
    with writing(path):
        write_atomically(path, msgspec.msgpack.encode(value), sync="folder")
