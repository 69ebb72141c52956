"""The steps of ``noria job run --native``, once its options are parsed."""

from __future__ import annotations

import fcntl
import json
import sys
import termios
import warnings
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from noria.batch.folder import UnitFolder, file_errors
from noria.batch.native.lines import plan_lines
from noria.batch.native.map import CommandMap
from noria.batch.native.record import opened_record
from noria.cli.job.files import Files
from noria.cli.job.running import costs, managed_executor, summary
from noria.cli.native.options import CallOptions
from noria.cli.shared.errors import show_warning
from noria.cli.shared.output import note
from noria.client.job.handle import JobHandle
from noria.client.job.settings import JobOptions
from noria.market.requester.errors import BudgetSpent
from noria.native.calls import FOLDER_BYTES_MAX
from noria.native.client.executor import NativeExecutor
from noria.node.logs import configure_logging
from noria.primitives.errors import OperationError

NO_INPUT: Final = (
    "the command does not get this standard input: save it in a file, and name that with --files or --map"
)


def run_command(
    files: Files,
    native: CallOptions,
    budget: int,
    options: JobOptions,
    encoding: str | None,
    *,
    as_json: bool,
) -> None:
    """Run a command once for each line that the output folder lacks, and print the outputs and the costs."""
    configure_logging("warning")
    warnings.showwarning = _show_warning
    template = (files.script, *(files.arguments or ()))
    output_dir = files.output_dir
    lines = plan_lines(template, files.map_file, encoding)
    jobs: list[JobHandle] = []
    if has_input := _has_unread_input():
        show_warning(NO_INPUT)

    def connect() -> NativeExecutor:
        return NativeExecutor(
            budget,
            cores_per_call=native.cores_per_call,
            memory=native.memory,
            time_limit=native.time_limit,
            node=options["node"],
            replicas=options["replicas"],
            max_price=options["max_price"],
            miners=options["miners"],
            deadline=options["deadline"],
            progress=False,
            title=" ".join(template)[:100],
            output=output_dir,
        )

    with file_errors(), ExitStack() as stack:
        folder = UnitFolder(files.names or (), output_dir, native_bytes=FOLDER_BYTES_MAX)
        place = output_dir or Path(stack.enter_context(TemporaryDirectory()))
        files_id = b"" if folder.source is None else folder.source.folder.id
        record = stack.enter_context(opened_record(place, template, files_id))
        calls = CommandMap(template, lines, record, folder, as_json)
        try:
            calls.print_ready()
            if calls.due:
                with managed_executor(connect, options, folder, jobs) as executor:
                    calls.run(executor, is_resumable=output_dir is not None)
            calls.check()
        except KeyboardInterrupt:
            note("interrupted" + "; run the same command again to resume" * (output_dir is not None))
            raise
        except BudgetSpent as error:
            advice = "the same command resumes" if output_dir else "only runs with --output-dir resume"
            raise OperationError(f"{error} (set --budget; {advice})") from None
        finally:
            calls.finish(is_resumable=output_dir is not None)
            if not has_input and _has_unread_input():
                show_warning(NO_INPUT)
            if jobs or not calls.due:
                note(f"{calls}{'' if jobs else '; nothing was spent, and the results are not verified'}")
            for job in jobs:
                print(json.dumps(costs(job.view())) if as_json else summary(job.view()), file=sys.stderr)


def _has_unread_input() -> bool:
    """Return whether standard input has data, without reading it: a shell's loop may still want it."""
    with suppress(AttributeError, OSError, ValueError):
        return not sys.stdin.isatty() and any(fcntl.ioctl(sys.stdin.fileno(), termios.FIONREAD, bytes(4)))
    return False


def _show_warning(message: Warning | str, *_: object, **__: object) -> None:
    show_warning(str(message).replace('output="results"', "--output-dir FOLDER"))
