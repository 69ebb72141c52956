"""A network's folder, which a light client trusts, and the files in which it remembers what it has learnt."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from noria._core import CallVerifier
from noria.account.providers.local_network import PEERS_FILE, SPEC_FILE, NoNode
from noria.account.providers.saved_network import network_file
from noria.consensus.rules import chain_rules
from noria.consensus.validity import ChainRules
from noria.consensus.votes.messages import Checkpoint
from noria.execution.spec.chain_spec import ChainSpec
from noria.light.anchors import ANCHOR_BYTES_MAX, Anchor, read_anchor
from noria.light.checkpoints import read_checkpoint
from noria.light.errors import LightError
from noria.light.genesis import genesis_anchor, genesis_header
from noria.light.genesis import genesis_root_of as genesis_root_of
from noria.network.discovery.peer_lists import socket_of
from noria.network.peers import PeerId
from noria.primitives.addresses import parse_address
from noria.primitives.decoding import UndecodableText, decode_text
from noria.primitives.disk.files import write_atomically
from noria.primitives.types import Address

PEERS_MAX: Final = 64
_FORM: Final = "/ip4/192.0.2.1/tcp/30400/p2p/PEER_ID or /dns/example.org/tcp/30400/p2p/PEER_ID"
_NAMED: Final = re.compile(r"/dns[46]?/([\w.-]{1,253})/tcp/([0-9]{1,5})", re.ASCII)


@dataclass(frozen=True, slots=True)
class NetworkFolder:
    """All that a light client accepts without proof, and the values that follow from it."""

    path: Path
    spec: ChainSpec
    peers: tuple[str, ...]
    checkpoint: Checkpoint | None
    rules: ChainRules
    genesis: Anchor
    verifier: CallVerifier


def read_folder(path: Path) -> NetworkFolder:
    """Read a network's folder, or raise `NoNode`, `SpecError` or `InvalidCheckpoint`."""
    peers = read_peers(path / PEERS_FILE)
    spec = ChainSpec.load(path / SPEC_FILE)
    checkpoint = read_checkpoint(path / "checkpoint")
    genesis = spec.engine_json()
    header = genesis_header(genesis)
    rules = chain_rules(spec, header)
    if rules.handover_epoch and not spec.is_public:
        # The members can move the fork without changing this copy, so the client learns it from the state.
        # That weakens the check of a step until a pair is proven, which a public network does not accept.
        rules = replace(rules, handover_seconds=None)
    anchor = genesis_anchor(rules, spec, header.rlp())
    return NetworkFolder(path.absolute(), spec, peers, checkpoint, rules, anchor, CallVerifier(genesis))


def write_folder(path: Path, spec: ChainSpec, peers: Sequence[str]) -> None:
    """Create or update a network's folder, without the peers that have no plain TCP address."""
    _replace(path / SPEC_FILE, spec.to_json())
    _replace(path / PEERS_FILE, "".join(f"{peer}\n" for peer in peers if _is_address(peer)).encode())


def save_folder(spec: ChainSpec, peers: Sequence[str]) -> Path:
    """Write this user's folder of a chain. Its place follows from `spec`, so it replaces no other chain."""
    path = state_folder(genesis_root_of(spec))
    write_folder(path, spec, peers)
    return path


def state_folder(genesis_root: bytes) -> Path:
    """Return this user's folder for one chain."""
    return network_file().parent / "networks" / genesis_root.hex()[:32]


def peer_of(address: str) -> PeerId:
    """Return the peer ID in a multiaddress."""
    return PeerId(address.partition("/p2p/")[2])


def host_of(address: str) -> str | None:
    """Return the host name in a multiaddress, or None if it has none or is malformed."""
    found = _NAMED.fullmatch(address.partition("/p2p/")[0])
    return found[1] if found is not None and 0 < int(found[2]) < 1 << 16 else None


@dataclass(frozen=True, slots=True)
class Memory:
    """The files in which a light client keeps its last verified checkpoint and the nodes it has heard of.

    They only speed up the next start, and a client works without them.
    """

    path: Path

    def anchor(self, rules: ChainRules) -> Anchor | None:
        """Return the saved checkpoint, unless it is missing or damaged."""
        with suppress(OSError, LightError):
            return read_anchor(rules, _read(self.path / "anchor"), learns_fork=True)
        return None

    def replace_anchor(self, anchor: Anchor | None) -> None:
        """Discard the saved checkpoint for another one, however old, or for none. Raises `OSError`."""
        if anchor is None:
            (self.path / "anchor").unlink(missing_ok=True)
        else:
            _replace(self.path / "anchor", anchor.encoded)

    def peers(self) -> tuple[str, ...]:
        """Return the saved addresses."""
        with suppress(NoNode):
            return read_peers(self.path / "known-peers")
        return ()

    def members(self) -> tuple[PeerId, ...]:
        """Return the nodes that a final block last proved to be those of a group's members."""
        with suppress(OSError, UndecodableText):
            return tuple(map(PeerId, decode_text(_read(self.path / "members")).split()[:PEERS_MAX]))
        return ()

    def save_members(self, members: Sequence[PeerId]) -> None:
        """Replace the members' nodes, if the folder is writable."""
        with suppress(OSError):
            _replace(self.path / "members", "\n".join(members).encode())

    def miners(self) -> dict[Address, str]:
        """Return the peer id of each of these members' miners. Only messages use them."""
        with suppress(OSError, ValueError):
            lines = map(str.split, _read(self.path / "miners").decode().splitlines()[:PEERS_MAX])
            return {parse_address(miner): peer for miner, peer in lines}
        return {}

    def save_miners(self, peers: Mapping[Address, str]) -> None:
        """Replace the miners' peer ids, if the folder is writable."""
        with suppress(OSError):
            lines = (f"0x{miner.hex()} {peer}" for miner, peer in peers.items())
            _replace(self.path / "miners", "\n".join(lines).encode())

    def save(self, rules: ChainRules, anchor: Anchor, peers: Sequence[str]) -> None:
        """Replace the checkpoint and the addresses, if possible. Another process's newer checkpoint stays."""
        with suppress(OSError):
            saved = self.anchor(rules)
            if anchor.checkpoint.epoch > (0 if saved is None else saved.checkpoint.epoch):
                _replace(self.path / "anchor", anchor.encoded)
            _replace(self.path / "known-peers", "\n".join(peers).encode())


def _is_address(text: str) -> bool:
    has_place = socket_of(text) is not None or host_of(text) is not None
    return has_place and text.isascii() and peer_of(text).isalnum()


def read_peers(path: Path) -> tuple[str, ...]:
    """Return the addresses in a file of peers, or raise `NoNode`."""
    try:
        lines = [line.partition("#")[0].strip() for line in decode_text(_read(path)).splitlines()]
    except (OSError, UndecodableText) as error:
        reason = getattr(error, "strerror", None) or error
        raise NoNode(f"cannot read {path}: {reason}; restore it, or run `noria network use` again") from error
    for number, line in enumerate(lines, 1):
        if line and not _is_address(line):
            raise NoNode(f"{path}, line {number}: {line[:120]!r} is not an address like {_FORM}")
    if not any(lines):
        raise NoNode(f"{path} names no node: add a line like {_FORM}")
    return tuple(dict.fromkeys(filter(None, lines)))[:PEERS_MAX]


def _read(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(ANCHOR_BYTES_MAX)


def _replace(path: Path, data: bytes) -> None:
    """Write a file atomically, because several commands may run at once."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_atomically(path, data, sync="nothing", shared=True)
