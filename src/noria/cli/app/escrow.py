"""``noria app top-up``, ``backup``, ``rescue`` and ``close``: they keep an application's money and data."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from noria.cli.app.deletion import announce_deletion
from noria.cli.app.descriptions import dates, money_fields, paid_for
from noria.cli.app.options import ForceOption, NameArgument, UnusedYesOption
from noria.cli.shared.command import command
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import NodeOption, amount_option, any_access, connected
from noria.cli.shared.output import CliOutput, note
from noria.hosting.client.rescuing import RescueClient
from noria.hosting.services.client.hosted_service import (
    HostedService,
    by_kind,
    close_any,
    open_hosted,
)
from noria.hosting.services.client.kinds import is_service
from noria.primitives.addresses import parse_address
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import BadArgument, bad_argument
from noria.primitives.times import format_duration, format_time

app = typer.Typer()


@command(app, examples=['noria app top-up notes "20 NOR"'])
async def top_up(
    *,
    name: NameArgument,
    amount: Annotated[str, typer.Argument(help="The money to add.")],
    node: NodeOption = None,
    keys: KeyOptions,
) -> CliOutput:
    """Add money to an application's escrow.

    Anybody can do this, but a refund goes to the owner.
    """
    value = amount_option(amount, "AMOUNT")
    key = await keys.key()
    async with connected(node, pays=True) as access, open_hosted(access, key, name, note) as hosted:
        record = await hosted.top_up(value)
        is_native = await is_service(hosted.owner(record))
    text = f"{name} is {paid_for(record, is_native)}\n{dates(record, is_native)}"
    return CliOutput(text, money_fields(record, is_native))


@command(app, examples=["noria app backup notes notes.tar"])
async def backup(
    *,
    name: NameArgument,
    file: Annotated[Path, typer.Argument(dir_okay=False, help="The tar file to write.")],
    source: Annotated[
        str | None,
        typer.Option(
            "--from-host", metavar="HOST", help="Save the data that a service's former host has set aside."
        ),
    ] = None,
    node: NodeOption = None,
    keys: KeyOptions,
) -> CliOutput:
    """Save the code and the state in a file that only you can read.

    It checks every byte against the hosts' signatures. One host is enough, and the application may be frozen.
    A service takes a fresh copy first. One earlier FILE stays, with the ending .previous.tar.
    """
    if file.suffix != ".tar":
        raise BadArgument(f"{file} must end with .tar, so that it replaces no other kind of file")
    with bad_argument(ValueError, prefix="--from-host: "):
        host = None if source is None else parse_address(source)
    key = await keys.key()
    async with any_access(node) as access, open_hosted(access, key, name, note) as hosted:
        if host:
            saved = await HostedService(hosted).backup_from(host, file)
        else:
            saved = await (await by_kind(hosted)).backup(file)
    time = saved.certificate.head.time
    size = saved.state.size
    text = f"{file} holds {name} as of {format_time(time)}, with {size:,} bytes of state"
    return CliOutput(text, {"file": str(file), "time": time, "state_bytes": size})


@command(app, examples=["noria app rescue notes"])
async def rescue(*, name: NameArgument, node: NodeOption = None, keys: KeyOptions) -> CliOutput:
    """Save the data that hosts keep from a group's lost branch.

    It writes a backup of each state into the current folder. `noria app restore` installs one.
    """
    key = await keys.key()
    async with connected(node) as access, open_hosted(access, key, name, note) as hosted:
        files = await RescueClient(hosted.links, key, name).save(hosted.save_here, note)
    text = (
        f"`noria app restore {name} {files[-1]}` installs the newest data. If the chain has lost the "
        "opening too, repeat your --budget, --use and --hosts, or --reset hosts for any miner"
    )
    return CliOutput(text, {"files": list(map(str, files))})


@command(app, examples=["noria app close notes"])
async def close(
    *,
    name: NameArgument,
    force: ForceOption = False,
    wait: Annotated[
        bool, typer.Option(help="Wait for the refund. Otherwise, repeat the command later.")
    ] = True,
    node: NodeOption = None,
    keys: KeyOptions,
    yes: UnusedYesOption = False,
) -> CliOutput:
    """End an application, and take back the rest of its escrow.

    It first saves a backup in the current folder, because the hosts delete the state. The name stays yours.
    """
    key = await keys.key()
    async with connected(node, pays=True) as access, open_hosted(access, key, name, note) as hosted:
        await announce_deletion(access, name, force=force)
        closing = await close_any(hosted, force=force)
        if closing.seconds_left is not None:
            last = closing.last_block
            when = format_duration(closing.seconds_left)
            text = f"{name} is closed. The rest of its escrow is due in about {when}, after block {last}"
            if not wait:
                text += f": then repeat `noria app close {name}`"
                return CliOutput(text, {"name": name, "refunded": False, "refund_block": last + 1})
            note(f"{text}; waiting")
        amount = await hosted.refund(closing)
    rest = exact_amount(amount) if amount else "the rest of its escrow"
    text = f"{name} is closed, and {rest} is back in your account"
    return CliOutput(text, {"name": name, "refunded": True, "refund_wei": str(amount) if amount else None})
