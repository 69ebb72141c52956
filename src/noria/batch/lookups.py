"""Warn if a script's use of files would silently give another result in the sandbox."""

from __future__ import annotations

import ast
from collections.abc import Collection, Iterable

from noria.batch.observing import for_script
from noria.batch.reporting import BatchReporter
from noria.client.files.diagnostics.lookups import CALLS_MAX, Lookups, surprises
from noria.client.files.renaming import UNCHANGED
from noria.client.files.report import FileReport
from noria.client.survey import survey
from noria.functions.capture.scripts import Script
from noria.primitives.syntax import parse_quietly
from noria.primitives.text import one_line
from noria.primitives.voice import Once
from noria.work.files.source import FolderSource


class ScriptLookups:
    """Checks a script called `name`, its first arguments and its calls' reports. Each warning comes once."""

    def __init__(
        self,
        script: Script,
        name: str,
        source: FolderSource | None,
        lookups: Lookups,
        reporter: BatchReporter,
    ) -> None:
        self._reporter = reporter
        self._name = name
        self._review = lookups.review_of(name, name, source, UNCHANGED)
        self._calls = 0
        self._warned = Once()
        texts = [text for _, text in script.sources.values()]
        body = [each for text in texts for each in parse_quietly(text).body if not _is_main_block(each)]
        nodes = [node for statement in body for node in ast.walk(statement)]
        self._names = {getattr(node, "attr", getattr(node, "id", "")) for node in nodes}
        self._check(
            [node.value for node in nodes if isinstance(node, ast.Constant) and type(node.value) is str]
        )

    def check(self, values: Iterable[object]) -> None:
        """Check a call's arguments."""
        if self._calls < CALLS_MAX:
            self._calls += 1
            self._check(survey(None, values).strings)

    def review(self, own: Collection[str], report: FileReport) -> None:
        """Check what a call with these `own` files has looked for. It may raise `FileNotSent`."""
        for category, text in self._review(own, report).items():
            self._warn(category, for_script(text))

    def _check(self, texts: list[str]) -> None:
        for category, text in surprises(self._names, texts).items():
            self._warn(category, f"{self._name} {text}")

    def _warn(self, category: type[Warning], text: str) -> None:
        if self._warned.claim(category):
            self._reporter.warn(one_line(text))


def _is_main_block(statement: ast.stmt) -> bool:
    return isinstance(statement, ast.If) and ast.unparse(statement.test) == "__name__ == '__main__'"
