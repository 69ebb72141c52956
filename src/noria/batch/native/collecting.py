"""Turn the results that a detached command's book has fetched into endings and files."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable
from contextlib import ExitStack, chdir, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import msgspec

from noria.batch.folder import file_errors
from noria.batch.job.batch_job import BatchJob
from noria.batch.native.command import NativeCommand
from noria.batch.native.detached import DetachedRun, fetched_nonces
from noria.batch.native.lines import Line
from noria.batch.native.map import CommandMap
from noria.batch.native.record import Ending
from noria.batch.native.running import command_executor
from noria.batch.native.store import LineStore
from noria.native.limits import NativeCallOptions
from noria.primitives.errors import OperationError
from noria.primitives.times import DAY_SECONDS


def collect_lines(
    job: BatchJob, output_dir: Path, run: DetachedRun, on_ending: Callable[[Line, Ending], None]
) -> CommandMap:
    """Save the files and endings of the fetched results, and order nothing.

    `on_ending` receives the endings only if all lines have one, so that a part cannot pass for the whole.

    Raises
    ------
    OperationError
        If the run's folder is gone, or a returned file could replace an edit that was made since.
    """
    terms = run.terms
    output_dir = output_dir.absolute()
    if not (home := Path(os.fsdecode(terms.folder))).is_dir():
        raise OperationError(f"the command ran in {home}, which is gone: create that folder again")
    command = NativeCommand(
        terms.template,
        terms.lines,
        (),
        output_dir,
        writes=terms.writes,
        mirror=terms.mirror or None,
        options=NativeCallOptions(**cast("dict[str, Any]", terms.options)),
    )
    with chdir(home), file_errors(), ExitStack() as stack:
        # A job opens only if the folder's own has expired since the fetching.
        store = stack.enter_context(LineStore(job, command, DAY_SECONDS, collects=True))
        if terms.writes or store.saw_project:
            # No call is sent, so the files matter only where returned ones may replace them.
            store.command = command = replace(command, files=terms.files)
        calls = stack.enter_context(CommandMap(command, store, on_ending, job.reporter))
        calls.holds_back = True
        fetched = fetched_nonces(output_dir)
        if not fetched:
            store.open_alone()
        try:
            with command_executor(job, command, store) if fetched else nullcontext() as executor:
                calls.plan()
                calls.due = deque(line for line in calls.due if store.nonce(line) in fetched)
                if executor is not None:
                    calls.run(executor)
        finally:
            calls.finish()
        if calls.is_complete:
            msgspec.structs.replace(run, stage="done").save(output_dir)
    return calls
