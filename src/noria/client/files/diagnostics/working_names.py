"""Say that a result or a written file has a name that leads to a file only in its call.

`os.path.abspath` and ``realpath`` give such names, because a call's working folder is not the user's. To
replace them would damage a format that stores lengths, and text that only looks like a path.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from itertools import islice
from typing import Final

from noria.client.files.output import Content, streamed
from noria.client.files.renaming import JAIL_FOLDER, Renaming
from noria.functions.results.decoder import strings_through
from noria.primitives.voice import Once, tell
from noria.work.carried.lookup_guest import sent_name
from noria.work.files.manifest import Folder

SEARCHED_BYTES: Final = 1 << 20
"""The start of each written file is searched. A list of names shows one early."""
CANDIDATES_MAX: Final = 100
"""The most names of one result or file that are compared with the call's files."""
ONLY_IN_CALL: Final = (
    "{what} holds {name!r}, which is wrong on this machine, because calls work in {folder}: use relative "
    "names, or give {calls} mirror=True (--mirror), which shows miners the name of your current folder"
)


class WorkingNameSearch:
    """Searches what one call returns for the name of its working `folder`, which is empty for the root.

    `sent` has the call's files. The executor says the sentence once, and notes that in `told`.
    """

    def __init__(self, folder: str, sent: Folder, renaming: Renaming, told: Once) -> None:
        self._folder = folder
        self._sent = sent
        self._renaming = renaming
        self._told = told
        self._in_result: list[str] = []
        self._in_output: list[str] = []

    @contextmanager
    def decoding(self) -> Iterator[None]:
        """Search the strings and paths of a result that is decoded meanwhile."""
        start = self._folder or "/"

        def search(text: str) -> str:
            if start in text and len(self._in_result) < CANDIDATES_MAX:
                self._in_result += self._candidates(text.encode(errors="replace"))
            return text

        if ONLY_IN_CALL in self._told:
            yield
            return
        with strings_through(search):
            yield

    def search_output(self, stdout: bytes) -> None:
        """Search a command's output, or the pickles and bytes in an encoded result."""
        if ONLY_IN_CALL not in self._told:
            self._in_output = self._without_aliases(self._candidates(stdout))

    def conclude(self, files: Mapping[str, Content]) -> None:
        """Search the call's written files too, and name the first that has such a name."""
        if ONLY_IN_CALL in self._told:
            return
        own: set[str] | None = None
        for what, names in self._findings(files):
            own = self._own_names(files) if own is None else own
            if (name := self._first_own(names, own)) and self._told.claim(ONLY_IN_CALL):
                calls = "the executor" if self._folder == str(JAIL_FOLDER) else "a native executor"
                tell(ONLY_IN_CALL.format(what=what, name=name, folder=self._folder or "/", calls=calls))
                return

    def _findings(self, files: Mapping[str, Content]) -> Iterator[tuple[str, list[str]]]:
        # A decoded name comes first, because one in an encoding may end with bytes of the next value.
        if names := self._in_result + self._in_output:
            yield "a result", names
        for name, content in files.items():
            start = next(iter(streamed(content).pieces()), b"")[:SEARCHED_BYTES]
            if names := self._without_aliases(self._candidates(start)):
                yield f"the written file {name!r}", names

    def _candidates(self, data: bytes) -> list[str]:
        matches = islice(_pattern(self._folder).finditer(data), CANDIDATES_MAX)
        return [os.fsdecode(found[0]) for found in matches]

    def _without_aliases(self, names: list[str]) -> list[str]:
        """Drop the names of arguments. The decoder restores them, and a file has its own warning."""
        aliases = tuple(self._renaming.originals)
        return [name for name in names if not name.startswith(aliases)]

    def _own_names(self, files: Mapping[str, Content]) -> set[str]:
        """Return the names that make a candidate the call's own.

        Below ``/job``, a top-level name rules out the addresses of web pages. Below the root, only the whole
        path of a file does.
        """
        paths = {*(entry.path for entry in self._sent.entries), *map(sent_name, files)}
        if not self._folder:
            return {f"/{path}" for path in paths}
        tops = (f"{self._folder}/{path.partition('/')[0]}" for path in paths)
        # A candidate ends at a space, so the names must end there too.
        return {name for top in tops for name in self._candidates(top.encode())[:1]}

    def _first_own(self, names: list[str], own: set[str]) -> str:
        if not self._folder:
            return next(filter(own.__contains__, names), "")
        # In a binary format, the next value may follow a name without a gap.
        tops = tuple(own)
        return next((name for name in names if name == self._folder or name.startswith(tops)), "")


@cache
def _pattern(folder: str) -> re.Pattern[bytes]:
    """Match a name below a folder, or that folder alone if it ends a line or a quotation."""
    start = re.escape(folder or "/")
    rest = r"""[^\x00-\x20"'<>,;:]{1,200}"""
    end = rf"""(?:/{rest}|(?=[\n"']|\Z))""" if folder else rest
    # A pattern that begins with plain text is many times faster, so the test of what precedes comes later.
    return re.compile(rf"{start}(?<![\w.~<-]{start}){end}".encode())
