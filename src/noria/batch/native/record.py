"""The hidden folder ``.noria-run`` in a command's output folder, and the terms on which it keeps results.

It is the resume folder of the command's executor. Beside that, ``run`` holds a `SavedRun`, ``folders`` lists
the folders of ``--writes`` that the calls got, and ``edits`` is the log of `LineEdits`. A call cannot
overwrite them, because its hidden files are never saved.
"""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from noria.primitives.disk.files import write_atomically
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import OperationError

T = TypeVar("T")

NAME: Final = ".noria-run"


class Ending(msgspec.Struct, frozen=True):
    """How a line's call has ended."""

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
    is_cancelled: bool = False


class SavedRun(msgspec.Struct, frozen=True, omit_defaults=True):
    """The command, files and destinations to which a folder's results belong. `id` seeds the nonces."""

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


def difference_of(earlier: SavedRun | None, run: SavedRun) -> str:
    """Say how the results of an `earlier` command differ from those that this one would give."""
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
        if not earlier.conda:
            return "without --conda or --env, and without standard input"
        return "from other --env, or another lock of --conda, or another standard input"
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
