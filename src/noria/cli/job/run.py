"""``noria job run``: runs a script's function or a program on miners, once per input."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from typing import Annotated, Final, Literal

import typer

from noria.cli.job.files import Files
from noria.cli.job.terms import JobTermOptions
from noria.cli.native.options import NATIVE_BUDGET, CallOptions, refuse_sandbox_options
from noria.cli.run.file_options import AllowFlag, FormatOptions, parse_allow
from noria.cli.shared.command import command
from noria.cli.shared.node_access import DeveloperOption, amount_option
from noria.market.requester.errors import BudgetSpent, TopUpRefused
from noria.primitives.concurrency.collector import collector_paused
from noria.primitives.errors import BadArgument, OperationError

BUDGET: Final = "2 NOR"
app = typer.Typer()


@dataclass(frozen=True, slots=True)
class SweepOptions:
    """How many inputs run at once, and what a failed one means for the others."""

    jobs: Annotated[
        int | None,
        typer.Option(
            min=1,
            help="Most calls that run at once. With --native, each replica counts.",
            show_default="as many as fit",
        ),
    ] = None
    halt: Annotated[
        Literal["soon", "now"] | None,
        typer.Option(
            help="Begin no further call after the first failure. With soon, the calls that miners have got "
            "may finish; with now, they are stopped.",
            show_default="run all inputs",
        ),
    ] = None

    def check(self, terms: JobTermOptions, *, counts_replicas: bool) -> None:
        """Raise `BadArgument` if the job's terms contradict these options."""
        if self.halt is not None and terms.audit is not None:
            raise BadArgument(
                "--halt would act on a failure that an audit may correct: remove one of the two"
            )
        if counts_replicas and self.jobs is not None and self.jobs < (terms.replicas or 1):
            raise BadArgument(f"--jobs counts each native replica, so it must be at least {terms.replicas}")


@command(
    app,
    examples=[
        "noria job run script.py --map inputs.jsonl",
        "noria job run script.py --map inputs.jsonl --local",
        "noria job run script.py --map inputs.jsonl --jobs 4 --halt soon",
        "noria job run script.py --function simulate --map inputs.jsonl --output results.jsonl "
        "--budget '5 NOR'",
        "noria job run script.py --map - --confidence 0.999 --max-price '0.01 gwei' --receipts ./receipts",
        "noria job run script.py --map inputs.jsonl --output results.jsonl --audit 5%",
        "noria job run script.py --map inputs.jsonl --files data --output-dir results",
        "noria job run script.py --map records.jsonl --confidential rule.toml",
        "noria job run program.wasm --input one.bin --input two.bin --output-dir results",
        "noria job run --native --files a.blend --output-dir frames --map frames.txt "
        "-- blender -b a.blend -f {}",
        "noria job run --native --detach 3d --output-dir results --map seeds.txt -- simulate {}",
    ],
)
def run(
    *,
    files: Files,
    budget: Annotated[
        str | None,
        typer.Option(
            help="Spending limit for the job. The unspent part is refunded.",
            metavar="AMOUNT",
            show_default=f"{BUDGET}; {NATIVE_BUDGET} with --native; none in a group",
        ),
    ] = None,
    sweep: SweepOptions,
    terms: JobTermOptions,
    json_output: Annotated[
        bool,
        typer.Option(
            "--json",
            help="Print the final costs as JSON to standard error. For a program, also print one JSON line "
            "per input.",
        ),
    ] = False,
    formats: FormatOptions,
    seed: Annotated[int | None, typer.Option(help="Gives the same random numbers in every run.")] = None,
    public: Annotated[
        bool,
        typer.Option(
            "--public/--private",
            help="Let a block publish a unit's code and input, for ever. Otherwise only its miners see them.",
        ),
    ] = False,
    developer: DeveloperOption = None,
    local: Annotated[
        bool, typer.Option("--local", help="Run on this machine, free of charge and without a network.")
    ] = False,
    logs: Annotated[
        bool, typer.Option("--logs", help="Show the calls' logs on standard error while they run.")
    ] = False,
    allow: AllowFlag = None,
    native: CallOptions,
) -> None:
    """Run a Python script or a WebAssembly program on miners.

    Several miners run each unit, and a result is accepted only if they agree. A local network needs no setup.
    The job's miners can read its code and inputs, unless you pass `--confidential`.

    **Scripts** give the same results as `noria run script.py --map FILE`: one line of JSON per input. With
    `--output`, repeat the command to resume an interrupted run.

    **Programs** write their output as with `noria run`. The log and one summary line per input go to standard
    error. If the chain does not pin the program, it is uploaded to each miner.

    **Files** that you name with `--files` are uploaded once to each miner, who can read them. The files that
    calls write arrive in `--output-dir`, and overwrite nothing.

    **With `--native`**, members of your group run the command after `--`, and nothing verifies the results. A
    line of `--map` replaces `{}` in its arguments, and `{.}`, `{/}`, `{//}`, `{/.}` and `{#}` work as in GNU
    parallel. Several `--map` give all combinations, as `{1}`, `{2}` and so on. A line is always text, except
    in `sh -c {}`. With `--output-dir`, repeat the command to resume.
    With `--detach`, the command returns once the miners have all calls. Repeat it, or run `noria job
    collect`, to get the results. Only `noria job cancel` ends such a job.

    Ctrl-C cancels any other job: the miners stop and the unspent budget is refunded. If a job is waiting,
    `noria job explain` shows why.

    **Exit codes**: 0 success; 1 the job or an input failed; 2 usage error; 11 to 15 the only unit of a
    program or command failed (see `noria run --help`); 130 interrupted.
    """
    _import_runners(is_native=native.native)
    from noria.cli.job.local import check_local, run_here
    from noria.cli.job.running import run_job

    native.check()
    if native.native:
        given = _sandbox_options(terms, formats, seed, developer) | {"public": public or None}
        refuse_sandbox_options(files, given)
    if local:
        check_local(files, terms, budget=budget, developer=developer, labels=native.labels)
    sweep.check(terms, counts_replicas=native.native and not local)
    wei = None if budget is None else amount_option(budget, "--budget")
    options = terms.options(seed=seed, public=public, logs=logs, max_running=sweep.jobs)
    options["allow"] = allowed = parse_allow(allow)
    halt = sweep.halt
    input_format = formats.parse(files.map_file, allowed)
    if native.native:
        from noria.cli.native.running import run_command

        run_command(
            files, native, wei, options, formats.encoding, halt=halt, is_local=local, as_json=json_output
        )
        return
    for_programs = files.check(has_rule=terms.confidential is not None, has_developer=developer is not None)
    if local:
        run_here(files, options, input_format, halt=halt, for_programs=for_programs, as_json=json_output)
        return
    run_on_miners = partial(run_job, files, wei, options, input_format, developer)
    with _explaining_budget(budget, has_output=files.output is not None, for_programs=for_programs):
        run_on_miners(halt=halt, for_programs=for_programs, as_json=json_output)


def _import_runners(*, is_native: bool) -> None:
    """Import the many modules of a run, so that no collection walks their objects, now or at the exit."""
    with collector_paused():
        import_module("noria.cli.native.running" if is_native else "noria.cli.job.running")
        gc.freeze()


def _sandbox_options(
    terms: JobTermOptions, formats: FormatOptions, seed: int | None, developer: str | None
) -> dict[str, object]:
    return {
        "confidence": terms.confidence,
        "choose": terms.choose,
        "audit": terms.audit,
        "dispute": terms.dispute,
        "fuel": terms.fuel,
        "seed": seed,
        "confidential": terms.confidential,
        "developer": developer,
        "text": formats.text,
        "decimal": formats.decimal,
    }


@contextmanager
def _explaining_budget(budget: str | None, *, has_output: bool, for_programs: bool) -> Iterator[None]:
    try:
        yield
    except TopUpRefused:
        raise
    except BudgetSpent as error:
        advice = _after_spent_budget(has_output=has_output, for_programs=for_programs)
        raise OperationError(f"the budget of {budget or BUDGET} is used up: {advice}") from error


def _after_spent_budget(*, has_output: bool, for_programs: bool) -> str:
    """Return how to finish the work, and what that costs. Only a script's `--output` resumes."""
    again = "run the same command with a larger --budget"
    if for_programs:
        return f"{again}, and leave out each --input that is done, or you pay for it again"
    if has_output:
        return f"{again} to resume"
    return f"{again}. You then pay for every line again; add --output FILE, so that later runs can resume"
