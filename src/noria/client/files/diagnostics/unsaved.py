"""Say what becomes of the files that calls write, if no option saves them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path

from noria.client.files.errors import FileNotWritten
from noria.client.files.output import Content
from noria.client.files.places import WrittenPlaces, places_for, writes_option
from noria.primitives.voice import Once, tell, warn


class UnsavedFileNotices:
    """Says once what becomes of written files that are not saved."""

    def __init__(self, places: WrittenPlaces | None) -> None:
        self._places = places
        self._once = Once()

    def note_scratch(self, path: Path) -> None:
        """Say that a call discards what it writes to this missing path."""
        if self._once.claim("scratch"):
            tell(f"{str(path)!r} does not exist, and lies in the call's scratch space, which is discarded")

    def mention(self, files: Mapping[str, Content], _unit: bytes) -> None:
        """Say that a call's files are only in its future."""
        if self._once.claim("future"):
            tell(f"written files such as {min(files)!r} are only in future.files; {self._remedy(files)}")

    def discard(self, files: Mapping[str, Content], _unit: bytes) -> None:
        """Warn that the files of a call without a future are lost."""
        if self._once.claim("discarded"):
            warn(
                f"the files that the calls write, such as {min(files)!r}, are discarded: "
                f"{self._remedy(files)}, or write temporary files with tempfile",
                FileNotWritten,
            )

    def _remedy(self, files: Iterable[str]) -> str:
        needed = places_for(files)
        if needed and needed[0].startswith("../"):
            return f"keep them with {writes_option(needed, self._places)}"
        in_place = f", or under their own paths with {writes_option(needed, self._places)}" if needed else ""
        return f'keep them with output="results"{in_place}'
