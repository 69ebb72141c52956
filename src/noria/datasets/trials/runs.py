"""The runs of one script on a sample."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

from noria.datasets.arguments import canonical
from noria.datasets.envelopes import RESULT_BYTES_MAX
from noria.datasets.running import Outcome, run_script
from noria.work.files.source import FolderSource


class TrialRunner:
    """Runs a script on a sample in this machine's sandbox, and caches the outcomes.

    The methods raise what `run_script` raises.
    """

    def __init__(self, script: bytes, sample: FolderSource, *, result_bytes: int, fuel: int) -> None:
        self._script = script
        self._sample = sample
        self._result_bytes = result_bytes
        self._fuel = fuel
        self._start = time.time_ns()
        """All runs get one time, so that only their arguments make them differ."""
        self._outcomes: dict[str, Outcome] = {}

    def run(self, arguments: Mapping[str, Any]) -> Outcome:
        """Return the outcome of a question."""
        if (key := canonical(arguments)) not in self._outcomes:
            self._outcomes[key] = self._run(arguments, arguments, self._result_bytes)
        return self._outcomes[key]

    def vary(self, arguments: Mapping[str, Any], name: str, value: object) -> Outcome:
        """Return the outcome with one value replaced. The random numbers stay, and the length is free."""
        if (key := canonical([arguments, name, value])) not in self._outcomes:
            self._outcomes[key] = self._run({**arguments, name: value}, arguments, RESULT_BYTES_MAX)
        return self._outcomes[key]

    def _run(self, arguments: Mapping[str, Any], draws_as: Mapping[str, Any], result_bytes: int) -> Outcome:
        return run_script(
            self._script,
            arguments,
            self._sample,
            result_bytes=result_bytes,
            fuel=self._fuel,
            draws_as=draws_as,
            start=self._start,
        )
