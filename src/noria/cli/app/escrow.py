"""``noria app top-up``, ``backup`` and ``close``: the commands that keep an application's money and data."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Annotated

import typer

from noria.bindings.market.job_on_chain import block_seconds
from noria.cli.app.session import ForceOption, NameArgument, dates, money_fields, paid_for, session
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import NodeOption, amount_option
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import note, show, warn
from noria.hosting.client.owner import Owner
from noria.hosting.hub.views import State
from noria.primitives.amounts import exact_amount
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument
from noria.primitives.times import format_duration, format_time

app = typer.Typer()


@app.command(epilog=examples('noria app top-up notes "20 NOR"'))
@with_groups
def top_up(
    *,
    name: NameArgument,
    amount: Annotated[str, typer.Argument(help="The money to add.")],
    node: NodeOption = None,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """Add money to an application's escrow.

    Anybody can do this, but a refund goes to the owner.
    """
    value = amount_option(amount, "AMOUNT")
    key = keys.key()

    async def run() -> None:
        async with session(name, node, key, pays=True) as now:
            record = await now.lease.top_up(value)
            show(json_output, f"{name} is {paid_for(record)}\n{dates(record)}", **money_fields(record))

    asyncio.run(run())


@app.command(epilog=examples("noria app backup notes notes.tar"))
@with_groups
def backup(
    *,
    name: NameArgument,
    file: Annotated[Path, typer.Argument(dir_okay=False, help="The tar file to write or replace.")],
    node: NodeOption = None,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """Save the code and the state in a file that only you can read.

    It checks every byte against the hosts' signatures. One host is enough, and the application may be frozen.
    """
    if file.suffix != ".tar":
        raise BadArgument(f"{file} must end with .tar, so that it replaces no other kind of file")
    key = keys.key()

    async def run() -> None:
        async with session(name, node, key) as now:
            owner = Owner(now.links, await now.lease.read(), key)
            saved = await owner.backup(survey := await owner.survey())
        if len(survey.answers) == 1:
            warn("only one host answers: if the other two had continued without it, their writes are missing")
        with writing(file):
            saved.save(file, key)
        time = saved.certificate.head.time
        size = saved.state.size
        text = f"{file} holds {name} as of {format_time(time)}, with {size:,} bytes of state"
        show(json_output, text, file=str(file), time=time, state_bytes=size)

    asyncio.run(run())


@app.command(epilog=examples("noria app close notes"))
@with_groups
def close(
    *,
    name: NameArgument,
    force: ForceOption = False,
    wait: Annotated[
        bool, typer.Option(help="Wait for the refund. Otherwise, repeat the command later.")
    ] = True,
    node: NodeOption = None,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """End an application, and take back the rest of its escrow.

    It first saves a backup in the current folder, because the hosts delete the state. The name stays yours.
    """
    key = keys.key()

    async def run() -> None:
        async with session(name, node, key, pays=True) as now:
            is_open = (await now.lease.read()).state == State.OPEN
            saved = await now.save_first(force) if is_open else None
            record = await now.lease.close()
            facts = now.access.facts
            if saved:  # Visitors could still write until the transaction.
                await now.save_first(True, saved)
            last = record.closing_block + facts.number("close_blocks")
            if (blocks := last + 1 - (await now.access.head()).number) > 0:
                when = format_duration(blocks * block_seconds(facts.parameters))
                text = f"{name} is closed. The rest of its escrow is due in about {when}, after block {last}"
                if not wait:
                    text += f": then repeat `noria app close {name}`"
                    return show(json_output, text, name=name, refunded=False, refund_block=last + 1)
                note(f"{text}; waiting")
            amount = await now.lease.refund(last)
            rest = exact_amount(amount) if amount else "the rest of its escrow"
            text = f"{name} is closed, and {rest} is back in your account"
            return show(
                json_output, text, name=name, refunded=True, refund_wei=str(amount) if amount else None
            )

    asyncio.run(run())
