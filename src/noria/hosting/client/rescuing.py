"""Fetches the data that a group's hosts have rescued from a lost branch.

The chain may know neither the application nor its hosts, so the owner asks every miner that offers hosting.
Its own signature proves the code. Only the hosts that give a state vouch for it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from noria.hosting.client.backups import Backup
from noria.hosting.client.first_version import Say
from noria.hosting.client.owner import ANSWER_SECONDS, HostsFailed, download_chunks, download_folders
from noria.hosting.heads import Certificate, Head, Roots
from noria.hosting.hub.views import read_enrolled
from noria.hosting.links import Links
from noria.hosting.messages import (
    Call,
    GetRescued,
    MalformedAppMessage,
    Rescued,
    RescuedState,
    caller_digest,
    decode,
)
from noria.hosting.version import InvalidVersion, Update
from noria.market.requester.machine_names import machine_name
from noria.network.errors import TransportError
from noria.primitives.addresses import checksum_address
from noria.primitives.keys import PrivateKey
from noria.primitives.times import format_untrusted_time
from noria.primitives.types import Address
from noria.work.files.manifest import InvalidFolder
from noria.work.units.ids import BlobId

REMARK_SECONDS: Final = 3.0
"""A miner that sleeps delays another command's warning by this much."""


class RescueClient:
    """Asks for the rescued data of the application `name`, as the account of `key`."""

    def __init__(self, links: Links, key: PrivateKey, name: str) -> None:
        self._links = links
        self._owner = key.address
        self._name = name
        self._caller = key.sign(caller_digest(links.access.genesis_root, links.transport.peer_id))

    async def warn(self, report: Say) -> None:
        """Say how to get the data, if any miner has some."""
        holders, _ = await self._survey(REMARK_SECONDS)
        if holders:
            time = format_untrusted_time(max(each.time for each in holders))
            report(
                f"warning: {self._name} has run on a branch that the group has lost. Hosts keep its data of "
                f"{time}: `noria app rescue {self._name}` saves it for `noria app restore`"
            )

    async def save(self, write: Callable[[Backup], Path], report: Say) -> list[Path]:
        """Write a backup of each state, and return the files, oldest first. Raise `HostsFailed` for none."""
        holders, silent = await self._survey(ANSWER_SECONDS)
        if silent:
            report(f"warning: these miners do not answer, and may have newer data: {_names(silent)}")
        files = []
        for state, hosts in sorted(holders.items(), key=lambda item: item[0].time):
            data = f"the data of {format_untrusted_time(state.time)}"
            for host in hosts:
                try:
                    files.append(write(await self._fetch(host, state)))
                except (HostsFailed, InvalidFolder) as error:
                    report(f"warning: {machine_name(host)} does not give {data}: {error!s:.300}")
                else:
                    report(f"saved {data} in {files[-1]}, on the word of {_names(hosts)}")
                    break
        if not files:
            raise HostsFailed(
                f"no miner gives this account any data of {self._name} from a lost branch: try again when "
                "its former hosts run, or use `noria app backup` for its present data"
            )
        return files

    async def _survey(self, seconds: float) -> tuple[dict[RescuedState, list[Address]], list[Address]]:
        """Return the holders of each state, and the miners that give no valid answer."""
        miners = await read_enrolled(self._links.access)
        listed = await asyncio.gather(*(self._list(miner, seconds) for miner in miners))
        answers = dict(zip(miners, listed, strict=True))
        holders: dict[RescuedState, list[Address]] = {}
        for miner, states in answers.items():
            for state in dict.fromkeys(states or ()):
                holders.setdefault(state, []).append(miner)
        return holders, [miner for miner, states in answers.items() if states is None]

    async def _list(self, miner: Address, seconds: float) -> Sequence[RescuedState] | None:
        with suppress(TransportError, MalformedAppMessage, TimeoutError, InvalidVersion):
            async with asyncio.timeout(seconds):
                states = decode(await self._call(miner, ()), Rescued).states
            if all(Update.decode(each.update).is_from(each.lease, self._owner) for each in states):
                return states
        return None

    async def _fetch(self, host: Address, rescued: RescuedState) -> Backup:
        download = partial(download_chunks, partial(self._call, host))
        roots = Update.decode(rescued.update).root, rescued.state
        (version, state), chunks = await download_folders(download, *roots)
        folders = Roots(version.id, state.id, state.id, 0, rescued.update)
        head = Head(rescued.lease, (host, host), time=rescued.time, roots=folders)
        return Backup(Certificate(head), version, state, chunks)

    async def _call(self, miner: Address, ids: tuple[BlobId, ...]) -> bytes:
        return await self._links.call(miner, Call(self._name, GetRescued(ids), self._caller))


def _names(miners: Sequence[Address]) -> str:
    return ", ".join(map(checksum_address, miners))
