"""An owner's connection to her running miner. The key in the miner's folder proves who she is."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import replace

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import MinerContact
from noria.market.messages import (
    OWNER_WORDS_MAX,
    AskActivity,
    Drain,
    EndJob,
    MachineActivity,
    activity_digest,
)
from noria.market.protocol import work_protocol
from noria.market.requester.assignment.connection import Connection, MinerRefused, NotReachable
from noria.market.requester.transport import requester_transport
from noria.operate.miner.local_miner import LocalMiner
from noria.operate.network.group.activity import job_rows, read_names
from noria.operate.network.group.folder import load_member
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.text import one_line

ANSWER_SECONDS: Final = 10.0
"""A node on this machine that takes longer is stuck."""


@dataclass(slots=True)
class OwnerLink:
    """Reads a miner's work and sends its owner's orders."""

    access: RpcAccess
    key: PrivateKey
    connection: Connection
    signature: bytes

    async def activity(self) -> MachineActivity:
        """Return who runs what."""
        return await self._ask(AskActivity(self.signature))

    async def drain(self, seconds: int) -> MachineActivity:
        """Let the miner rest for some seconds, and return who runs what."""
        return await self._ask(Drain(self.signature, seconds))

    async def end_job(self, job: int, reason: str) -> MachineActivity:
        """End a job's work, and return who ran what before."""
        return await self._ask(EndJob(self.signature, job, reason))

    async def _ask(self, request: AskActivity) -> MachineActivity:
        """Return an answer, and name the cause if the node cannot read the request."""
        try:
            return await self.connection.ask(request, MachineActivity, timeout_seconds=ANSWER_SECONDS)
        except MinerRefused as refusal:
            if refusal.name == "malformed":
                raise OperationError(
                    "this machine's node runs another release of Noria: restart it"
                ) from refusal
            raise


@asynccontextmanager
async def owner_link(miner: LocalMiner) -> AsyncIterator[OwnerLink]:
    """Connect to a miner's own node, or raise a `noria.Error`."""
    url = await miner.own_url()
    recorded = miner.node.read_address()
    if url is None or recorded is None:
        raise OperationError(f"the node of {miner.path} does not answer")
    key = miner.account()
    async with RpcAccess(url) as access, await requester_transport(access) as transport:
        connection = Connection(transport, work_protocol(access.genesis_root).name)
        await connection.connect(MinerContact(miner.peer_id(), recorded.addresses))
        signature = key.sign(activity_digest(access.genesis_root, transport.peer_id))
        yield OwnerLink(access, key, connection, signature)


async def read_own_work(miner: LocalMiner) -> list[dict[str, Any]]:
    """Return the `job_rows` of a running miner, or raise a `noria.Error`."""
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            if await _is_idle(miner):
                return []
            async with owner_link(miner) as link:
                people = await _people(miner, link)
                return job_rows((await link.activity()).jobs, people)
    except TimeoutError as cause:
        raise OperationError(f"the node of {miner.path} gave no answer in {ANSWER_SECONDS:g} s") from cause


async def end_job(miner: LocalMiner, job: int, reason: str) -> list[dict[str, Any]]:
    """End a job's work on a miner for good, and return the `job_rows` of what has ended."""
    reason = one_line(reason)
    if len(reason) > OWNER_WORDS_MAX:
        raise BadArgument(f"--reason has {len(reason):,} characters: shorten it to {OWNER_WORDS_MAX}")
    async with owner_link(miner) as link:
        people = await _people(miner, link)
        try:
            # The answer to the order lacks these details.
            details = {each.job: each for each in (await link.activity()).jobs}.get(job)
            before = await link.end_job(job, reason)
        except MinerRefused as refusal:
            raise OperationError(f"nothing has ended ({refusal}): `noria status` lists the work") from refusal
        except NotReachable as error:
            raise OperationError(f"the node has not confirmed the order ({error}): repeat it") from error
    ended = [each for each in before.jobs if each.job == job]
    if details is not None:
        ended = [replace(each, is_detached=details.is_detached, script=details.script) for each in ended]
    return job_rows(ended, people)


async def _people(miner: LocalMiner, link: OwnerLink) -> Mapping[bytes, str]:
    member = load_member(miner.path)
    if member is None or member.is_public:
        return {}
    return await read_names(link.access, link.key, miner.path)


async def _is_idle(miner: LocalMiner) -> bool:
    """Return whether a node says that it has no work. This needs no key, and no word from other machines."""
    if (url := await miner.own_url()) is None:
        return False
    async with RpcAccess(url) as access:
        market: Any = await access.ask("noria_market", kind=object)
    if market is None:
        return True
    return not (market["running"] or market["queued"] or (market.get("native") or {}).get("orphans"))
