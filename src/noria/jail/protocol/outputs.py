"""The output of a native call: its stdout and its new files, and the reason if it has failed."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from noria.jail.folder import DETAILS
from noria.jail.protocol.calls import FOLDER_BYTES_MAX, STDOUT_BYTES_MAX, Call
from noria.jail.protocol.project import RETURNED
from noria.work.errors import MalformedResult
from noria.work.files.manifest import CHUNK_BYTES, EMPTY_FOLDER, Entry, Folder, InvalidFolder
from noria.work.files.source import FolderSource
from noria.work.units.receipts import Status

KEPT: Final = "~kept/"
"""Goes before the files of ``keep_on_failure``. It sorts after any checkpoint, and so ends their spool."""
_PRINTED: Final = b"stdout"
"""Goes before a failed command's stdout. No manifest begins like this."""


def pack_output(stdout: bytes | bytearray, files: Folder) -> bytes:
    """Return the output of a call with status OK."""
    return b"".join((len(stdout).to_bytes(4, "little"), stdout, files.manifest))


def split_output(output: bytes) -> tuple[bytes, Folder]:
    """Return the stdout and the new files of an untrusted output, or raise `MalformedResult`."""
    length = int.from_bytes(output[:4], "little")
    if length > STDOUT_BYTES_MAX:
        raise MalformedResult(f"a call's stdout has at most {STDOUT_BYTES_MAX:,} bytes, not {length:,}")
    return output[4 : 4 + length], _parse(output[4 + length :])


def split_result(status: Status, output: bytes) -> tuple[bytes, Folder]:
    """Act like `split_output`, but return the reason and the checkpoint if the status is not OK."""
    if status == Status.OK:
        return split_output(output)
    reason, _, manifest = split_failure(output)
    return reason, _parse(manifest) if manifest else EMPTY_FOLDER


def pack_failure(reason: bytes, stdout: bytes | bytearray, manifest: bytes = b"") -> bytes:
    """Return the output of a call with any other status than OK."""
    printed = (_PRINTED, len(stdout).to_bytes(4, "little"), stdout) if stdout else ()
    return b"".join((reason, b"\0", *printed, manifest)) if stdout or manifest else reason


def split_failure(output: bytes) -> tuple[bytes, bytes, bytes]:
    """Return the arguments of `pack_failure` for an untrusted output."""
    reason, _, rest = output.partition(b"\0")
    if not rest.startswith(_PRINTED):
        return reason, b"", rest
    start = len(_PRINTED) + 4
    end = start + int.from_bytes(rest[len(_PRINTED) : start], "little")
    return reason, rest[start:end], rest[end:]


def with_checkpoint(status: Status, output: bytes, checkpoint: Folder) -> bytes:
    """Return a call's output with other files, such as a failed call's checkpoint and kept files."""
    if status == Status.OK:
        return pack_output(split_output(output)[0], checkpoint)
    return pack_failure(*split_failure(output)[:2], checkpoint.manifest)


def is_checkpoint(files: Folder, call: Call) -> bool:
    """Return whether a folder holds the call's checkpoint, as a file or as a folder, and nothing else."""
    paths = [entry.path for entry in files.entries]
    if not call.checkpoint or not paths or files.chunk_bytes != CHUNK_BYTES:
        return False
    return paths == [call.checkpoint] or all(path.startswith(f"{call.checkpoint_path}/") for path in paths)


def is_salvage(files: Folder, call: Call) -> bool:
    """Return whether a folder holds only what a failed call may return: its checkpoint and its kept files.

    With the project view, the kept files are its report and those of its changes.
    """
    rest = without_kept(files, call)
    return is_checkpoint(rest, call) if rest.entries else bool(files.entries)


def without_kept(files: Folder, call: Call) -> Folder:
    """Return a failed call's files without those for which `is_kept` holds."""
    if not (call.keep_on_failure or call.project):
        return files
    rest = (one for one in files.entries if not is_kept(one.path, call))
    return Folder(rest, files.chunk_bytes, bytes_max=FOLDER_BYTES_MAX)


def is_kept(path: str, call: Call) -> bool:
    """Return whether a path in a failed call's manifest belongs to ``keep_on_failure`` or its report."""
    if call.project:
        return path.startswith(RETURNED) and not path.endswith("/")
    return path.startswith(KEPT) and not path.endswith("/") and call.keeps(path.removeprefix(KEPT))


def has_folder(files: Folder, name: str) -> bool:
    """Return whether a path is a folder among these files."""
    return any(entry.path.startswith(f"{name}/") for entry in files.entries)


def without_details(entries: Iterable[Entry], name: str) -> list[Entry]:
    """Return those of the entries that the call sees as its checkpoint `name`."""
    inside = (entry for entry in entries if f"{entry.path}/".startswith(f"{name}/"))
    return [entry for entry in inside if entry.path != f"{name}/{DETAILS}"]


def _parse(manifest: bytes) -> Folder:
    # Most calls write no file, and each result is read several times.
    if manifest == EMPTY_FOLDER.manifest:
        return EMPTY_FOLDER
    try:
        return Folder.parse(manifest, bytes_max=FOLDER_BYTES_MAX)
    except InvalidFolder as error:
        raise MalformedResult(f"the list of a call's new files is invalid: {error}") from None


def spooled(folder: Folder, spool: Path) -> FolderSource:
    """Return the source of a folder whose distinct chunks lie in `spool`, in the order of their first use."""
    places = {}
    offset = 0
    for chunk, size in folder.chunks.items():
        places[chunk] = spool, offset
        offset += size
    return FolderSource(folder, places)
