"""Warn if a script's use of files would silently give another result in the sandbox."""

from __future__ import annotations

import ast
import os
from collections.abc import Iterable
from copy import copy
from pathlib import Path

from noria.batch.reporting import BatchReporter
from noria.client.files.absolute_names import CurrentFolder
from noria.client.files.errors import FileNotSent
from noria.client.files.lookups import CALLS_MAX, patterns_of, surprises
from noria.client.files.missing import RESPELL, MissingFileSearch
from noria.client.files.sought import FileAccesses
from noria.client.files.survey import survey
from noria.primitives.errors import BadArgument
from noria.primitives.syntax import parse_quietly
from noria.primitives.text import one_line
from noria.work.capture.scripts import Script
from noria.work.files.source import FolderSource


class ScriptLookups:
    """Checks a script at `path`, and the arguments of its first calls. Each warning comes only once.

    Raises
    ------
    BadArgument
        If the script names one of its files by a spelling that works only on this disk.
    """

    def __init__(
        self,
        script: Script,
        path: Path,
        source: FolderSource | None,
        current: CurrentFolder | None,
        reporter: BatchReporter,
    ) -> None:
        self._reporter = reporter
        self._path = path
        self._source = source
        self._calls = 0
        self._current = current
        self._names: set[str] = set()
        self._warned: set[type[Warning]] = set()
        self._sought = FileAccesses()
        for file, text in script.sources.values():
            body = [each for each in parse_quietly(text).body if not _is_main_block(each)]
            nodes = [node for statement in body for node in ast.walk(statement)]
            names = {getattr(node, "attr", getattr(node, "id", "")) for node in nodes}
            texts = [
                node.value for node in nodes if isinstance(node, ast.Constant) and type(node.value) is str
            ]
            self._names |= names
            self._sought.add_script(body, os.path.relpath(path.parent / file))
            search = MissingFileSearch(source)
            if misspelt := search.misspelt(self._sought.needed):
                raise BadArgument(
                    f"{path.name} will not find {misspelt!r}: {search.cause(misspelt)}; {RESPELL}"
                )
            self._warn(texts)

    def check(self, values: Iterable[object]) -> None:
        """Check a call's arguments."""
        if self._calls < CALLS_MAX:
            self._calls += 1
            self._warn(survey(None, values).strings)

    def _as_linked(self, patterns: Iterable[str]) -> list[str]:
        return self._current.as_linked(patterns, self._source) if self._current else list(patterns)

    def _warn(self, texts: list[str]) -> None:
        linked = copy(self._sought)
        linked.written = set(self._as_linked(linked.written))
        found = surprises(self._names, texts, linked, self._source)
        search = MissingFileSearch(self._source)
        if missing := search.here(self._as_linked(patterns_of(self._sought, texts))):
            cause = search.cause(missing)
            remedy = f"{cause}; {RESPELL}" if cause else "name it with --files"
            found[FileNotSent] = f"looks for files, and will not find {missing!r}: {remedy}"
        for category, text in found.items():
            if category not in self._warned:
                self._warned.add(category)
                self._reporter.warn(one_line(f"{self._path.name} {text}"))


def _is_main_block(statement: ast.stmt) -> bool:
    return isinstance(statement, ast.If) and ast.unparse(statement.test) == "__name__ == '__main__'"
