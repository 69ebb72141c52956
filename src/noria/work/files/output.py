"""The output of a unit that has a folder and ends with status OK. Its numbers are little-endian.

::

    stdout length u32 ‖ stdout ‖ the changed files outside /tmp, strictly sorted by path bytes
    file = path length u16 ‖ relative path ‖ size u32 ‖ bytes
"""

from __future__ import annotations

from typing import Final

from noria.work.errors import MalformedResult
from noria.work.files.manifest import FILES_MAX
from noria.work.files.paths import InvalidPath, check_paths
from noria.work.reports import split_report

RETURNED_FILES_MAX: Final = 2 * FILES_MAX
"""A unit may change every file of its folder, and create as many again."""


def stdout_of(output: bytes) -> bytes:
    """Return the standard output without checking anything. Use it only to describe a result."""
    return split_report(output[4 : 4 + int.from_bytes(output[:4], "little")])[1]


def split_output(output: bytes) -> tuple[bytes, dict[str, bytes]]:
    """Return the standard output, and the changed files by relative path.

    Raises
    ------
    MalformedResult
        If no sandbox can have written these bytes, for example because a path leaves the folder.
    """
    at = 0

    def take(length: int) -> bytes:
        nonlocal at
        at += length
        if at > len(output):
            raise MalformedResult("the output of a unit with files is truncated")
        return output[at - length : at]

    def part(length_bytes: int) -> bytes:
        return take(int.from_bytes(take(length_bytes), "little"))

    stdout = part(4)
    files: list[tuple[bytes, bytes]] = []
    try:
        while at < len(output):
            if len(files) == RETURNED_FILES_MAX:
                raise MalformedResult(f"a unit returned more than {RETURNED_FILES_MAX:,} files")
            path = part(2)
            if path.endswith(b"/"):
                raise InvalidPath(path, "names a directory")
            files.append((path, part(4)))
        check_paths((path for path, _ in files), 3 * FILES_MAX)
    except InvalidPath as error:
        raise MalformedResult(f"a unit returned an invalid file: {error}") from None
    return stdout, {path.decode(): content for path, content in files}
