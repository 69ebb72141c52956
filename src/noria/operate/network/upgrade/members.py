"""Asks a group's other members for their specifications, on their ports for peers."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from typing import Final, cast

import msgspec

from noria._core import Engine, NoriaError
from noria.account.providers.light.folder import peer_of
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccess, ChainAccessError, MinerContact
from noria.bindings.market.views import read_miner_terms
from noria.bindings.miner_list import read_miner_addresses
from noria.consensus.slots import slot_start_seconds
from noria.consensus.wire import InvalidMessage
from noria.execution.consensus_state import GAS_CAP
from noria.execution.spec.chain_spec import ChainSpec, SpecError
from noria.execution.spec.upgrades import upgrades_of
from noria.market.requester.assignment.connection import NotReachable, dial_miner
from noria.network.config import TransportConfig
from noria.network.discovery.peer_lists import socket_of
from noria.network.errors import ProtocolUnsupported, TransportError
from noria.network.messages import PeerStatus, decode_status, encode_status
from noria.network.peers import PeerId
from noria.network.topics import chain_topics, protocol_specs
from noria.network.transport import Transport, peer_id
from noria.node.discovery.known_peers import read_known_peers
from noria.node.fork_watch import fork_id
from noria.node.resolving import ResolvedAddress
from noria.node.spec_exchange import ask_spec
from noria.node.storage.stored_chain import StoredChain
from noria.primitives.hexes import format_data
from noria.primitives.types import Address

MEMBERS_MAX: Final = 128
REGISTRY_SECONDS: Final = 20.0
ANSWER_SECONDS: Final = 15.0


@dataclass(frozen=True, slots=True)
class Answer:
    """One member's answer to the question which forks it has scheduled.

    Attributes
    ----------
    name, address
        Its name in messages, and a multiaddress, which may be empty.
    spec
        Its specification, or None.
    problem
        Why there is no specification.
    is_unreadable
        Whether it sent one that this version cannot use.
    head_seconds
        The Unix time of its head, or 0.
    """

    name: str
    address: str = ""
    spec: ChainSpec | None = None
    problem: str = ""
    is_unreadable: bool = False
    head_seconds: int = 0


async def ask_members(chain: StoredChain, bootstrap: Sequence[str], url: str | None) -> list[Answer]:
    """Ask all registered miners. Other peers have no say, because any stranger can be one.

    `url` belongs to this machine's node, or is None if that is stopped.
    """
    own = peer_id(chain.node.seed())
    named = [ResolvedAddress(text) for text in bootstrap]
    await asyncio.gather(*(address.refresh() for address in named))
    known = (*read_known_peers(chain.node.known_peers), *(text for each in named for text in each.found))
    contacts = [
        replace(each, addresses=(*(text for text in known if peer_of(text) == each.peer), *each.addresses))
        for each in await miner_contacts(chain, url)
        if each.peer != own
    ]
    root = chain.genesis_root
    protocols = protocol_specs(chain_topics(root), chain.spec.parameters)
    config = TransportConfig(root.hex(), "noria-upgrade", protocols=protocols, listen=(), peers_wanted=0)
    async with await Transport.start(secrets.token_bytes(32), config) as transport:
        answers = await asyncio.gather(*(_ask(transport, chain, contact) for contact in contacts))
    return sorted(answers, key=lambda answer: answer.name)


async def _ask(transport: Transport, chain: StoredChain, contact: MinerContact) -> Answer:
    peer = PeerId(contact.peer)
    socket = next(filter(None, map(socket_of, contact.addresses)), None)
    answer = Answer(f"peer {peer}")
    if socket is not None:
        answer = Answer(str(socket), socket.text(peer))
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            await dial_miner(transport, contact)
            spec = await ask_spec(transport, chain_topics(chain.genesis_root), peer, chain.spec)
            answer = replace(answer, spec=spec)
            with suppress(TransportError, InvalidMessage):
                status = await ask_status(transport, chain, peer, spec)
                seconds = slot_start_seconds(chain.spec.parameters, chain.spec.timestamp, status.head_slot)
                answer = replace(answer, head_seconds=seconds)
    except ProtocolUnsupported:
        return replace(answer, problem="is still starting, or runs a much older Noria")
    except (NotReachable, TransportError, TimeoutError):
        return replace(answer, problem="does not answer")
    except SpecError as error:
        return replace(answer, problem=f"has an unusable specification ({error})", is_unreadable=True)
    return answer


async def ask_status(transport: Transport, chain: StoredChain, peer: PeerId, spec: ChainSpec) -> PeerStatus:
    """Return the status of a connected node whose specification is `spec`."""
    root = chain.genesis_root
    topics = chain_topics(chain.genesis_root)
    now = int(time.time())
    # The member would warn of this short-lived peer if it reported any schedule but the member's own.
    forks = fork_id(upgrades_of(spec), now)
    request = encode_status(PeerStatus(root, 0, root, 0, 0, root, 1000 * now, forks))
    data = await transport.request(peer, topics.status, request)
    return decode_status(data)


async def miner_contacts(chain: StoredChain, url: str | None) -> list[MinerContact]:
    """Return the registered miners, or the founders if the registry cannot be read."""
    with suppress(ChainAccessError, NoriaError, TimeoutError):
        async with asyncio.timeout(REGISTRY_SECONDS):
            if url is not None:
                async with RpcAccess(url, genesis_root=chain.genesis_root) as access:
                    miners = await read_miner_addresses(access, MEMBERS_MAX)
                    return list(filter(None, [await access.contact(miner) for miner in miners]))
            if chain.node.engine.exists():
                with closing(Engine(str(chain.node.engine), chain.spec.engine_json())) as engine:
                    stored = cast(ChainAccess, _StoredState(engine))
                    miners = await read_miner_addresses(stored, MEMBERS_MAX)
                    terms = [await read_miner_terms(stored, miner) for miner in miners]
                    return [MinerContact(each.peer, ()) for each in terms if each is not None]
    return [MinerContact(miner.peer_id.decode(errors="replace"), ()) for miner in chain.spec.miners]


@dataclass(frozen=True, slots=True)
class _StoredState:
    """Calls contracts in a stopped node's store."""

    engine: Engine

    async def call(self, to: Address, data: bytes) -> bytes:
        request = msgspec.json.encode({"to": format_data(to), "data": format_data(data)})
        result = self.engine.call(self.engine.head.hash, request, gas_cap=GAS_CAP)
        if result.status != "success":
            raise ChainAccessError(f"the stored registry cannot be read: {result.error}")
        return result.output
