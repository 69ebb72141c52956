"""The steps of ``noria job run --native``, once its options are parsed."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Callable
from functools import partial
from pathlib import Path

from noria.batch.folder import with_writes_flags
from noria.batch.halt import When
from noria.batch.native.command import NativeCommand
from noria.batch.native.lines import Line, plan_lines
from noria.batch.native.map import CommandMap
from noria.batch.native.record import NAME, Ending
from noria.batch.native.running import run_lines
from noria.batch.program import output_fields
from noria.cli.job.files import Files
from noria.cli.job.running import advise_saving, print_costs, terminal_job
from noria.cli.native.options import CallOptions
from noria.cli.run.display import TERMINAL, print_output, print_record, show_log
from noria.cli.shared.errors import show_warning
from noria.cli.shared.node_access import comma_separated
from noria.cli.shared.output import note
from noria.client.job.settings import JobOptions
from noria.native.commands.checks import INPUT_NAME, CommandCheck, script_word
from noria.native.commands.standard_input import NOT_SENT, has_unread_input, read_input
from noria.native.commands.variables import CommandVariables, parse_variables
from noria.native.conda import CondaLocks, source_of
from noria.native.limits import NativeCallOptions, kept_paths
from noria.node.logs import configure_logging
from noria.primitives.errors import BadArgument, InvalidOption


def run_command(
    files: Files,
    native: CallOptions,
    budget: int | None,
    options: JobOptions,
    encoding: str | None,
    *,
    halt: When | None = None,
    is_local: bool = False,
    as_json: bool,
) -> None:
    """Run a command once for each line that the output folder lacks, and print the outputs and the costs."""
    show_command_warnings()
    template = (files.script, *(files.arguments or ()))
    variables = parse_variables(native.env or ())
    locks = CondaLocks(files.output_dir and files.output_dir / NAME, is_local=is_local)
    try:
        kept = kept_paths(native.keep_on_failure)
        conda = locks.environment(source_of(native.conda), has_gpus=bool(native.gpus))
    except InvalidOption as error:
        raise BadArgument(error.for_flag()) from None
    data = b"" if files.map_files else read_input(is_needed=script_word(template) == INPUT_NAME)
    check = CommandCheck(Path.cwd(), {*variables, *dict(conda.variables)}, bool(conda.lock), data)
    lines = plan_lines(
        template, files.map_files or (), encoding, TERMINAL, is_null_separated=native.null, check=check
    )
    command = NativeCommand(
        template,
        lines,
        files=files.names or (),
        output_dir=files.output_dir,
        writes=files.writes or (),
        mirror=native.mirror,
        packages=native.packages or (),
        conda=conda,
        variables=CommandVariables.of(variables),
        labels=comma_separated(native.labels),
        options=NativeCallOptions(
            cores_per_call=native.cores_per_call,
            memory=native.memory,
            time_limit=native.time_limit,
            gpus=native.gpus or 0,
            gpu_memory=native.gpu_memory,
            gpu_price=native.gpu_price,
            retries=native.retries or 0,
            checkpoint=native.checkpoint,
            signal=native.signal,
            connect=tuple(native.connect or ()),
            keep_on_failure=kept,
        ),
        is_local=is_local,
        halt=halt,
        detach=native.detach,
        check=check,
    )
    job = terminal_job(budget, options)
    if files.map_file is not None and files.output_dir is None and not (is_local or native.detach):
        advise_saving("--output-dir")
    if has_input := not data and has_unread_input():
        show_warning(NOT_SENT)

    def summarise(calls: CommandMap) -> None:
        if not (has_input or data) and has_unread_input():
            show_warning(NOT_SENT)
        if job.handle is not None and calls.has_ordered:
            note(str(calls))
            print_costs(job.handle.view(), as_json=as_json)
        elif is_local or not calls.unfinished:
            note(f"{calls}; nothing was spent, and the results are not verified")

    run_lines(job, command, ending_printer(as_json=as_json, with_log=not options.get("logs")), summarise)


def show_command_warnings() -> None:
    """Print warnings in single lines, with the names of the command's options."""
    configure_logging("warning")
    warnings.showwarning = _show_warning


def ending_printer(*, as_json: bool, with_log: bool = True) -> Callable[[Line, Ending], None]:
    """Return the function that prints a line's result."""
    return _print_report if as_json else partial(_print_ending, with_log=with_log)


def _print_report(line: Line, ending: Ending) -> None:
    result = output_fields(ending.stdout) | ({} if ending.error is None else {"error": ending.error})
    details = {"log": ending.log, "files": ending.files, "cost_wei": ending.cost_wei}
    if ending.kept is not None:
        details["kept"] = ending.kept
    print_record({"line": line.number, "input": line.text, **result, **details})


def _print_ending(line: Line, ending: Ending, *, with_log: bool = True) -> None:
    stdout = ending.stdout
    print_output(stdout.decode(errors="backslashreplace").encode() if sys.stdout.isatty() else stdout)
    if with_log and ending.error is None:
        show_log(ending.log.encode())


def _show_warning(message: Warning | str, *_: object, **__: object) -> None:
    text = with_writes_flags(str(message))
    show_warning(text.replace("connect=", "--connect").replace("mirror=True", "--mirror"))
