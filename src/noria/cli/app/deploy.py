"""``noria deploy``, ``noria app rollback`` and ``noria app restore``: the commands that install a version."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from noria.cli.app.deletion import announce_deletion
from noria.cli.app.descriptions import dates, money_fields, paid_for
from noria.cli.app.native import NativeServiceOptions, TwoWordEvery
from noria.cli.app.options import ForceOption, NameArgument, valid_name
from noria.cli.app.run import EntryOption, EnvFileOption
from noria.cli.run.display import show_log
from noria.cli.shared.command import command
from noria.cli.shared.confirmation import YesOption
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import NodeOption, connected
from noria.cli.shared.output import CliOutput, interruptible, note
from noria.hosting.client.backups import Backup
from noria.hosting.client.gateways import gateway_advice
from noria.hosting.client.hosted_app import InstalledVersion
from noria.hosting.client.local_names import browser_advice
from noria.hosting.client.packing import pack
from noria.hosting.client.terms import Terms
from noria.hosting.services.client.hosted_service import (
    LOSS,
    DeployedService,
    HostedService,
    by_kind,
    open_hosted,
)
from noria.hosting.services.client.packing import PackedService, pack_service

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
            help="The most that visitors, or a service's CPU time, may cost a day.",
            metavar="AMOUNT",
            show_default="as much as the rent; 20 NOR for a service",
        ),
    ] = None
    price: Annotated[
        str | None, typer.Option(help="Price per fuel.", metavar="AMOUNT", show_default="the median ask")
    ] = None
    miners: Annotated[
        str | None,
        typer.Option("--hosts", "--miners", help="Draw hosts only from these miners.", metavar="0x…,0x…"),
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
        'noria deploy --native --name dash --budget "2000 NOR" -- streamlit run app.py',
        'noria deploy --native --name api --every 1h "python refresh.py" -- uvicorn main:app',
    ],
    cls=TwoWordEvery,
)
async def deploy(
    *,
    target: Annotated[
        list[str],
        typer.Argument(
            metavar="PATH",
            help="A Python script, a folder or a .wasm file. With --native, a command after --.",
        ),
    ],
    name: Annotated[str, typer.Option(help="The first part of its address.", callback=valid_name)],
    offer: TermsOptions,
    env_file: EnvFileOption = None,
    entry: EntryOption = "",
    at_once: NowOption = False,
    service: NativeServiceOptions,
    node: NodeOption = None,
    keys: KeyOptions,
) -> CliOutput:
    """Have three miners host a web application, or update it.

    The hosts can read all its files and data. An update keeps the state, and a repeated command pays nothing
    twice. Except on a local network, the first version waits until the draw of the hosts is final.
    """
    wishes = service.wishes(target, entry)
    with interruptible():
        packed = pack_service(Path(), wishes, env_file) if wishes else pack(target[0], env_file, entry)
    key = await keys.key(create=offer.budget is not None)  # Without a budget, it can only update.
    for line in packed.lines:
        note(line)
    async with connected(node, pays=True) as access, open_hosted(access, key, name, note) as hosted:
        choices = {"replace_variables": env_file is not None, "at_once": at_once}
        if isinstance(packed, PackedService):
            return _describe(await HostedService(hosted).deploy(packed, offer.terms(), show_log, **choices))
        return _describe(await hosted.deploy(packed, offer.terms(), show_log, **choices))


@command(app, examples=["noria app rollback notes", "noria app rollback notes --version 2"])
async def rollback(
    *,
    name: NameArgument,
    to: Annotated[
        int | None,
        typer.Option(
            "--version",
            "--to",
            help="A version that the hosts keep.",
            metavar="NUMBER",
            show_default="the previous one",
        ),
    ] = None,
    node: NodeOption = None,
    keys: KeyOptions,
) -> CliOutput:
    """Return to an earlier version, and keep the state.

    The old code gets a new number, so a second rollback undoes the first. A service keeps the stricter
    of the two versions' visitors, and passes over versions that have failed, unless --to names one.
    """
    key = await keys.key()
    async with connected(node) as access, open_hosted(access, key, name, note) as hosted:
        owned = await by_kind(hosted)
        return _describe(await owned.rollback(to, show_log))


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
    yes: YesOption = False,
) -> CliOutput:
    """Replace the code and the state with a backup, on newly drawn hosts.

    It first saves the present state in the current folder. A new or closed application needs --budget.
    """
    key = await keys.key()
    with interruptible():
        backup = Backup.load(file, key.address)
    async with connected(node, pays=True) as access, open_hosted(access, key, name, note) as hosted:
        await announce_deletion(access, name, force=force, yes=yes)
        owned = HostedService(hosted) if backup.update.is_native else hosted
        return _describe(await owned.restore(backup, offer.terms(), show_log, force=force, at_once=at_once))


def _describe(result: InstalledVersion | DeployedService) -> CliOutput:
    is_native = isinstance(result, DeployedService)
    installed = result.installed if isinstance(result, DeployedService) else result
    if advice := browser_advice(installed.url or ""):
        note(advice)
    record = installed.app
    # A private service needs no shared gateway, because each member's `noria app open` is one.
    if not installed.url and (isinstance(result, InstalledVersion) or result.settings.visitors == "public"):
        note(gateway_advice(record.name))
    hosts = "three" if installed.hosts == 3 else "two"
    summary = f"version {installed.version}, {hosts} hosts, {paid_for(record, is_native)}"
    fields = {
        **money_fields(record, is_native),
        "url": installed.url,
        "version": installed.version,
        "uploaded_bytes": installed.uploaded_bytes,
        "hidden": installed.hidden,
    }
    if isinstance(result, InstalledVersion):
        return CliOutput(f"{installed.url or record.name}   {summary}\n{dates(record)}", fields)
    visitors = result.settings.visitors
    who = {"owner": "Only you", "members": "Members", "public": "Anybody"}[visitors]
    lines = [
        f"{installed.url if installed.url and visitors == 'public' else record.name}   {summary}",
        f"{who} can visit it: `noria app open {record.name}`",
        dates(record, is_native),
        LOSS,
    ]
    return CliOutput("\n".join(lines), fields | {"native": True, "visitors": visitors})
