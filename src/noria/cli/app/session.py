"""The options, the connections and the sentences that the owner's commands share."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, TextIO

import typer

from noria.bindings.access import ChainAccessError
from noria.cli.shared.node_access import connected
from noria.cli.shared.output import note, warn
from noria.client.job.setup import requester_transport
from noria.client.providers.rpc_access import RpcAccess
from noria.hosting.client.lease import Lease
from noria.hosting.client.owner import HostsFailed, Owner, Survey
from noria.hosting.http_messages import HttpError
from noria.hosting.hub.calls import NAME
from noria.hosting.hub.views import App
from noria.hosting.links import Links
from noria.hosting.protocol import app_protocol
from noria.primitives.amounts import short_amount
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.times import DAY_SECONDS, format_duration, format_time
from noria.work.results.decode import printable


def valid_name(name: str) -> str:
    """Return an application's name, or raise `BadArgument`."""
    if not NAME.fullmatch(name):
        raise BadArgument(
            f"{name!r:.50} is no name: use 3 to 40 lower-case letters, digits and inner hyphens"
        )
    return name


NameArgument = Annotated[str, typer.Argument(help="The application.", callback=valid_name)]
ForceOption = Annotated[bool, typer.Option("--force", help="Continue if no backup can be saved.")]


@dataclass(frozen=True, slots=True)
class Session:
    """An owner's connections to the chain and to the hosts."""

    access: RpcAccess
    links: Links
    lease: Lease

    async def owner(self) -> Owner:
        """Return the open application's hosts, after their draw if that is due."""
        return Owner(self.links, await self.lease.with_hosts(), self.lease.key)

    async def save_first(self, force: bool, saved: Survey | None = None) -> Survey:
        """Save a backup in the current folder before the state is destroyed, unless it is `saved`."""
        owner = Owner(self.links, await self.lease.read(), self.lease.key)
        survey = await owner.survey()
        if not survey.is_blank and not (saved and survey.roots in (None, saved.roots)):
            try:
                backup = await owner.backup(survey)
                date = time.strftime("%Y%m%d-%H%M%S", time.gmtime())
                with writing(path := Path(f"{self.lease.name}-{date}-{backup.state.id.hex()[:8]}.tar")):
                    backup.save(path, self.lease.key)
                note(f"saved a backup in {path}")
            except (HostsFailed, HttpError, OperationError) as error:
                if not force:
                    raise OperationError(
                        f"{error}; nothing has changed, and --force gives up the state"
                    ) from None
                warn(f"no backup: {error}")
        return survey


@asynccontextmanager
async def linked(node: str | None, *, pays: bool = False) -> AsyncIterator[tuple[RpcAccess, Links]]:
    """Connect to a node, and start a peer that can call hosts."""
    async with (
        connected(node, pays=pays) as access,
        await requester_transport(access, app_protocol(access.genesis_root)) as transport,
    ):
        yield access, Links(access, transport)


@asynccontextmanager
async def session(
    name: str, node: str | None, key: PrivateKey, *, pays: bool = False
) -> AsyncIterator[Session]:
    """Connect for the application `name`."""
    async with linked(node, pays=pays) as (access, links):
        yield Session(access, links, Lease(access, key, name))


async def address_of(access: RpcAccess, name: str) -> str | None:
    """Return the application's URL if the node is a gateway."""
    with suppress(ChainAccessError):
        if isinstance(url := (await access.ask("noria_status", kind=dict)).get("gateway"), str):
            return url.replace("{name}", name)
    return None


def show_bytes(data: bytes, stream: TextIO) -> None:
    """Write an application's output unchanged, but escape control characters on a terminal."""
    stream.buffer.write(printable(data.decode(errors="replace")).encode() if stream.isatty() else data)
    stream.flush()


def paid_for(app: App) -> str:
    """Say how long the escrow lasts."""
    now = int(time.time())
    seconds = app.dates(now)[0] - now
    span = f"{seconds // DAY_SECONDS} days" if seconds >= 2 * DAY_SECONDS else format_duration(seconds)
    return "frozen" if app.is_frozen else f"paid for at least {span}"


def dates(app: App) -> str:
    """Name the escrow, and the earliest dates of freezing and of deletion."""
    freezes, deleted = map(format_time, app.dates(int(time.time())))
    first = "It is frozen" if app.is_frozen else f"It can freeze from {freezes}"
    return (
        f"The escrow holds {short_amount(app.escrow)}. {first},\n"
        f"and the hosts can delete it from {deleted}: `noria app top-up {app.name} AMOUNT` delays both."
    )


def money_fields(app: App) -> dict[str, object]:
    """Return the same for ``--json``."""
    freezes, deleted = app.dates(int(time.time()))
    fields = {"escrow_wei": str(app.escrow), "price_wei": str(app.price), "use_wei": str(app.use)}
    return {"name": app.name, **fields, "frozen": app.is_frozen, "freezes": freezes, "deleted": deleted}
