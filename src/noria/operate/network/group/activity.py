"""Asks a group's machines who runs what, over the encrypted connections between peers.

Only the issuer of an invitation knows its note. Each machine therefore sends its own names, and the asking
user remembers them for the hours in which that machine is off.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.members import is_member
from noria.bindings.miner_list import PAGE, read_miner_addresses
from noria.client.job.setup import requester_transport
from noria.client.providers.saved_network import network_file
from noria.client.wallet import open_wallet
from noria.market.messages import (
    AccountName,
    AskActivity,
    JobActivity,
    MachineActivity,
    MalformedWorkMessage,
    activity_digest,
)
from noria.market.protocol import work_protocol
from noria.market.requester.assignment.connection import Connection, MinerRefused, NotReachable
from noria.market.requester.errors import plain_text
from noria.network.transport import Transport
from noria.operate.miner.folder import read_account
from noria.operate.network.group.folder import own_names
from noria.primitives.addresses import checksum_address
from noria.primitives.disk.files import PRIVATE, write_atomically
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.releases import PEER_TOO_OLD
from noria.primitives.text import one_line
from noria.primitives.types import Address

ASK_SECONDS: Final = 8.0
"""Enough for a dial through a relay. A machine that is off delays the status by this long at most."""
NAMES_SECONDS: Final = 2.0
"""Names are a courtesy, so the machines that are off must not hold up a command."""


class _KnownMachine(msgspec.Struct, frozen=True):
    """The names in a machine's latest answer."""

    machine: str = ""
    names: list[AccountName] = []


class GroupNames:
    """The names of a group's machines and people, from these `answers` and from earlier ones."""

    def __init__(self, genesis_root: bytes, answers: Mapping[Address, MachineActivity | str]) -> None:
        path = network_file().with_name(f"names-{genesis_root.hex()[:16]}.json")
        before: dict[str, _KnownMachine] = {}
        # Without this file, addresses stand in for some names.
        with suppress(OSError, ValueError, msgspec.MsgspecError):
            before = msgspec.json.decode(path.read_bytes(), type=dict[str, _KnownMachine])
        self._known = {}
        for miner, answer in answers.items():
            if isinstance(answer, str):
                self._known[miner.hex()] = before.get(miner.hex(), _KnownMachine())
            else:
                self._known[miner.hex()] = _KnownMachine(answer.machine, answer.names)
        if self._known != before:
            with suppress(OSError):
                data = msgspec.json.encode(self._known)
                write_atomically(path, data, sync="nothing", mode=PRIVATE, shared=True)
        # If two machines name one account, the first in the registry wins. That is normally a founder.
        machines = reversed(self._known.values())
        self.people = {each.account: each.name for known in machines for each in known.names}

    def machine(self, miner: Address) -> str:
        """Return a machine's name; empty if it has never answered."""
        return one_line(self._known[miner.hex()].machine)


async def read_group_activity(access: ChainAccess, folder: Path | None = None) -> list[dict[str, Any]]:
    """Return a row for each machine. Its ``jobs`` are None if they are unknown, and ``problem`` says why.

    The miner in `folder` asks if it is a member, and otherwise the user's wallet.

    Raises
    ------
    OperationError, WalletError, ChainAccessError
        If this user has no member's key, or the chain cannot be read.
    """
    answers = await ask_machines(access, await _member_key(access, folder))
    names = GroupNames(access.genesis_root, answers)
    rows = []
    for miner, answer in answers.items():
        row: dict[str, Any] = {"miner": checksum_address(miner), "name": names.machine(miner)}
        if isinstance(answer, str):
            row |= {"cores": None, "rest": None, "jobs": None, "problem": answer}
        else:
            jobs = job_rows(answer.jobs, names.people)
            row |= {"cores": answer.cores, "rest": plain_text(answer.rest), "jobs": jobs, "problem": None}
        rows.append(row)
    return rows


async def read_names(access: ChainAccess, key: PrivateKey, folder: Path) -> dict[bytes, str]:
    """Return the names of a group's accounts. The own node may answer too late, so `folder` is read too."""
    answers = await ask_machines(access, key, NAMES_SECONDS)
    names = GroupNames(access.genesis_root, answers)
    found: dict[bytes, str] = {miner: names.machine(miner) for miner in answers}
    found.update(names.people)
    found.update(own_names(folder).items())
    return found


def job_rows(jobs: Sequence[JobActivity], people: Mapping[bytes, str]) -> list[dict[str, Any]]:
    """Return jobs for the output, ordered by person. A name holds only printable characters."""
    rows: list[dict[str, Any]] = [
        {
            "job": each.job,
            "account": checksum_address(Address(each.account)),
            "name": one_line(people.get(each.account, "")),
            "native": each.is_native,
            "running": msgspec.to_builtins(each.running),
            "waiting": msgspec.to_builtins(each.waiting),
        }
        for each in jobs
    ]
    return sorted(rows, key=lambda row: (row["name"], row["account"], row["job"]))


async def ask_machines(
    access: ChainAccess, key: PrivateKey, seconds: float = ASK_SECONDS
) -> dict[Address, MachineActivity | str]:
    """Return each registered miner's answer, or the reason why there is none."""
    miners = await read_miner_addresses(access, PAGE)
    async with await requester_transport(access) as transport:
        request = AskActivity(key.sign(activity_digest(access.genesis_root, transport.peer_id)))
        answers = await asyncio.gather(*(_ask(access, transport, each, request, seconds) for each in miners))
    return dict(zip(miners, answers, strict=True))


async def _ask(
    access: ChainAccess, transport: Transport, miner: Address, request: AskActivity, seconds: float
) -> MachineActivity | str:
    connection = Connection(transport, work_protocol(access.genesis_root).name)
    try:
        async with asyncio.timeout(seconds):
            if (contact := await access.contact(miner)) is None:
                return "it is no longer registered"
            await connection.connect(contact)
            return await connection.ask(request, MachineActivity, timeout_seconds=seconds)
    except (TimeoutError, NotReachable):
        return "it does not answer"
    except MinerRefused as refusal:
        return f"it {PEER_TOO_OLD}" if refusal.name == "malformed" else plain_text(str(refusal))
    except (ChainAccessError, MalformedWorkMessage) as error:
        return plain_text(str(error))


async def _member_key(access: ChainAccess, folder: Path | None) -> PrivateKey:
    if folder is not None:
        key = await asyncio.to_thread(read_account, folder)
        if await is_member(access, key.address):
            return key
    wallet = await asyncio.to_thread(open_wallet, create=False)
    if not await is_member(access, wallet.address):
        raise OperationError(f"only members see it, and a founder can run `noria network admit {wallet}`")
    return wallet.key
