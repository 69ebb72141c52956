"""The output of a native call that has succeeded: its stdout, and the files that it has made."""

from __future__ import annotations

from pathlib import Path

from noria.native.calls import FOLDER_BYTES_MAX, STDOUT_BYTES_MAX
from noria.work.files.manifest import Folder, InvalidFolder
from noria.work.files.source import FolderSource
from noria.work.results.decode import MalformedResult


def pack_output(stdout: bytes | bytearray, files: Folder) -> bytes:
    """Return the output of a call with status OK."""
    return b"".join((len(stdout).to_bytes(4, "little"), stdout, files.manifest))


def split_output(output: bytes) -> tuple[bytes, Folder]:
    """Return the stdout and the new files of an untrusted output, or raise `MalformedResult`."""
    length = int.from_bytes(output[:4], "little")
    if length > STDOUT_BYTES_MAX:
        raise MalformedResult(f"a call's stdout has at most {STDOUT_BYTES_MAX:,} bytes, not {length:,}")
    try:
        return output[4 : 4 + length], Folder.parse(output[4 + length :], bytes_max=FOLDER_BYTES_MAX)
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
