"""``noria data approve``, ``revoke`` and ``list``: who may run which script. None sends a transaction."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable
from contextlib import closing, suppress
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.cli.data.owner_options import (
    NameArgument,
    OwnerOptions,
    YesOption,
    open_folder,
    published,
)
from noria.cli.shared.errors import BadArgument, CommandError, bad_argument
from noria.cli.shared.formatting import count_of
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import JsonOption, address_option, connected
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import confirm, note, show, warn
from noria.cli.shared.quantities import parse_fuel
from noria.datasets.arguments import describe_arguments, describe_choices, parse_choices
from noria.datasets.errors import DataError
from noria.datasets.owner.costs import covered_fuel
from noria.datasets.owner.database import ANYBODY, Approval
from noria.datasets.owner.private_folder import PrivateFolder, find_folders
from noria.datasets.running import read_folder, run_script
from noria.datasets.scripts import check_arguments, read_approvable, script_hash
from noria.market.enclaves.rule import protection_of
from noria.primitives.addresses import checksum_address
from noria.primitives.text import mask_unprintable
from noria.primitives.types import Address

DEFAULT_FUEL: Final = 10**12
AccountsOption = Annotated[
    list[str] | None, typer.Option("--for", help="An account, or `anybody`. Repeat it.", metavar="ADDRESS")
]
app = typer.Typer()


@app.command(epilog=examples("noria data approve cardio risk.py --for 0x… --argument min_age=18,40,65"))
@with_groups
def approve(
    *,
    name: NameArgument,
    script: Annotated[Path, typer.Argument(help="The researcher's Python file.")],
    accounts: AccountsOption = None,
    argument: Annotated[
        list[str] | None, typer.Option(help="The allowed values of one argument.", metavar="NAME=A,B")
    ] = None,
    runs: Annotated[
        int | None, typer.Option(min=1, max=10**9, help="Most different questions of all these accounts.")
    ] = None,
    fuel: Annotated[
        str | None,
        typer.Option(help="Fuel limit of a run.", show_default="1e12, or what the price covers"),
    ] = None,
    yes: YesOption = False,
    options: OwnerOptions,
) -> None:
    """Read a script, try it on the sample, and allow it.

    A value is JSON if it can be, and otherwise text, so 40, 40.0 and "40" differ. The approval replaces
    earlier ones of this script for these accounts.
    """
    folder, source, allowed = open_folder(name, options), read_approvable(script), _accounts(accounts)
    if not allowed or (ANYBODY in allowed and len(allowed) > 1):
        raise BadArgument("say who may run the script: either --for ADDRESS, or --for anybody")
    with bad_argument(DataError):
        check_arguments(source, choices := parse_choices(argument or ()))
    limit = asyncio.run(_fuel_limit(folder, options, None if fuel is None else parse_fuel(fuel)))
    new = Approval(script_hash(source), mask_unprintable(script.name), source, choices, limit, runs, allowed)
    # Line numbers keep a script's text from passing for this command's.
    for number, line in enumerate(source.decode().splitlines(), 1):
        print(f"{number:4} | {line}")
    _try_on_sample(folder, new)
    size = folder.rules.result_bytes
    length = count_of(size, "byte") if size % 1024 else f"{size >> 10} KiB"
    questions = math.prod(map(len, choices.values()))
    answers = min(questions, runs or questions)
    with closing(folder.database()) as database:
        is_known = new.script in database.script_names()
        way = "approval, besides those of the script's earlier approvals" if is_known else "script"
        print(_describe(new))
        print(f"at most {count_of(answers, 'answer')} of {length} can leave through this {way}")
        print("each also carries one yes or no: whether the sandbox warned of its result", flush=True)
        confirm("Approve it?", yes)
        database.approve(new)
        print(_in_force("approved. In force", database.approvals()))


async def _fuel_limit(folder: PrivateFolder, options: OwnerOptions, wanted: int | None) -> int:
    async with connected(options.node) as access:
        entry = await published(access, folder, options)
        covered = await covered_fuel(access, folder.rules, entry.price)
    if covered < (wanted or 1):
        what = (
            f"covers only {covered:,} fuel: lower --fuel, or"
            if covered
            else "does not cover an answer's gas:"
        )
        raise CommandError(f"the price {what} raise it with `noria data price`")
    return wanted or min(covered, DEFAULT_FUEL)


def _try_on_sample(folder: PrivateFolder, new: Approval) -> None:
    first = {name: values[0] for name, values in new.choices.items()}
    note(f"trying main({describe_arguments(first)}) on the sample")
    sample = read_folder(folder.path / "sample")
    outcome = run_script(new.source, first, sample, result_bytes=folder.rules.result_bytes, fuel=new.fuel)
    for line in outcome.log.splitlines()[-20:]:
        print(f" log | {mask_unprintable(line)}")
    if outcome.result is None:
        raise CommandError("the script fails on the sample, so it is not approved: see its log above")
    result = mask_unprintable(outcome.result.decode())
    print(f"on the sample it uses {outcome.fuel:,} fuel, and returns {result}")


@app.command(
    epilog=examples(
        "noria data revoke cardio --for 0x…",
        "noria data revoke cardio risk.py",
        "noria data revoke cardio --all",
    )
)
@with_groups
def revoke(
    *,
    name: NameArgument,
    script: Annotated[str | None, typer.Argument(help="A script's file, name or hash.")] = None,
    accounts: AccountsOption = None,
    everything: Annotated[bool, typer.Option("--all", help="End every approval.")] = False,
    options: OwnerOptions,
) -> None:
    """End the approvals of an account, of a script, or all.

    It takes effect at once, also for requests that wait. It cannot recall an answer that was sent.
    """
    named = _accounts(accounts)
    if everything == (script is not None or bool(named)):
        raise BadArgument("say what to revoke: a script, --for ADDRESS or both, or else --all")
    with closing(open_folder(name, options).database()) as database:
        scripts = [None] if script is None else _matching(script, database.script_names())
        count = sum(database.revoke(account, each) for account in named or [None] for each in scripts)
        left = database.approvals()
    print(_in_force(f"revoked {count_of(count, 'approval')}. Still in force", left))
    if {*named} - {ANYBODY} and any(ANYBODY in each.accounts for each in left):
        warn("a revoked account can still run what is approved for anybody: --for anybody ends that")
    if not count and not everything:
        raise CommandError("no approval in force matches, so nothing has changed: check the script and --for")


def _matching(text: str, names: dict[bytes, str]) -> list[bytes]:
    """Return every version that was approved under this name, or with this content or hash."""
    digits = text.lower().removeprefix("0x")
    with suppress(DataError):
        digits = script_hash(read_approvable(Path(text))).hex()
    return [
        script
        for script, name in names.items()
        if name == Path(text).name or (len(digits) >= 8 and script.hex().startswith(digits))
    ]


@app.command("list", epilog=examples("noria data list"))
@with_groups
def list_sets(*, options: OwnerOptions, json_output: JsonOption = False) -> None:
    """List your data sets and their approvals."""
    lines, sets = [], []
    for path in find_folders(options.folder):
        try:
            folder = PrivateFolder.open(path)
        except (DataError, OSError) as error:
            warn(str(error))
            continue
        with closing(folder.database()) as database:
            approvals = database.approvals()
        rules, owner = folder.rules, checksum_address(folder.owner)
        place = f"{protection_of(rules.enclave)} enclaves" if rules.enclave else "your sandbox"
        title = f"{path.name} of {owner}, in {path}\nScripts run in {place}{', with review' * rules.review}."
        lines.append(_in_force(f"{title} Approvals", approvals))
        shown = [
            {key: getattr(each, key) for key in ("name", "script", "choices", "fuel", "runs", "used")}
            | {"accounts": _names(each)}
            for each in approvals
        ]
        about = {"name": path.name, "set": folder.set, "owner": owner, "folder": str(path), "runs_in": place}
        sets.append(about | {"review": rules.review, "result_bytes": rules.result_bytes, "approvals": shown})
    show(json_output, "\n\n".join(lines) or "You have no data set: see `noria data publish`.", sets=sets)


def _accounts(texts: list[str] | None) -> tuple[bytes, ...]:
    words = [word.strip() for text in texts or () for word in text.split(",")]
    return tuple(
        dict.fromkeys(ANYBODY if word == "anybody" else address_option(word, "--for") for word in words)
    )


def _names(approval: Approval) -> list[str]:
    return [checksum_address(Address(each)) if each else "anybody" for each in approval.accounts]


def _describe(each: Approval) -> str:
    runs = "" if each.runs is None else f"; {each.used} of {count_of(each.runs, 'run')} used"
    return (
        f"{each.name} ({each.script.hex()[:8]}) for {', '.join(_names(each))}: "
        f"{describe_choices(each.choices)}; {each.fuel:,} fuel{runs}"
    )


def _in_force(title: str, approvals: Iterable[Approval]) -> str:
    return f"{title}:" + ("".join(f"\n  {_describe(each)}" for each in approvals) or " none")
