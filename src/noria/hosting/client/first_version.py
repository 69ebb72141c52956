"""The waits before an application's first version: for hosts that answer, and for a draw that is final."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from noria.account.providers.network_access import RequesterAccess
from noria.bindings.access import HistoryAccess, TrailingAccess
from noria.bindings.access_json import decode_bytes
from noria.execution.spec.upgrades import LOCAL_KINDS
from noria.hosting.client.lease import BLOCK_SECONDS_MAX, Lease, LeaseError
from noria.hosting.client.owner import PAUSE_SECONDS, Owner
from noria.hosting.hub.views import App, read_offers
from noria.hosting.links import Links
from noria.primitives.addresses import checksum_address
from noria.primitives.times import format_duration
from noria.primitives.types import Address

QUIET_SECONDS: Final = 10.0
SILENCE_SECONDS: Final = 50.0
"""New hosts get both times to answer, the first without a remark."""
REDRAWS_MAX: Final = 2
USUAL_EPOCHS: Final = 2
EPOCHS_MAX: Final = 6
"""A block that is not final after this time shows that finality has stopped."""

Say = Callable[[str], None]


class _Genesis(msgspec.Struct):
    """The field of the genesis block that tells the kind of the network."""

    extraData: str


async def is_local(access: RequesterAccess) -> bool:
    """Return whether the chain is known to be a local network or a development chain."""
    if isinstance(access, TrailingAccess):
        return False
    genesis = await access.ask("eth_getBlockByNumber", "0x0", False, kind=_Genesis | None)
    return genesis is not None and decode_bytes(genesis.extraData) in LOCAL_KINDS


def warn_of_other_releases(links: Links, miners: Iterable[Address], say: Say) -> None:
    """Name those of the miners that earlier calls have shown to run another release."""
    for miner in miners:
        if problem := links.release_problem(miner):
            say(f"warning: {checksum_address(miner)} cannot host, because it {problem}")


async def replace_dead_hosts(lease: Lease, links: Links, say: Say) -> None:
    """Draw again while fewer than two hosts answer, because one alone never starts.

    A new draw empties the application, and the chain does not know whether it has a version. So call this
    only directly after `Lease.open` has returned True.
    """
    for _ in range(REDRAWS_MAX):
        app = await lease.with_hosts()
        owner = Owner(links, app)
        if await _is_alive(owner, QUIET_SECONDS) or not await _has_other_miners(lease, app):
            return
        # Two hosts of another release work with each other, and would be paid while nobody reaches them.
        are_foreign = sum(bool(links.release_problem(host)) for host in app.hosts) > 1
        if not are_foreign:
            say(f"waiting up to {format_duration(SILENCE_SECONDS)} for two hosts to answer")
            if await _is_alive(owner, SILENCE_SECONDS):
                return
        latest = await lease.read()
        if (latest.term.number or latest.has_paid) and not are_foreign:
            return  # Two hosts have signed, so the fault is on this machine's side.
        if latest.lease == app.lease:
            warn_of_other_releases(links, app.hosts, say)
            say("fewer than two hosts answer, so the application gets a new draw")
            await lease.reset(app, app.allowed)


async def await_final_draw(
    lease: Lease, links: Links, access: HistoryAccess, epoch_seconds: int, say: Say
) -> None:
    """Wait until no reorganisation can replace the hosts, unless they have a version already.

    Other hosts would start empty. Without a version, hosts confirm no write that could be lost.

    Raises
    ------
    LeaseError
        If finality has stopped.
    """
    app = await lease.with_hosts()
    if await lease.is_final(app) or (await Owner(links, app).survey()).shown:
        return
    seconds = EPOCHS_MAX * epoch_seconds + BLOCK_SECONDS_MAX
    final = await access.block(await access.finalised_number())
    age = (await access.head()).timestamp - final.timestamp if final else 0
    span = f"about {format_duration(USUAL_EPOCHS * epoch_seconds)}"
    if age > seconds:
        say(f"finality stopped {format_duration(age)} ago: start the miners that are away, or pass --now")
        span = f"up to {format_duration(seconds)}"
    say(f"waiting {span} until the draw of hosts is final; after Ctrl-C, the same command continues")
    try:
        async with asyncio.timeout(seconds):
            await lease.await_final(app)
    except TimeoutError:
        raise LeaseError(
            f"the draw of hosts is not final after {format_duration(seconds)}, so {lease.name} has no "
            "version yet: repeat the command when finality resumes, which pays nothing twice. With --now it "
            "does not wait, but a reorganisation can then empty the application"
        ) from None


async def _is_alive(owner: Owner, seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while True:
        survey = await owner.survey()
        if len(survey.answers) > 1 or survey.shown:
            return True
        if time.monotonic() > deadline:
            return False
        await asyncio.sleep(PAUSE_SECONDS)


async def _has_other_miners(lease: Lease, app: App) -> bool:
    offers = await read_offers(lease.access)
    others = {miner for miner, ask in offers.items() if ask <= app.price and miner not in app.hosts}
    return bool(others.intersection(app.allowed) if app.allowed else others)
