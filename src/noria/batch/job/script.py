"""Runs a script's function on miners, once per input."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from noria.batch.folder import UnitFolder
from noria.batch.job.audit import run_audited
from noria.batch.job.batch_job import BatchJob
from noria.batch.job.confidential import protected_results
from noria.batch.job.groups import LineGroups, may_share_units
from noria.batch.job.map import IN_FLIGHT_MAX, PaidLines
from noria.batch.job.outputs import OutputNotes
from noria.batch.map import MapCounts, MapRunner, ScriptMap, map_lines
from noria.client.job.programs import ProgramUnknown
from noria.client.job.verified import FUEL_LIMIT_LONG
from noria.client.network_executor import Executor
from noria.functions.capture.scripts import read_script
from noria.functions.capture.versions import NATIVE_SCRIPTS, version_warnings
from noria.market.enclaves.rule import protection_of
from noria.primitives.differences import Allowed


def map_on_miners(
    job: BatchJob,
    request: ScriptMap,
    *,
    files: Sequence[str] = (),
    output_dir: Path | None = None,
    writes: Sequence[str] = (),
    receipts: Path | None = None,
) -> MapCounts:
    """Run a map on miners.

    Parameters
    ----------
    files
        Files and folders that every call can open.
    output_dir
        Folder for the files that calls write.
    writes
        Files and folders whose returned files keep their paths.
    receipts
        An existing folder for receipt files, or None to save none.

    Raises
    ------
    OperationError
        If a line failed or could not run.
    """
    script = request.script
    output = request.output
    options = job.options.copy()
    options.setdefault("title", f"{script.name} {request.function}"[:100])
    rule = options.get("confidential")
    source = read_script(script)
    folder = UnitFolder(
        files,
        output_dir,
        output,
        receipts,
        script,
        writes=writes,
        is_confidential=rule is not None,
        reporter=job.reporter,
        allowed=Allowed.of(options.get("allow")),
    )
    called = folder.function(source, request.function)
    job.warnings += version_warnings(called.versions, NATIVE_SCRIPTS)

    # Files, receipts, corrections and live logs belong to whole units, a halt must come between any two
    # lines, and a group would show the miners of a confidential job which lines are long.
    needs_own_units = folder.source or receipts or options.get("audit") or options.get("logs")
    may_group = not (needs_own_units or request.halt or rule) and may_share_units(source, called)

    def connect() -> Executor:
        try:
            return Executor(budget=job.budget, runtime=called.runtime, progress=False, **options)
        except ProgramUnknown as error:
            if not called.libraries:
                raise
            raise ProgramUnknown(f"{script.name} imports {', '.join(called.libraries)}, so {error}") from None

    @contextmanager
    def opened() -> Iterator[MapRunner]:
        with job.executor(connect, folder) as executor:
            limit = options.get("fuel_limit") or FUEL_LIMIT_LONG
            with closing(OutputNotes(executor.job, output, job.reporter)) as notes:
                paid = PaidLines(executor, called, receipts, notes, folder)
                groups = LineGroups(executor, source, called, folder, limit) if may_group else None
                where = folder, executor.program, limit, executor.streams
                yield MapRunner(*where, paid.start, paid.show, IN_FLIGHT_MAX, paid, groups)

    with protected_results(output, protection_of(rule)):
        audited = run_audited if options.get("audit") else None
        return map_lines(request, called, opened(), job.reporter, audited, jobs=options.get("max_running"))
