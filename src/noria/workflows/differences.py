"""Compares what a job has looked for and started outside the project with what this machine has."""

from __future__ import annotations

import os
from collections.abc import Collection
from pathlib import Path

from noria.workflows.calls import JobCall
from noria.workflows.files.absences import absence_reason, missed_paths
from noria.workflows.files.fence import with_contents
from noria.workflows.files.misses import missed_by, report_of
from noria.workflows.files.undeclared import UndeclaredFiles
from noria.workflows.jail.orders import FailureReport
from noria.workflows.software.r_packages import r_libraries
from noria.workflows.software.search_path import is_installed, script_path
from noria.workflows.software.system_programs import build_reason, is_utility
from noria.workflows.software.unsent_modules import unsent_reason


class MachineDifferences:
    """Judges the reports of a run whose jobs may run `without` some paths.

    A judgement says why a job could have given another result here, or is empty.
    """

    def __init__(self, without: Collection[str], undeclared: UndeclaredFiles) -> None:
        self._missable = with_contents(without)
        self._accepted = _both_forms(self._missable)
        self._named = _both_forms(without)
        self._undeclared = undeclared

    def of_report(self, call: JobCall, report: FailureReport) -> str:
        """Judge a job whose side files have not yet arrived."""
        reason = unsent_reason(report["lookups"], self._missable) or self._absence(call, report)
        return reason or build_reason(report["builds"], self._named)

    def of_failure(self, call: JobCall, error: BaseException) -> str:
        """Judge a failed job. If it names what it has lacked, only a module is a better reason."""
        if any(missed_by(error).values()):
            return unsent_reason(report_of(error)["lookups"], self._missable)
        return self.of_report(call, report_of(error))

    def is_only_interrupted(self, call: JobCall, error: BaseException) -> bool:
        """Return whether tracing has disturbed a failed job, but has shown nothing else against it."""
        is_interrupted = bool(call.order["tracer"]) and vars(error).get("is_interrupted") is True
        return is_interrupted and not self.of_report(call, report_of(error))

    def _absence(self, call: JobCall, report: FailureReport) -> str:
        # The job has these packages in another place. Compiled ones still search their old folders.
        software = [call.prefix, *r_libraries(call.prefix)] if call.prefix else []
        paths = missed_paths(report, self._accepted | _both_forms(software))
        # A .pth file names the folder of an editable package, whose sources travel if a job needs them.
        searched = _both_forms(script_path()) if paths else set()
        others = (one for one in paths if not (one in searched or is_installed(one) or is_utility(one)))
        return absence_reason(others, report, self._undeclared, call.files.words)


def _both_forms(paths: Collection[str | Path]) -> set[str]:
    """Return absolute paths as they are spelled, and without links."""
    return {form(path) for path in map(str, paths) for form in (os.path.abspath, os.path.realpath)}
