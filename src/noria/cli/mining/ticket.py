"""``noria miner ticket``: issues, lists and revokes the tickets of a miner's agents."""

from __future__ import annotations

import os
import stat
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from noria.cli.mining.account import ConfigOption, DirOption, named_folder
from noria.cli.shared.command import command
from noria.cli.shared.output import CliOutput, note, warn
from noria.cli.shared.quantities import WHOLE_SECONDS
from noria.cli.shared.render import table
from noria.cluster.tickets import CORES_MAX, LIFETIME_SECONDS, TicketStore, write_ticket
from noria.operate.miner.agents import describe_grant, fleet_folder, is_listening
from noria.primitives.disk.files import PRIVATE
from noria.primitives.errors import BadArgument

app = typer.Typer()


@dataclass(frozen=True, slots=True)
class NewTicket:
    """The options that describe a new ticket."""

    note: Annotated[str, typer.Option(metavar="TEXT", help="Who or what the ticket is for.")] = ""
    expires: Annotated[
        int | None, typer.Option(parser=WHOLE_SECONDS, help="How long the ticket lasts.", show_default="90d")
    ] = None
    cores: Annotated[
        int, typer.Option(min=1, max=CORES_MAX, help="Most cores of the ticket's agents together.")
    ] = CORES_MAX
    native: Annotated[bool, typer.Option("--native", help="Let its agents run native calls too.")] = False
    single_use: Annotated[bool, typer.Option("--single-use", help="Admit only one agent's process.")] = False
    host: Annotated[
        str | None,
        typer.Option(
            metavar="HOST[:PORT]", help="Where agents reach this miner.", show_default="its IP addresses"
        ),
    ] = None
    output: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Write the ticket to this new file.")
    ] = None


@command(
    app,
    examples=[
        "noria miner ticket --note lab > ticket",
        "noria miner ticket --list",
        "noria miner ticket --revoke 3f9c0a71be42",
    ],
)
def ticket(
    *,
    new: NewTicket,
    listing: Annotated[bool, typer.Option("--list", help="List the tickets instead.")] = False,
    revoke: Annotated[str | None, typer.Option(metavar="ID", help="End this ticket and its agents.")] = None,
    folder: DirOption = None,
    config: ConfigOption = None,
) -> CliOutput:
    """Issue a ticket, with which `noria agent` lends another machine to this miner.

    **Keep it like a key.** Its holder sees requesters' data. The miner signs the holder's results, so wrong
    ones cost the miner's bond.
    """
    if sum([listing, revoke is not None, new != NewTicket()]) > 1:
        raise BadArgument("--list, --revoke and the options of a new ticket exclude each other: pass one")
    tickets = TicketStore(fleet_folder(named_folder(folder, config)))
    if listing:
        return _list(tickets)
    if revoke is None:
        return _issue(tickets, new)
    grant = tickets.revoke(revoke.strip().lower())
    return CliOutput(
        f"ticket {grant.id} is {grant.ended}: its agents get no more work", describe_grant(grant)
    )


def _issue(tickets: TicketStore, new: NewTicket) -> CliOutput:
    if new.output is not None and os.path.lexists(new.output):
        raise BadArgument(f"{new.output} exists: delete it, or choose another --output")
    seconds = new.expires or LIFETIME_SECONDS
    made = tickets.issue(
        new.note,
        seconds=seconds,
        cores=new.cores,
        native=new.native,
        single_use=new.single_use,
        host=new.host,
    )
    terms = describe_grant(tickets.check(made.id))
    if new.output is None:
        _make_output_private()
        terms["ticket"] = made.text()
    else:
        try:
            write_ticket(new.output, made)
        except OSError as error:
            tickets.remove(made.id)
            raise BadArgument(f"{new.output} cannot be written: {error.strerror}; check --output") from error
    note(f"ticket {made.id} lasts until {terms['expires']}. Keep it secret: its holder can cost you the bond")
    if not is_listening(tickets):
        warn("this miner does not listen for agents now: start it with --agents")
    elif all(address.startswith("/ip4/127.") for address in made.addresses):
        note("it works only on this machine; for others, start the miner with --agents-host 0.0.0.0")
    return CliOutput(terms.get("ticket", ""), terms)


def _make_output_private() -> None:
    """Protect the file of ``> ticket``, which the shell has made readable for everybody."""
    with suppress(OSError):
        if stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode):
            os.fchmod(sys.stdout.fileno(), PRIVATE)


def _list(tickets: TicketStore) -> CliOutput:
    grants = [describe_grant(grant) for grant in tickets.all()]
    columns = ["id", "state", "expires", "cores", "native", "note"]
    rows = [{**grant, "native": "yes" if grant["native"] else "no"} for grant in grants]
    lines = [table(columns, ([row[name] for name in columns] for row in rows))]
    lines += [f"{grant['id']} is suspended, because {grant['reason']}" for grant in grants if grant["reason"]]
    return CliOutput("\n".join(lines) if grants else "this miner has no tickets", {"tickets": grants})
