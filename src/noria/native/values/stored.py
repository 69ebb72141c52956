"""Keep the stored values of native calls, and add them to the calls' folders."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from noria.functions.capture.large import stored
from noria.functions.capture.large.stored import StoredValue
from noria.jail.protocol.calls import FOLDER_BYTES_MAX
from noria.native.bootstrap.references import FILE_BYTES
from noria.native.bootstrap.segments import FOLDER
from noria.work.files.manifest import Folder
from noria.work.files.source import FolderSource
from noria.work.units.ids import BlobId

RECENT_MAX: Final = 4
"""This many values outlast their calls, for a script that waits for each result before its next call."""


_recent: Final = deque[StoredValue](maxlen=RECENT_MAX)


def store(parts: Iterable[bytes | bytearray | memoryview], *, is_array: bool = False) -> StoredValue:
    """Act like `stored.store`, and keep a large value for the next calls."""
    value = stored.store(parts, is_array=is_array)
    if len(value) >= FILE_BYTES:
        _recent.append(value)
    return value


def is_large_buffer(value: Any) -> bool:
    """Return whether a value is an array or the like that travels as a file, without pickling it."""
    with suppress(TypeError, ValueError, BufferError), memoryview(value) as view:
        return view.nbytes >= FILE_BYTES
    return False


def forget_recent() -> None:
    """Delete the values that no call needs."""
    _recent.clear()


def with_values(files: FolderSource | None, values: Sequence[StoredValue]) -> FolderSource | None:
    """Return a call's files together with its values. The caller must keep the values alive."""
    if not values:
        return files
    entries = [replace(value.entry, path=f"{FOLDER}/{value.name}") for value in dict.fromkeys(values)]
    places: dict[BlobId, tuple[Path, int]] = {}
    if files is not None:
        entries += files.folder.entries
        places |= files.places
    for value in values:
        places |= value.places
    return FolderSource(
        Folder(entries, bytes_max=FOLDER_BYTES_MAX), places, kept=files.kept if files else None
    )
