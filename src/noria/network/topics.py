"""A chain's gossip topics and request protocols, with their limits (protocol 8)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria.consensus.certificates.alarms import ALARM_BYTES_MAX
from noria.consensus.certificates.large_inputs import CHUNK_BYTES_MAX
from noria.consensus.parameters import ChainParameters
from noria.consensus.sent_block import sent_block_bytes_max
from noria.consensus.slashing import EVIDENCE_BYTES_MAX
from noria.consensus.votes.messages import SIGNED_VOTE_BYTES_MAX
from noria.execution.mempool.rules import HUB_TRANSACTION_BYTES_MAX, TRANSACTION_BYTES_MAX
from noria.network import blobs
from noria.network.config import ProtocolSpec, TopicSpec
from noria.network.discovery.cards import CARD_BYTES_MAX, PAGE_BYTES_MAX, PAGE_REQUEST_BYTES_MAX
from noria.network.discovery.dial_back import DIAL_BACK_BYTES_MAX
from noria.network.discovery.peer_lists import ANSWER_BYTES_MAX, REQUEST_BYTES_MAX
from noria.network.key_proofs import KEY_PROOF_BYTES_MAX
from noria.network.messages import (
    RANGE_BYTES,
    ROOTS_BYTES_MAX,
    SPEC_BYTES_MAX,
    STATUS_BYTES_MAX,
    blocks_bytes_max,
)
from noria.primitives.types import HASH_BYTES, Hash32

REQUEST_SECONDS: Final = 10.0


@dataclass(frozen=True, slots=True)
class Topics:
    """The names of a chain's topics and protocols. They differ between chains, so traffic never mixes.

    Attributes
    ----------
    blocks
        Topic for blocks with their inputs, encoded by `noria.consensus.sent_block`.
    transactions
        Topic for single transactions in Ethereum's network encoding.
    proofs
        Topic for the transactions to ``ChainHub`` that are too large for `transactions`. Peers that do not
        know the fork ``children`` would penalise them, so only the others subscribe.
    votes, alarms
        Topics for single votes and alarms, encoded by `noria.consensus.votes.messages` and
        `noria.consensus.certificates.alarms`.
    evidence
        Topic for slashing evidence, sent as a list with one item.
    status, range, roots
        The sync protocols of `noria.network.messages`.
    peers
        The peer exchange protocol of `noria.network.discovery.peer_lists`.
    contacts, cards, announce
        The topic for `noria.network.discovery.cards`, the protocol that fetches them, and the one that
        delivers one.
    dial_back, key_proof
        The protocols of `noria.network.discovery.dial_back` and `noria.network.key_proofs`.
    chunk
        The protocol that returns one chunk of a certificate's large input, given its id.
    spec
        The protocol that returns a node's chain specification, for an empty request.
    """

    blocks: str
    transactions: str
    proofs: str
    votes: str
    evidence: str
    alarms: str
    contacts: str
    status: str
    range: str
    roots: str
    peers: str
    cards: str
    announce: str
    dial_back: str
    key_proof: str
    chunk: str
    spec: str


def chain_topics(genesis_root: Hash32) -> Topics:
    """Return the topic and protocol names of a chain."""
    chain = genesis_root.hex()[:16]
    gossip = ("blocks", "transactions", "proofs", "votes", "evidence", "alarms", "contacts")
    requests = (
        "range",
        "roots",
        "peers",
        "contacts",
        "announce",
        "dial-back",
        "key-proof",
        "chunk",
        "spec",
    )
    names = (
        *(f"noria/{chain}/{name}/1" for name in gossip),
        f"/noria/{chain}/status/2",
        *(f"/noria/{chain}/{name}/1" for name in requests),
    )
    return Topics(*names)


def topic_specs(topics: Topics, parameters: ChainParameters) -> tuple[TopicSpec, ...]:
    """Return the topics with their limits, for `noria.network.config.TransportConfig`."""
    return (
        TopicSpec(topics.blocks, sent_block_bytes_max(parameters), 2.0),
        TopicSpec(topics.transactions, TRANSACTION_BYTES_MAX, 0.5),
        TopicSpec(topics.proofs, HUB_TRANSACTION_BYTES_MAX, 0.5),
        TopicSpec(topics.votes, SIGNED_VOTE_BYTES_MAX),
        TopicSpec(topics.evidence, EVIDENCE_BYTES_MAX),
        TopicSpec(topics.alarms, ALARM_BYTES_MAX),
        TopicSpec(topics.contacts, CARD_BYTES_MAX, 0.5),
    )


def protocol_specs(topics: Topics, parameters: ChainParameters) -> tuple[ProtocolSpec, ...]:
    """Return the protocols with their limits, for `noria.network.config.TransportConfig`."""
    answer = blocks_bytes_max(parameters)
    return (
        ProtocolSpec(topics.status, STATUS_BYTES_MAX, STATUS_BYTES_MAX, REQUEST_SECONDS),
        ProtocolSpec(topics.spec, 1, SPEC_BYTES_MAX, REQUEST_SECONDS),
        ProtocolSpec(topics.range, RANGE_BYTES, answer, REQUEST_SECONDS, is_bulk=True),
        # Slow peers could occupy all lookups. Range sync fetches a block that takes longer than this.
        ProtocolSpec(topics.roots, ROOTS_BYTES_MAX, answer, REQUEST_SECONDS),
        ProtocolSpec(topics.peers, REQUEST_BYTES_MAX, ANSWER_BYTES_MAX, REQUEST_SECONDS),
        ProtocolSpec(topics.cards, PAGE_REQUEST_BYTES_MAX, PAGE_BYTES_MAX, REQUEST_SECONDS),
        ProtocolSpec(topics.announce, CARD_BYTES_MAX, 1, REQUEST_SECONDS),
        ProtocolSpec(topics.dial_back, DIAL_BACK_BYTES_MAX, DIAL_BACK_BYTES_MAX, REQUEST_SECONDS),
        ProtocolSpec(topics.key_proof, KEY_PROOF_BYTES_MAX, KEY_PROOF_BYTES_MAX, REQUEST_SECONDS),
        ProtocolSpec(topics.chunk, HASH_BYTES, CHUNK_BYTES_MAX, REQUEST_SECONDS, is_bulk=True),
        blobs.PROTOCOL,
    )
