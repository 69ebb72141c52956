"""Heals a split: this machine gives up its final chain for a peer's."""

from __future__ import annotations

import asyncio
import re
import secrets
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from noria.account.providers.light.folder import Memory, peer_of, read_folder, state_folder
from noria.bindings.access import MinerContact
from noria.chain.blocks.store import BlockStore
from noria.consensus.rules import chain_rules
from noria.consensus.slots import slot_start_seconds
from noria.consensus.validity import ChainRules
from noria.consensus.wire import InvalidMessage
from noria.execution.spec.chain_spec import SpecError
from noria.light.anchors import Anchor
from noria.light.checkpoints import CURRENT_EPOCHS
from noria.light.genesis import genesis_header
from noria.market.requester.assignment.connection import NotReachable, dial_miner
from noria.network.config import TransportConfig
from noria.network.errors import TransportError
from noria.network.joining.steps import Findings, StepFollower, steps_protocol
from noria.network.messages import PeerStatus
from noria.network.peers import PeerId
from noria.network.topics import chain_topics, protocol_specs
from noria.network.transport import Transport, peer_id
from noria.node.discovery.known_peers import read_known_peers
from noria.node.resolving import ResolvedAddress
from noria.node.spec_exchange import ask_spec
from noria.node.storage.old_chain import Rejoining, free_name, read_rejoining
from noria.node.storage.stored_chain import StoredChain
from noria.node.sync.final_chains import FinalChains
from noria.operate.miner.folder import NODE, MineFolder, saved_settings
from noria.operate.network.group import process
from noria.operate.network.group.folder import Member, command_for, running_pid, save_member
from noria.operate.network.stopping import BeforeStop, at_once
from noria.operate.network.upgrade.members import ask_status, miner_contacts
from noria.operate.network.upgrade.stored import one_at_a_time
from noria.operate.reports import Report
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument, Error, OperationError
from noria.primitives.times import format_time

ASK_SECONDS: Final = 90.0
"""Time for the dial, and for the twenty or so requests that find where the chains part."""
_PEER_ID: Final = re.compile(r"[1-9A-HJ-NP-Za-km-z]{46,}")
"""A multihash in base 58."""

Confirm = Callable[[str], None]
"""Receives what the machine would lose, and raises to prevent that."""


@dataclass(frozen=True, slots=True)
class Rejoined:
    """What the command has done, and the folder of the old chain if it has moved one."""

    text: str
    old_chain: Path | None = None


def rejoin_member(
    folder: Path,
    member: Member,
    peer: str,
    report: Report,
    confirm: Confirm,
    before_stop: BeforeStop = at_once,
) -> Rejoined:
    """Move a member's node to a peer's chain unless it is there, and start it."""
    with one_at_a_time(folder):
        chain = StoredChain(folder / NODE)
        url = None if running_pid(folder) is None else member.url
        choice = _choose(chain, peer, saved_settings(folder).bootstrap, url, confirm)
        if choice is not None:
            process.prepare_stop(folder, before_stop)
        try:
            if choice is not None:
                report("waiting", "stopping this machine's node")
                process.stop(folder)
                with MineFolder(folder):
                    # The checkpoint with which the machine has joined may lie on the old chain.
                    member = replace(member, checkpoint="")
                    save_member(folder, member)
                    _set_aside(chain, choice)
            pending = read_rejoining(chain.node.path)
            process.start(folder, member, report)
        except Error as error:
            again = command_for(f"rejoin {peer}", folder)
            raise OperationError(f"{error}. The old chain is not deleted: to go on, run {again}") from error
    if pending is None:
        return Rejoined("This machine is on that node's chain already.")
    aside = chain.node.path / pending.aside
    return Rejoined(f"This machine now follows {pending.peer}. Its old chain is in {aside}.", aside)


def rejoin_node(folder: Path, peer: str, confirm: Confirm) -> Rejoined:
    """Prepare a stopped node's or miner's folder, so that its next start moves to a peer's chain."""
    chain = StoredChain(folder / NODE if (folder / NODE).is_dir() else folder)
    with one_at_a_time(folder):
        # A running node shows before the question.
        chain.node.lock()
        chain.node.release()
        if choice := _choose(chain, peer, saved_settings(folder).bootstrap, None, confirm):
            _set_aside(chain, choice)
    if (pending := read_rejoining(chain.node.path)) is None:
        return Rejoined("This node is on that node's chain already.")
    aside = chain.node.path / pending.aside
    return Rejoined(
        f"The old chain is in {aside}. Start the node without --checkpoint: it syncs from {pending.peer}.",
        aside,
    )


def rejoin_laptop(folder: Path, peer: str | None, confirm: Confirm) -> Rejoined:
    """Discard a light client's remembered checkpoint. With a peer, remember that peer's instead."""
    network = read_folder(folder)
    memory = Memory(state_folder(network.rules.genesis_root))
    anchor = None
    if peer is not None and network.spec.is_public:
        raise BadArgument("a public network's light client takes no single node's word: omit PEER")
    if peer is not None:
        anchor = asyncio.run(_anchor_of(network.rules, peer, [*network.peers, *memory.peers()]))
    source = peer or "the network's nodes"
    confirm(
        f"this machine forgets its checkpoint, and trusts that of {source}. Payments and jobs that only the "
        "old chain has no longer count. The wallet's key and the jobs' results stay. End running jobs first"
    )
    with writing(memory.path):
        # A public network's checkpoint comes from its founders.
        if not network.spec.is_public:
            (folder / "checkpoint").unlink(missing_ok=True)
        memory.replace_anchor(anchor)
    return Rejoined(f"The old checkpoint is discarded. The next command starts from that of {source}.")


async def describe_loss(chains: FinalChains, peer: PeerId, status: PeerStatus) -> str:
    """Say what a node gives up for a peer's chain."""
    rules = chains.rules
    blocks = "all its blocks that the other chain lacks (too few are available to tell which)"
    if lost := await chains.first_lost(peer, status):
        seconds = slot_start_seconds(rules.parameters, rules.genesis_seconds, lost.slot)
        blocks = f"its blocks from number {lost.height} on, since {format_time(seconds)}"
    text = (
        f"this machine gives up {blocks}, and trusts the chain of {peer}. The payments, earnings, bonds, "
        "jobs and deployments in those blocks no longer count, unless the other chain has included them "
        "too, so check there before you pay again. Keys, signing records and work stay. The old chain is "
        "kept, with a copy of the applications' data"
    )
    own = chains.own_final().epoch
    if status.final_epoch + CURRENT_EPOCHS < own:
        text += (
            f". That chain is final only up to epoch {status.final_epoch}, and a miner from here cannot vote "
            f"there until it passes epoch {own}: if it needs these votes, let the other side rejoin instead"
        )
    return text


def _choose(
    chain: StoredChain, peer: str, bootstrap: Sequence[str], url: str | None, confirm: Confirm
) -> Rejoining | None:
    """Return the confirmed choice, or None if the node is on the peer's chain or on its way there."""
    if (found := asyncio.run(_compare(chain, peer, bootstrap, url))) is None:
        return None
    choice, loss = found
    confirm(loss)
    return choice


async def _compare(
    chain: StoredChain, named: str, bootstrap: Sequence[str], url: str | None
) -> tuple[Rejoining, str] | None:
    node = chain.node
    peer = _peer_in(named)
    if peer == peer_id(node.seed()):
        raise BadArgument(f"{peer} is this machine: name a node of the chain that stays")
    pending = read_rejoining(node.path)
    if pending is not None and pending.peer == peer and named in (peer, *pending.addresses):
        return None
    card = next(
        (each for each in await miner_contacts(chain, url) if each.peer == peer), MinerContact(peer, ())
    )
    known = [
        text for text in (named, *read_known_peers(node.known_peers), *bootstrap) if peer_of(text) == peer
    ]
    addresses = tuple(dict.fromkeys([*known, *card.addresses]))
    rules = chain_rules(chain.spec, genesis_header(chain.spec.engine_json()))
    topics = chain_topics(rules.genesis_root)
    async with _connected(rules, MinerContact(peer, addresses, card.relays)) as transport:
        spec = await ask_spec(transport, topics, peer, chain.spec)
        if (seconds := chain.differs_from(spec)) is not None and seconds <= time.time():
            raise OperationError(
                f"{peer} has other forks: run `noria network upgrade`, which also syncs again"
            )
        status = await ask_status(transport, chain, peer, spec)
        if not status.final_epoch:
            raise OperationError(f"nothing has changed, because {peer} has no final block: name another node")
        choice = Rejoining(peer, addresses, status.final_epoch, free_name(node.path))
        if pending is not None or not node.blocks.exists():
            return choice, f"this machine begins its sync again, and trusts the chain of {peer}"
        with closing(BlockStore(node.blocks, rules.genesis_root, read_only=True)) as store:
            chains = FinalChains(rules, store, transport, topics)
            if await chains.differ(peer, status) is False:
                return None
            return choice, await describe_loss(chains, peer, status)


def _set_aside(chain: StoredChain, choice: Rejoining) -> None:
    chain.node.lock()
    try:
        with writing(chain.node.path):
            chain.node.set_chain_aside(choice)
    finally:
        chain.node.release()


async def _anchor_of(rules: ChainRules, named: str, known: Sequence[str]) -> Anchor:
    peer = _peer_in(named)
    addresses = tuple(text for text in (named, *known) if peer_of(text) == peer)
    async with _connected(rules, MinerContact(peer, addresses)) as transport:
        follower = StepFollower(rules, transport, time.time)
        follower.learns_fork = True
        anchor = await follower.claim(peer, None, Findings())
    if anchor is None:
        raise OperationError(f"nothing has changed, because {peer} shows no checkpoint: name another node")
    return anchor


def _peer_in(text: str) -> PeerId:
    peer = peer_of(text) or PeerId(text)
    if not _PEER_ID.fullmatch(peer):
        raise BadArgument(f"{text!r:.120} has no peer ID: after a split, `noria network status` shows them")
    return peer


@asynccontextmanager
async def _connected(rules: ChainRules, contact: MinerContact) -> AsyncIterator[Transport]:
    """Connect under a new identity, and explain the failure of any request."""
    root = rules.genesis_root
    protocols = (steps_protocol(root), *protocol_specs(chain_topics(root), rules.parameters))
    config = TransportConfig(root.hex(), "noria-rejoin", protocols=protocols, listen=(), peers_wanted=0)
    names = [ResolvedAddress(text) for text in contact.addresses]
    try:
        async with (
            await Transport.start(secrets.token_bytes(32), config) as transport,
            asyncio.timeout(ASK_SECONDS),
        ):
            await asyncio.gather(*(name.refresh() for name in names))
            addresses = tuple(text for name in names for text in name.found)
            await dial_miner(
                transport, MinerContact(contact.peer, addresses, contact.relays), "the named one"
            )
            yield transport
    except (NotReachable, TransportError, InvalidMessage, SpecError, TimeoutError) as error:
        raise OperationError(
            f"nothing has changed, because {contact.peer} cannot be asked ({str(error) or 'too slow'}): "
            f"start it, or pass its address as /ip4/HOST/tcp/PORT/p2p/{contact.peer}"
        ) from error
