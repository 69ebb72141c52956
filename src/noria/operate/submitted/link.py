"""Asks a member about the wallet's scripts. The requests need no job and no money."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from noria.account.machines.known import recall_names
from noria.bindings.access import ChainAccess
from noria.jail.driver.terms import ScriptRecord
from noria.market.messages import AskScript, MalformedWorkMessage, ScriptAnswer, ScriptState, script_digest
from noria.market.messages.drivers import ScriptAction
from noria.market.protocol import work_protocol
from noria.market.requester.assignment.connection import Connection, MinerRefused, NotReachable, OtherRelease
from noria.market.requester.errors import plain_text
from noria.market.requester.machine_names import machine_name
from noria.market.requester.transport import requester_transport
from noria.network.transport import Transport
from noria.operate.submitted.records import job_words, owner_wallet
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

DIAL_SECONDS: Final = 10.0
"""Enough for a dial through a relay."""
ANSWER_SECONDS: Final = 60.0
"""Enough for a full piece of a file on a slow line."""
STATE_SECONDS: Final = 10.0
BUSY_SECONDS: Final = 900.0
"""How long a host may hash a large folder before it lists the files."""
PAUSE_SECONDS: Final = 0.5


class HostFailed(OperationError):
    """The host has not answered, has refused, or has broken the protocol. The script's state is unknown."""


class HostSilent(HostFailed):
    """The host cannot be reached, or is stopping."""


class HostRefused(HostFailed):
    """The host has answered, but refuses the request."""


class ScriptLink:
    """The way to one script. It dials when needed, and its methods raise `HostFailed`."""

    def __init__(
        self, access: ChainAccess, transport: Transport, key: PrivateKey, record: ScriptRecord
    ) -> None:
        self._access = access
        self._record = record
        self._connection = Connection(transport, work_protocol(access.genesis_root).name)
        self._signature = key.sign(script_digest(access.genesis_root, transport.peer_id))
        self._is_connected = False
        self.host = machine_name(Address(record.host))

    async def state(self) -> ScriptState | None:
        """Return the script's state, or None if the host says that it has no such script."""
        return (await self.ask("state")).state

    async def ask(
        self, action: ScriptAction, path: str = "", offset: int = 0, paths: tuple[str, ...] = ()
    ) -> ScriptAnswer:
        """Send one request, and repeat it while the host is busy."""
        request = AskScript(self._signature, self._record.name, action, path, offset, paths)
        is_quick = action in ("state", "stop")
        end = time.monotonic() + (STATE_SECONDS if is_quick else BUSY_SECONDS)
        while True:
            try:
                await self._connect()
                seconds = STATE_SECONDS if is_quick else ANSWER_SECONDS
                return await self._connection.ask(request, ScriptAnswer, timeout_seconds=seconds)
            except OtherRelease as other:
                raise HostRefused(f"{self.host} keeps the script's files, but {other.problem}") from other
            except (NotReachable, TimeoutError) as error:
                self._is_connected = False
                reason = plain_text(str(error)) or "no answer in time"
                raise HostSilent(f"{self.host} does not answer ({reason})") from error
            except MalformedWorkMessage as error:
                raise HostFailed(f"{self.host} has sent a malformed answer") from error
            except MinerRefused as refusal:
                if refusal.name == "not-mining":
                    raise HostSilent(f"{self.host} is starting or stopping") from refusal
                if refusal.name != "busy" or time.monotonic() > end:
                    raise HostRefused(f"{self.host} refuses: {plain_text(str(refusal), 300)}") from refusal
            await asyncio.sleep(PAUSE_SECONDS)

    async def _connect(self) -> None:
        if self._is_connected:
            return
        async with asyncio.timeout(DIAL_SECONDS):
            if (contact := await self._access.contact(Address(self._record.host))) is None:
                raise NotReachable("it is no longer registered")
            await self._connection.connect_for_work(Address(self._record.host), contact)
        self._is_connected = True


@asynccontextmanager
async def link_to(access: ChainAccess, record: ScriptRecord) -> AsyncIterator[ScriptLink]:
    """Yield the way to a script, or raise `OperationError` for another network or wallet."""
    if access.genesis_root != record.genesis:
        raise OperationError(f"{job_words(record)} runs in another network: select that with --node")
    key = owner_wallet(record).key
    recall_names(access.genesis_root)
    async with await requester_transport(access) as transport:
        yield ScriptLink(access, transport, key, record)
