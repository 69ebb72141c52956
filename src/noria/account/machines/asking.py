"""Asks a group's machines who they are and who runs what, over the encrypted connections between peers."""

from __future__ import annotations

import asyncio
from typing import Final

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.miner_list import PAGE, read_miner_addresses
from noria.market.messages import AskActivity, MachineActivity, MalformedWorkMessage, activity_digest
from noria.market.protocol import work_protocol
from noria.market.requester.assignment.connection import Connection, MinerRefused, NotReachable
from noria.market.requester.errors import plain_text
from noria.market.requester.transport import requester_transport
from noria.network.transport import Transport
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

ASK_SECONDS: Final = 8.0
"""Enough for a dial through a relay. A machine that is off delays the status by this long at most."""
NAMES_SECONDS: Final = 2.0
"""Names are a courtesy, so the machines that are off must not hold up a command."""


async def ask_machines(
    access: ChainAccess, key: PrivateKey, seconds: float = ASK_SECONDS
) -> dict[Address, MachineActivity | str]:
    """Return each registered miner's answer, or the reason why there is none."""
    miners = await read_miner_addresses(access, PAGE)
    async with await requester_transport(access) as transport:
        signed = key.sign(activity_digest(access.genesis_root, transport.peer_id))
        answers = await asyncio.gather(*(_ask(access, transport, each, signed, seconds) for each in miners))
    return dict(zip(miners, answers, strict=True))


async def _ask(
    access: ChainAccess, transport: Transport, miner: Address, signature: bytes, seconds: float
) -> MachineActivity | str:
    connection = Connection(transport, work_protocol(access.genesis_root).name)
    try:
        async with asyncio.timeout(seconds):
            if (contact := await access.contact(miner)) is None:
                return "it is no longer registered"
            await connection.connect(contact)
            return await connection.ask(AskActivity(signature), MachineActivity, timeout_seconds=seconds)
    except (TimeoutError, NotReachable):
        return "it does not answer"
    except MinerRefused as refusal:
        return "it runs another release of Noria" if refusal.name == "malformed" else plain_text(str(refusal))
    except (ChainAccessError, MalformedWorkMessage) as error:
        return plain_text(str(error))
