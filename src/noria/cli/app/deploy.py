"""``noria deploy``, ``noria app rollback`` and ``noria app restore``: the commands that install a version."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.cli.app.run import EntryOption, EnvFileOption, TargetArgument
from noria.cli.app.session import (
    ForceOption,
    NameArgument,
    Session,
    address_of,
    dates,
    money_fields,
    paid_for,
    session,
    valid_name,
)
from noria.cli.run.display import show_log
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import NodeOption, address_option, amount_option
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import note, show, warn
from noria.hosting.client.backups import Backup
from noria.hosting.client.commands import command_key
from noria.hosting.client.first_version import await_final_draw, is_local, replace_dead_hosts
from noria.hosting.client.lease import Lease
from noria.hosting.client.local import try_start
from noria.hosting.client.owner import HostsFailed, Owner, StartFailed
from noria.hosting.client.packing import pack
from noria.hosting.hub import money
from noria.hosting.hub.calls import ALLOWED_MAX
from noria.hosting.version import Update
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.types import Address
from noria.work.files.manifest import Folder
from noria.work.units.ids import BlobId

INSTALL_SECONDS: Final = 180
RENT_PER_USE_MAX: Final = 1_000
"""A thousandth of the rent pays for about 250 small pages."""
FINALITY_EPOCHS: Final = 4
"""Hosts obey a reset when it is final."""

app = typer.Typer()
NowOption = Annotated[
    bool,
    typer.Option(
        "--now",
        help="Do not wait until new hosts are final. A reorganisation can then empty the application.",
    ),
]


@dataclass(frozen=True, slots=True)
class Terms:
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

    def allowed(self) -> list[Address]:
        """Return the miners, or nothing for all."""
        if self.miners is None:
            return []
        found = sorted({address_option(each.strip(), "--miners") for each in self.miners.split(",")})
        if not 3 <= len(found) <= ALLOWED_MAX:
            raise BadArgument(f"--miners needs 3 to {ALLOWED_MAX} different miners, not {len(found)}")
        return found

    async def check(self, lease: Lease) -> tuple[int, int, int, list[Address]]:
        """Return the arguments of `Lease.open`, if it can succeed."""
        if self.budget is None:
            raise BadArgument(f'{lease.name} is not open yet: add a budget, such as --budget "50 NOR"')
        budget = amount_option(self.budget, "--budget")
        allowed = self.allowed()
        price = await lease.quote(
            None if self.price is None else amount_option(self.price, "--price"), allowed
        )
        use = (
            money.daily_rent(price)
            if self.use is None
            else amount_option(self.use.removesuffix("/day"), "--use")
        )
        if use < (least := money.daily_rent(price) // RENT_PER_USE_MAX):
            raise BadArgument(
                f'this --use would refuse most visitors: allow "{exact_amount(least)}/day" or more'
            )
        await lease.check_budget(budget, price, use)
        return budget, price, use, allowed


@app.command(
    epilog=examples(
        'noria deploy app.py --name notes --budget "50 NOR" --use "3 NOR/day"',
        "noria deploy app.py --name notes --env-file .env",
        'noria deploy public --name homepage --budget "30 NOR"',
    )
)
@with_groups
def deploy(
    *,
    target: TargetArgument,
    name: Annotated[str, typer.Option(help="The first part of its address.", callback=valid_name)],
    terms: Terms,
    env_file: EnvFileOption = None,
    entry: EntryOption = "",
    at_once: NowOption = False,
    node: NodeOption = None,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """Have three miners host a web application, or update it.

    The hosts can read all its files and data. An update keeps the state, and a repeated command pays nothing
    twice. Except on a local network, the first version waits until the draw of the hosts is final.
    """
    packed = pack(target, env_file, entry)
    key = keys.key(create=terms.budget is not None)  # Without a budget, it can only update.
    for line in packed.lines:
        note(line)

    async def run() -> None:
        async with session(name, node, key, pays=True) as now:
            old = await now.lease.find_open()
            if old and not env_file and (names := await Owner(now.links, old, key).variables()):
                raise BadArgument(
                    f"{name} would lose its variables {', '.join(names)}: pass --env-file again, or an empty "
                    "file to remove them"
                )
            owned = packed.obeying(command_key(key, now.access.genesis_root, name))
            await try_start(owned, show_log)
            if not old:
                await now.lease.await_enrolment()
                await _open(now, *await terms.check(now.lease))
            elif terms != Terms():
                warn(f"{name} is open, so it keeps its budget and terms: `noria app top-up` adds money")
            await _await_final_draw(now, at_once)
            await _install(now, owned.version, owned.chunks, owned.settings.kind == "static", json_output)

    asyncio.run(run())


@app.command(epilog=examples("noria app rollback notes", "noria app rollback notes --to 2"))
@with_groups
def rollback(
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
    json_output: JsonOption = False,
) -> None:
    """Return to an earlier version, and keep the state.

    The old code gets a new number, so a second rollback undoes the first.
    """
    key = keys.key()

    async def run() -> None:
        async with session(name, node, key) as now:
            owner = Owner(now.links, await now.lease.read(), key)
            if not (current := (survey := await owner.survey()).update):
                raise OperationError(f"{name} cannot roll back: {survey.problem}")
            kept = [each for each in owner.versions(survey) if each.root != current.root]
            if not (old := next((each for each in kept if to in (None, each.number)), None)):
                numbers = ", ".join(str(each.number) for each in kept) or "none"
                raise OperationError(
                    f"{name} serves version {current.number}; other versions that hosts keep: {numbers}"
                )
            note(f"returning to the code of version {old.number}")
            await _install(now, await owner.folder(old.root), {}, old.is_static, json_output)

    asyncio.run(run())


@app.command(epilog=examples("noria app restore notes notes.tar"))
@with_groups
def restore(
    *,
    name: NameArgument,
    file: Annotated[Path, typer.Argument(exists=True, dir_okay=False, help="From `noria app backup`.")],
    force: ForceOption = False,
    at_once: NowOption = False,
    terms: Terms,
    node: NodeOption = None,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """Replace the code and the state with a backup, on newly drawn hosts.

    It first saves the present state in the current folder. A new or closed application needs --budget.
    """
    key = keys.key()
    backup = Backup.load(file, key.address)

    async def run() -> None:
        async with session(name, node, key, pays=True) as now:
            if not (old := await now.lease.find_open()):
                await _open(now, *await terms.check(now.lease))
            else:
                allowed = terms.allowed() or old.allowed
                if terms != Terms(miners=terms.miners):
                    warn(f"{name} is open, so it keeps its budget, use and price")
                await now.lease.quote(old.price, allowed)
                # Blank hosts are those of a restore that was interrupted.
                if not (await now.save_first(force)).is_blank or allowed != old.allowed:
                    await now.lease.reset(old, allowed)
                note("waiting for the new hosts, who begin when their draw is final")
            await _await_final_draw(now, at_once)
            is_static = Update.decode(backup.certificate.head.roots.update).is_static
            # The backup may be of another application, or from another chain.
            version, chunks = backup.version_obeying(command_key(key, now.access.genesis_root, name))
            await _install(now, version, chunks, is_static, json_output, backup.state)

    asyncio.run(run())


async def _open(now: Session, budget: int, price: int, use: int, allowed: list[Address]) -> None:
    rent = exact_amount(money.daily_rent(price))
    note(
        f"locking {exact_amount(budget)}: a day costs {rent} of rent, and at most {exact_amount(use)} of use"
    )
    if await now.lease.open(budget, price, use, allowed):
        await replace_dead_hosts(now.lease, now.links, note)


async def _await_final_draw(now: Session, at_once: bool) -> None:
    if not at_once and not await is_local(now.access):
        await await_final_draw(now.lease, now.links, now.access, now.access.facts.epoch_seconds, note)


async def _install(
    now: Session,
    version: Folder,
    chunks: Mapping[BlobId, bytes],
    is_static: bool,
    json_output: bool,
    state: Folder | None = None,
) -> None:
    owner = await now.owner()
    seconds = INSTALL_SECONDS + FINALITY_EPOCHS * now.access.facts.epoch_seconds
    try:
        confirmed = await owner.install(version, chunks, is_static=is_static, seconds=seconds, state=state)
    except StartFailed as log:
        show_log(str(log).encode())
        raise OperationError(
            "the start-up has failed on the hosts, so the version and the state stay as they were"
        ) from None
    except HostsFailed as error:
        if len((await owner.survey()).answers) > 1:
            raise
        name = now.lease.name
        raise OperationError(
            f"{error}. Fewer than two hosts answer. If they are gone for good, `noria app restore {name} "
            f"FILE --force` draws new ones. Without a backup, run `noria app close {name} --force` and deploy"
        ) from None
    if (update := Update.decode(confirmed.head.roots.update)).root != version.id:
        note("the hosts serve these files already")
    if hidden := await owner.hidden(version, confirmed):
        warn(f"the application has changed these files, so its state hides yours: {', '.join(hidden)}")
    record = await now.lease.read()
    hosts = len(confirmed.head.members)
    if not (url := await address_of(now.access, record.name)):
        note("this node has no gateway: start one with `noria node --gateway 8088`, or use `noria app get`")
    summary = f"version {update.number}, {'three' if hosts == 3 else 'two'} hosts, {paid_for(record)}"
    fields = {"url": url, "version": update.number, "uploaded_bytes": owner.uploaded, "hidden": hidden}
    show(json_output, f"{url or record.name}   {summary}\n{dates(record)}", **money_fields(record), **fields)
