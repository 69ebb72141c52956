"""``noria job collect`` for the output folder of ``noria job run --native --detach``."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from pathlib import Path

from noria.batch.job.batch_job import BatchJob
from noria.batch.native.collecting import collect_lines
from noria.batch.native.detached import read_run
from noria.batch.native.record import NAME
from noria.cli.job.running import print_costs
from noria.cli.native.running import ending_printer, show_command_warnings
from noria.cli.run.display import TERMINAL
from noria.cli.shared.output import note
from noria.native.detached.announcer import parting_line
from noria.native.detached.collecting import CollectSummary
from noria.primitives.errors import OperationError
from noria.primitives.formatting import count_of


def collect_command(output_dir: Path, fetch: Callable[..., CollectSummary], *, as_json: bool) -> None:
    """Fetch a detached command's results, and give them as the command would have.

    `fetch` takes the book's folder and ``output_dir``. It goes first, so that the results are safe from the
    deadline even if they cannot be delivered.
    """
    show_command_warnings()
    run = read_run(output_dir)
    assert run is not None
    found = None if run.stage == "done" else fetch(output_dir / NAME, output_dir=output_dir.absolute())
    job = BatchJob(None, {"node": None if found is None else found.node, "allow": run.allow}, TERMINAL)
    calls = collect_lines(job, output_dir, run, ending_printer(as_json=as_json))
    note(str(calls))
    if found is not None and found.view.job is not None:
        print_costs(found.view, as_json=as_json)
        if line := parting_line(found.view, 0):
            note(line)
    if found is not None and found.absences:
        raise OperationError(". ".join(found.absences))
    if calls.unfinished and not calls.has_fatal_error:
        remedy = "repeat the command to run them"
        if found is not None and found.remaining:
            remedy = f"`noria job collect {shlex.quote(str(output_dir))} --wait` waits for them"
        raise OperationError(f"no output yet, because of {count_of(calls.unfinished, 'open line')}: {remedy}")
    calls.check()
