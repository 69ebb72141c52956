"""Run a solver in a process of its own, for a limited time."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from tempfile import TemporaryFile
from typing import Final

from noria.native.conda.recipes import RecipeError
from noria.primitives.voice import tell

REPORT_SECONDS: Final = 20
PROBLEM_CHARACTERS_MAX: Final = 1500


@dataclass(frozen=True, slots=True)
class SolverClock:
    """Gives all its runs `seconds` together. `subject` names the recipe in the lines of progress."""

    subject: str
    seconds: float
    start: float = field(default_factory=time.monotonic)

    def run(
        self, command: Sequence[str], given: bytes, variables: Mapping[str, str] | None = None
    ) -> subprocess.CompletedProcess[bytes]:
        """Run a command with the input `given`, or raise `RecipeError`. Any exception ends the process."""
        pipe = subprocess.PIPE
        with TemporaryFile() as file:
            file.write(given)
            file.seek(0)
            with subprocess.Popen(command, stdin=file, stdout=pipe, stderr=pipe, env=variables) as tool:
                try:
                    output, log = self._wait(tool)
                finally:
                    tool.kill()
        return subprocess.CompletedProcess(command, tool.returncode, output, log)

    def _wait(self, tool: subprocess.Popen[bytes]) -> tuple[bytes, bytes]:
        while (left := self.start + self.seconds - time.monotonic()) > 0:
            try:
                return tool.communicate(timeout=min(REPORT_SECONDS, left))
            except subprocess.TimeoutExpired:
                if left > REPORT_SECONDS:
                    tell(f"{self.subject}: still solving after {time.monotonic() - self.start:.0f} s")
        raise RecipeError(
            f"was not solved within {self.seconds} s: check the network, or pin the versions of its main "
            "packages"
        )
