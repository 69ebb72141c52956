"""``noria network publish`` and ``sign``."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from noria.cli.network.output import printer, sentences
from noria.cli.network.upgrade.commands import parse_time
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.confirmation import confirm
from noria.cli.shared.output import CliOutput
from noria.operate.network.group.folder import find_member, require_chain
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.hexes import format_data

if TYPE_CHECKING:
    from noria.network.joining.network_file import NetworkFile

app = typer.Typer()

FileArgument = Annotated[Path, typer.Argument(help="The network file.")]
FounderDirOption = Annotated[
    Path | None, typer.Option("--dir", help="The founder's folder.", show_default="this machine's")
]
HaltedOption = Annotated[
    bool, typer.Option("--halted", help="Declare that the chain has halted, so an upgrade needs no notice.")
]


@command(
    app,
    examples=[
        "noria network publish network.json --url https://example.org/network.json --seed a.example.org"
        " --seed b.example.org --seed c.example.org --seed d.example.org",
        "noria network publish network.json --rpc-url https://a.example.org",
    ],
)
def publish(
    file: FileArgument,
    *,
    url: Annotated[list[str] | None, typer.Option(help="Where the file will be. May be repeated.")] = None,
    seed: Annotated[
        list[str] | None,
        typer.Option(
            metavar="HOST[:PORT]", help="A founder's running node, or any multiaddress. Name at least four."
        ),
    ] = None,
    rpc_url: Annotated[list[str] | None, typer.Option(help="A public JSON-RPC URL. May be repeated.")] = None,
    contact: Annotated[str | None, typer.Option(help="An https or mailto URL for asking for coins.")] = None,
    upgrade_at: Annotated[
        str | None, typer.Option(metavar="TIME", help="When this version's new forks begin, after a week.")
    ] = None,
    cancel_upgrade: Annotated[
        bool, typer.Option("--cancel-upgrade", help="Remove the forks that have not begun.")
    ] = False,
    serial: Annotated[int | None, typer.Option(min=1, help="The serial.", show_default="the next")] = None,
    halted: HaltedOption = False,
    given: FounderDirOption = None,
    json_output: JsonOption = False,
) -> CliOutput:
    """Write the next version of a public network's file, and sign it. Run this on a founder.

    An omitted option keeps its value, and a repeated one replaces the whole list. More than half of the
    founders must sign the file before you upload it.
    """
    from noria.operate.network.publishing.drafting import FileChanges, next_draft
    from noria.operate.network.publishing.signing import open_signer

    if upgrade_at is not None and cancel_upgrade:
        raise BadArgument("--upgrade-at and --cancel-upgrade cannot be combined: pass only one")
    changes = FileChanges(
        urls=url or (),
        seeds=seed or (),
        rpc_urls=rpc_url or (),
        contact=contact,
        upgrade_seconds=None if upgrade_at is None else parse_time(upgrade_at, time.time(), "--upgrade-at"),
        cancels_upgrade=cancel_upgrade,
        serial=serial,
        is_halted=halted,
    )
    report = printer(json_output)
    with open_signer(_founder_folder(given)) as signer:
        signer.look_up(report)
        draft = next_draft(signer, file, changes)
        return _output(file, signer.sign(draft, file, report, lambda: None, is_halted=halted))


@command(app, examples=["noria network sign network.json"])
def sign(
    file: FileArgument,
    *,
    halted: HaltedOption = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask.")] = False,
    given: FounderDirOption = None,
    json_output: JsonOption = False,
) -> CliOutput:
    """Show what a network file changes, and add this founder's signature to it.

    A founder never signs two texts with one serial. A new upgrade needs a week's notice, and one that is less
    than a day away cannot change.
    """
    from noria.operate.network.publishing.signing import open_signer

    report = printer(json_output)
    with open_signer(_founder_folder(given)) as signer:
        draft = signer.read(file)
        signer.look_up(report)

        def ask() -> None:
            asyncio.run(confirm("Sign this file?", yes))

        return _output(file, signer.sign(draft, file, report, ask, is_halted=halted))


def _founder_folder(given: Path | None) -> Path:
    folder, member = find_member(given)
    if member is None:
        raise OperationError(f"{folder} is not a founder's folder: run this on a founder, or pass --dir")
    require_chain(folder, member)
    return folder


def _output(path: Path, file: NetworkFile) -> CliOutput:
    root = format_data(file.genesis_root)
    locators = [f"{url}#{root}" for url in file.urls]
    lines = [
        f"{path} has serial {file.serial}, and {len(file.signatures)} of {len(file.founders)} signatures."
    ]
    if file.missing_signatures:
        lines.append(
            f"It needs {file.missing_signatures} more before you upload it. Pass it to the next founder, who"
            f" runs `noria network sign {path.name}`."
        )
    else:
        lines.append(
            f"It is valid, and the founders' nodes pass it on. Upload it to {' and '.join(file.urls)}."
        )
        lines += [f"Strangers join with `noria network use {locator}`." for locator in locators[:1]]
    document = {
        "serial": file.serial,
        "genesis_root": root,
        "signers": [checksum_address(account) for account in file.signatures],
        "missing_signatures": file.missing_signatures,
        "seeds": file.seeds,
        "locators": locators,
    }
    return CliOutput(sentences(*lines), document)
