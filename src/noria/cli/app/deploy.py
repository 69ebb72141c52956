"""``noria deploy``, ``noria app rollback`` and ``noria app restore``: the commands that install a version."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from noria.cli.app.descriptions import dates, money_fields, paid_for
from noria.cli.app.options import ForceOption, NameArgument, valid_name
from noria.cli.app.run import EntryOption, EnvFileOption, TargetArgument
from noria.cli.run.display import show_log
from noria.cli.shared.command import command
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import NodeOption, connected
from noria.cli.shared.output import Output, interruptible, note
from noria.hosting.client.backups import Backup
from noria.hosting.client.hosted_app import HostedApp, Installed
from noria.hosting.client.local_names import browser_advice
from noria.hosting.client.packing import pack
from noria.hosting.client.terms import Terms

app = typer.Typer()
NowOption = Annotated[
    bool,
    typer.Option(
        "--now",
        help="Do not wait until new hosts are final. A reorganisation can then empty the application.",
    ),
]


@dataclass(frozen=True, slots=True)
class TermsOptions:
    """What the owner offers for a new application."""

    budget: Annotated[
        str | None, typer.Option(help="Money to lock for a new application.", metavar="AMOUNT")
    ] = None
    use: Annotated[
        str | None,
        typer.Option(
            help="The most that visitors may cost a day.",
            metavar="AMOUNT",
            show_default="as much as the rent",
        ),
    ] = None
    price: Annotated[
        str | None, typer.Option(help="Price per fuel.", metavar="AMOUNT", show_default="the median ask")
    ] = None
    miners: Annotated[
        str | None, typer.Option(help="Draw hosts only from these miners.", metavar="0x…,0x…")
    ] = None

    def terms(self) -> Terms:
        """Return the offer."""
        return Terms(self.budget, self.use, self.price, self.miners)


@command(
    app,
    examples=[
        'noria deploy app.py --name notes --budget "50 NOR" --use "3 NOR/day"',
        "noria deploy app.py --name notes --env-file .env",
        'noria deploy public --name homepage --budget "30 NOR"',
    ],
)
async def deploy(
    *,
    target: TargetArgument,
    name: Annotated[str, typer.Option(help="The first part of its address.", callback=valid_name)],
    offer: TermsOptions,
    env_file: EnvFileOption = None,
    entry: EntryOption = "",
    at_once: NowOption = False,
    node: NodeOption = None,
    keys: KeyOptions,
) -> Output:
    """Have three miners host a web application, or update it.

    The hosts can read all its files and data. An update keeps the state, and a repeated command pays nothing
    twice. Except on a local network, the first version waits until the draw of the hosts is final.
    """
    with interruptible():
        packed = pack(target, env_file, entry)
    key = keys.key(create=offer.budget is not None)  # Without a budget, it can only update.
    for line in packed.lines:
        note(line)
    async with connected(node, pays=True) as access, HostedApp.open(access, key, name, note) as hosted:
        installed = await hosted.deploy(
            packed, offer.terms(), show_log, replace_variables=env_file is not None, at_once=at_once
        )
    return _describe(installed)


@command(app, examples=["noria app rollback notes", "noria app rollback notes --to 2"])
async def rollback(
    *,
    name: NameArgument,
    to: Annotated[
        int | None,
        typer.Option(
            help="A version that the hosts keep.", metavar="NUMBER", show_default="the previous one"
        ),
    ] = None,
    node: NodeOption = None,
    keys: KeyOptions,
) -> Output:
    """Return to an earlier version, and keep the state.

    The old code gets a new number, so a second rollback undoes the first.
    """
    key = keys.key()
    async with connected(node) as access, HostedApp.open(access, key, name, note) as hosted:
        return _describe(await hosted.rollback(to, show_log))


@command(app, examples=["noria app restore notes notes.tar"])
async def restore(
    *,
    name: NameArgument,
    file: Annotated[Path, typer.Argument(exists=True, dir_okay=False, help="From `noria app backup`.")],
    force: ForceOption = False,
    at_once: NowOption = False,
    offer: TermsOptions,
    node: NodeOption = None,
    keys: KeyOptions,
) -> Output:
    """Replace the code and the state with a backup, on newly drawn hosts.

    It first saves the present state in the current folder. A new or closed application needs --budget.
    """
    key = keys.key()
    with interruptible():
        backup = Backup.load(file, key.address)
    async with connected(node, pays=True) as access, HostedApp.open(access, key, name, note) as hosted:
        return _describe(await hosted.restore(backup, offer.terms(), show_log, force=force, at_once=at_once))


def _describe(installed: Installed) -> Output:
    if advice := browser_advice(installed.url or ""):
        note(advice)
    record = installed.app
    hosts = "three" if installed.hosts == 3 else "two"
    summary = f"version {installed.version}, {hosts} hosts, {paid_for(record)}"
    fields = {
        **money_fields(record),
        "url": installed.url,
        "version": installed.version,
        "uploaded_bytes": installed.uploaded_bytes,
        "hidden": installed.hidden,
    }
    return Output(f"{installed.url or record.name}   {summary}\n{dates(record)}", fields)
