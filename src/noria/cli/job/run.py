"""``noria job run``: runs a script's function or a program on miners, once per input."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import typer

from noria.batch.inputs.reading import DecimalOption, EncodingOption, TextOption, parse_input_format
from noria.batch.job.confidential import rule_option
from noria.cli.job.files import Files
from noria.cli.native.options import NATIVE_BUDGET, CallOptions, refuse_sandbox_options
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import DeveloperOption, MaxPriceOption, NodeOption, amount_option
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.quantities import parse_audit, parse_fuel
from noria.market.requester.errors import BudgetSpent
from noria.primitives.errors import BadArgument, OperationError

BUDGET: Final = "2 NOR"
EXAMPLES: Final = examples(
    "noria job run script.py --map inputs.jsonl",
    "noria job run script.py --function simulate --map inputs.jsonl --output results.jsonl --budget '5 NOR'",
    "noria job run script.py --map - --confidence 0.999 --max-price '0.01 gwei' --receipts ./receipts",
    "noria job run script.py --map inputs.jsonl --output results.jsonl --audit 5%",
    "noria job run script.py --map inputs.jsonl --files data --output-dir results",
    "noria job run script.py --map records.jsonl --confidential rule.toml",
    "noria job run program.wasm --input one.bin --input two.bin --output-dir results",
    "noria job run --native --files a.blend --output-dir frames --map frames.txt -- blender -b a.blend -f {}",
)


@with_groups
def run(
    *,
    files: Files,
    budget: Annotated[
        str | None,
        typer.Option(
            help="Spending limit for the job. The unspent part is refunded.",
            metavar="AMOUNT",
            show_default=f"{BUDGET}; {NATIVE_BUDGET} with --native",
        ),
    ] = None,
    replicas: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=8,
            help="Number of miners that run each unit and must agree.",
            show_default="2; 1 with --audit, --confidential or --native",
        ),
    ] = None,
    confidence: Annotated[
        float | None,
        typer.Option(
            min=0,
            max=1,
            help="Minimum probability that a result is correct. Sets the number of replicas and the share "
            "of units re-executed locally.",
        ),
    ] = None,
    audit: Annotated[
        str | None,
        typer.Option(
            metavar="SHARE", help="Run each unit once, and a secret share such as 5% again on a second miner."
        ),
    ] = None,
    dispute: Annotated[
        bool | None,
        typer.Option(
            help="Take a caught miner to court for a refund. This needs a deposit and publishes one input.",
            show_default="ask; yes on a local network",
        ),
    ] = None,
    max_price: MaxPriceOption = None,
    miners: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=16,
            help="Number of miners to draw for the job.",
            show_default="4, or replicas + 1 if greater; up to 16 while units wait",
        ),
    ] = None,
    deadline: Annotated[
        float | None,
        typer.Option(min=1, help="Seconds until any account may close the job.", show_default="none"),
    ] = None,
    fuel: Annotated[
        str | None,
        typer.Option(
            metavar="N",
            help="Fuel limit per unit, such as 2e9.",
            show_default="what a unit needs, as far as the budget can pay",
        ),
    ] = None,
    confidential: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Run a script only in enclaves that this rule (TOML) accepts, hidden from the miners.",
        ),
    ] = None,
    node: NodeOption = None,
    json_output: Annotated[
        bool,
        typer.Option(
            "--json",
            help="Print the final costs as JSON to standard error. For a program, also print one JSON line "
            "per input.",
        ),
    ] = False,
    encoding: EncodingOption = None,
    text: TextOption = None,
    decimal: DecimalOption = None,
    seed: Annotated[int | None, typer.Option(help="Chooses other random numbers.")] = None,
    private: Annotated[
        bool,
        typer.Option(
            "--private", help="Show code and inputs only to the job's miners, and never in a block."
        ),
    ] = False,
    developer: DeveloperOption = None,
    native: CallOptions,
) -> None:
    """Run a Python script or a WebAssembly program on miners.

    Several miners run each unit, and a result is accepted only if they agree. A local network needs no setup.
    A block may publish a unit's code and input, unless you pass `--private` or `--confidential`.

    **Scripts** give the same results as `noria run script.py --map FILE`: one line of JSON per input. With
    `--output`, repeat the command to resume an interrupted run.

    **Programs** write their output as with `noria run`. The log and one summary line per input go to standard
    error. If the chain does not pin the program, it is uploaded to each miner.

    **Files** that you name with `--files` are uploaded once to each miner, who can read them. The files that
    calls write arrive in `--output-dir`, and overwrite nothing.

    **With `--native`**, members of your group run the command after `--`, and nothing verifies the results. A
    line of `--map` replaces `{}` in its arguments. With `--output-dir`, repeat the command to resume.

    Ctrl-C cancels the job: the miners stop and the unspent budget is refunded. If a job is waiting, `noria
    job explain` shows why.

    **Exit codes**: 0 success; 1 the job or an input failed; 2 usage error; 11 to 15 the only unit of a
    program or command failed (see `noria run --help`); 130 interrupted.
    """
    from noria.cli.job.running import run_job
    from noria.client.job.settings import JobOptions

    native.check()
    if native.native:
        of_sandbox: dict[str, object] = {
            "confidence": confidence,
            "audit": audit,
            "dispute": dispute,
            "fuel": fuel,
            "seed": seed,
            "confidential": confidential,
            "developer": developer,
            "text": text,
            "decimal": decimal,
        }
        refuse_sandbox_options(files, of_sandbox)
    if budget is None:
        budget = NATIVE_BUDGET if native.native else BUDGET
    if confidence is not None and replicas is not None:
        raise BadArgument("--confidence sets the number of replicas: remove --replicas")
    limit = None if fuel is None else parse_fuel(fuel)
    wei = amount_option(budget, "--budget")
    options = JobOptions(
        node=node,
        replicas=replicas,
        confidence=confidence,
        audit=None if audit is None else parse_audit(audit),
        dispute=dispute,
        max_price=None if max_price is None else amount_option(max_price, "--max-price"),
        miners=miners,
        deadline=deadline,
        fuel_limit=limit,
        seed=seed,
        public=False if private else None,
        confidential=rule_option(confidential, "--confidential"),
    )
    input_format = parse_input_format(files.map_file, encoding, text, decimal)
    if native.native:
        from noria.cli.native.running import run_command

        run_command(files, native, wei, options, encoding, as_json=json_output)
        return
    for_programs = files.check(has_rule=confidential is not None, has_developer=developer is not None)
    try:
        run_job(files, wei, options, input_format, developer, for_programs=for_programs, as_json=json_output)
    except BudgetSpent:
        advice = _after_spent_budget(has_output=files.output is not None, for_programs=for_programs)
        raise OperationError(f"the budget of {budget} is used up: {advice}") from None


def _after_spent_budget(*, has_output: bool, for_programs: bool) -> str:
    """Return how to finish the work, and what that costs. Only a script's `--output` resumes."""
    again = "run the same command with a larger --budget"
    if for_programs:
        return f"{again}, and leave out each --input that is done, or you pay for it again"
    if has_output:
        return f"{again} to resume"
    return f"{again}. You then pay for every line again; add --output FILE, so that later runs can resume"
