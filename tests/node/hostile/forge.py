"""Generates hostile messages from a seed: corrupted bytes, and messages valid on another chain or slot."""

from __future__ import annotations

import dataclasses
import functools
import random
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from eth_account import Account

from noria.bindings.typed_data import sign_session, sign_voucher
from noria.chain.blocks.tree import BlockTree
from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.blocks import Block, decode_block, encode_block, signed
from noria.consensus.certificates.alarms import Alarm, alarm_message, encode_alarm
from noria.consensus.sent_block import SentBlock, decode_sent_block, encode_sent_block
from noria.consensus.slashing import (
    AttributedVote,
    Evidence,
    ProposalEvidence,
    VoteEvidence,
    encode_evidence,
)
from noria.consensus.slots import epoch_of
from noria.consensus.votes.messages import Checkpoint, SignedVote, Vote, encode_signed_vote, vote_message
from noria.consensus.wire import InvalidMessage
from noria.execution.accounts import dev_accounts
from noria.market.messages import (
    VERSION,
    Allow,
    Approval,
    Ask,
    BlobPart,
    BytesPart,
    Collect,
    Hello,
    Order,
    Put,
    Read,
    Unit,
    encode_message,
)
from noria.network.blobs import PROTOCOL as BLOBS
from noria.network.blobs import REQUEST
from noria.network.discovery.peer_lists import encode_peers_request
from noria.network.messages import (
    BLOCKS_MAX,
    ForkId,
    PeerStatus,
    RangeRequest,
    encode_range,
    encode_roots,
    encode_status,
)
from noria.primitives import rlp
from noria.primitives.types import Address, BlsSignature, Hash32
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import blob_id, program_id
from tests.chain.harness import PARAMETERS, PROGRAM, FakeKey, address, with_payload_header
from tests.market.miner.fake_chain import DOMAIN, SESSION
from tests.node.networked import TOPICS
from tests.work.modules import ECHO, large

STOLEN: Final = 3
"""The miner whose key the strangers have stolen."""
LACKING: Final = large(2_000)
"""A module of more than one piece that the node does not have."""
CHUNKS: Final = [bytes([n]) * size for n, size in enumerate((1, 100, 4096, 400_000, 400_000, 400_000))]
"""The files of all folders. The three large ones together exceed an assignment's quota."""
STATE_ROOT: Final = 3
EXTRA_DATA: Final = 12
"""Field indices in a payload header."""

# ---------------------------------------------------------------- corrupted bytes


def spoiled(chance: random.Random, samples: Sequence[bytes], bytes_max: int) -> bytes:
    """Random bytes, or a sample that is truncated, spliced, extended or mutated in a nested field."""
    kind = chance.randrange(10)
    if not samples or kind == 0:
        return chance.randbytes(chance.choice((0, 1, 9, 99, 999)))[:bytes_max]
    data = bytearray(chance.choice(samples))
    at = chance.randrange(len(data) + 1)
    if kind == 1:
        return rlp.encode(_any_item(chance, 4))[:bytes_max]
    if kind == 2:
        for _ in range(chance.choice((1, 1, 2, 8)) if data else 0):
            data[chance.randrange(len(data))] ^= 1 << chance.randrange(8)
    elif kind == 3:
        del data[at:]
    elif kind == 4:
        other = chance.choice(samples)
        data[at:] = other[chance.randrange(len(other) + 1) :]
    elif kind == 5:
        data[at:at] = data[at : at + 64]
    elif kind == 6:
        width = chance.randrange(1, 9)
        data[at:at] = bytes([chance.choice((0xB7, 0xF7)) + width]) + chance.randbytes(width)
    elif kind == 7 and chance.random() < 0.05:
        return bytes([chance.choice((0, 0x80, 0xC0, 0xFF))]) * bytes_max
    else:
        return changed(chance, bytes(data), samples)[:bytes_max]
    return bytes(data[:bytes_max])


def _any_item(chance: random.Random, depth: int) -> rlp.RlpItem:
    if depth and chance.random() < 0.6:
        return [_any_item(chance, depth - 1) for _ in range(chance.randrange(6))]
    return chance.randbytes(chance.choice((0, 1, 8, 20, 32, 96, 300)))


def changed(chance: random.Random, data: bytes, samples: Sequence[bytes]) -> bytes:
    """Mutate one field at any depth, including nested RLP, and keep all lengths consistent."""
    item = _decoded(data)
    return _leaf(chance, data, samples) if item is None else rlp.encode(_change(chance, item, samples))


def _decoded(data: bytes) -> list[rlp.RlpItem] | None:
    try:
        item = rlp.decode(data, max_bytes=16 << 20)
    except rlp.InvalidEncoding:
        return None
    return item if isinstance(item, list) else None


def _change(chance: random.Random, item: rlp.RlpItem, samples: Sequence[bytes]) -> rlp.RlpItem:
    if isinstance(item, bytes):
        if len(item) > 1 and chance.random() < 0.8 and (inner := _decoded(item)) is not None:
            return rlp.encode(_change(chance, inner, samples))
        return _leaf(chance, item, samples)
    if item and chance.random() < 0.85:
        at = chance.randrange(len(item))
        return [*item[:at], _change(chance, item[at], samples), *item[at + 1 :]]
    lists: list[rlp.RlpItem] = [[*item, b""], item[:-1], b"", [*item, *item], item[::-1], [item]]
    return chance.choice(lists)


def _leaf(chance: random.Random, data: bytes, samples: Sequence[bytes]) -> bytes:
    other = chance.choice(samples) if samples else b""
    flipped = bytes([data[0] ^ 1 << chance.randrange(8)]) + data[1:] if data else b"\x01"
    return chance.choice(
        (
            b"",
            b"\x00",
            data + b"\x00",
            data[:-1],
            data[::-1],
            b"\xff" * len(data),
            flipped,
            flipped,
            chance.randbytes(len(data)),
            other[: max(len(data), 1)],
        )
    )


# ---------------------------------------------------------------- forged messages


@functools.cache
def transfer(account: int, nonce: int, value: int, chain_id: int) -> bytes:
    """A signed transfer of a development account."""
    made = Account.sign_transaction(
        {
            "type": 2,
            "chainId": chain_id,
            "nonce": nonce,
            "to": address(0),
            "value": value,
            "gas": 21_000,
            "maxFeePerGas": 10**10,
            "maxPriorityFeePerGas": 1 + value,
        },
        dev_accounts()[account].private_key,
    )
    return bytes(made.raw_transaction)


class Forge:
    """Derives valid, almost valid and mistimed messages from an honest node's traffic.

    Messages that need a miner's signature use the stolen key.

    Parameters
    ----------
    chain
        The honest node's chain.
    needy
        The blocks of the node under test.
    said
        The honest node's recent messages, by topic.
    """

    def __init__(
        self, chain: ConsensusChain, needy: BlockTree, said: Callable[[str], Sequence[bytes]]
    ) -> None:
        self._chain, self._needy, self._said = chain, needy, said
        self._key = FakeKey(STOLEN)

    @property
    def root(self) -> Hash32:
        return self._chain.rules.genesis_root

    @property
    def slot(self) -> int:
        return self._chain.slot

    def samples(self, chance: random.Random, topic: str) -> list[bytes]:
        """Valid messages for a topic."""
        if topic == TOPICS.blocks:
            return [*self._said(topic), *self.recent(8)]
        return [*self._said(topic), *(self.word(chance, topic) for _ in range(3))]

    def word(self, chance: random.Random, topic: str) -> bytes:
        """A message for any topic except blocks."""
        made = {
            TOPICS.votes: self.vote,
            TOPICS.evidence: self.evidence,
            TOPICS.alarms: self.alarm,
            TOPICS.transactions: self.transaction,
        }
        return made[topic](chance)

    # ------------------------------------------------------------ blocks

    def recent(self, count: int) -> list[bytes]:
        """The honest chain's last blocks, in their wire encoding."""
        root, found = self._chain.head.root, list[bytes]()
        while len(found) < count and (body := self._chain.block_by_root(root)) is not None:
            found.append(encode_sent_block(SentBlock(body.block, body.input)))
            root = decode_block(body.block).header.parent_root
        return found[::-1]

    def taken_apart(self, data: bytes) -> tuple[Block, bytes | None]:
        copy = decode_sent_block(data, PARAMETERS)
        return decode_block(copy.block), copy.input

    def joined(self, block: Block, input: bytes | None) -> bytes:
        return encode_sent_block(SentBlock(encode_block(block), input))

    def signed(self, block: Block) -> Block:
        return signed(block, self._key.sign(block.root(self.root)))

    def _stolen(self, chance: random.Random) -> tuple[Block, bytes | None]:
        """A block of the miner with the stolen key if one exists, preferably recent."""
        blocks = [self.taken_apart(data) for data in self.recent(16)]
        own = [each for each in blocks if each[0].header.proposer == address(STOLEN)]
        return own[-1] if own and chance.random() < 0.8 else chance.choice([*own, *blocks[-4:]])

    def orphans(self, chance: random.Random, count: int) -> list[bytes]:
        """Blocks whose parents are unknown or are other orphans."""
        block, input = self._stolen(chance)
        parent, found = Hash32(chance.randbytes(32)), []
        is_line = chance.random() < 0.4
        for _ in range(count):
            header = dataclasses.replace(block.header, parent_root=parent)
            orphan = self.signed(dataclasses.replace(block, header=header))
            found.append(self.joined(orphan, input))
            parent = orphan.root(self.root) if is_line else Hash32(chance.randbytes(32))
        if chance.random() < 0.5:
            chance.shuffle(found)
        return found

    def variants(self, chance: random.Random, count: int, *, called: bool) -> list[bytes]:
        """Valid blocks of one miner for one slot. With ``called``, a child precedes each one."""
        block, input = self._stolen(chance)
        found = []
        for _ in range(count):
            variant = self.with_header(block, EXTRA_DATA, chance.randbytes(8))
            if called:
                found.append(self.joined(self._under(block, variant.root(self.root)), input))
            found.append(self.joined(variant, input))
        return found

    def _under(self, block: Block, parent: Hash32) -> Block:
        """An unsigned copy of a block with a different parent."""
        header = dataclasses.replace(block.header, parent_root=parent, slot=self.slot)
        return dataclasses.replace(block, header=header)

    def with_header(self, block: Block, field: int, value: bytes) -> Block:
        """A re-signed copy of a block with one payload header field changed."""
        return self.signed(with_payload_header(block, field, value))

    def cursed(self, chance: random.Random, count: int) -> list[bytes]:
        """A block with a wrong state root, and its descendants."""
        block, input = self._stolen(chance)
        false = self.with_header(block, STATE_ROOT, chance.randbytes(32))
        parents, found = [false.root(self.root)], [self.joined(false, input)]
        for _ in range(count):
            child = self._under(block, chance.choice(parents))
            child = self.with_header(child, EXTRA_DATA, chance.randbytes(8))
            parents.append(child.root(self.root))
            found.append(self.joined(child, input))
        return found

    def copies(self, chance: random.Random, count: int) -> list[bytes]:
        """The blocks that the node needs next, with changes that their roots do not cover."""
        blocks = self.recent(32)
        needed = [data for data in blocks if self._is_needed_next(self.taken_apart(data)[0])]
        return [self.copy(chance, chance.choice(needed or blocks[-3:])) for _ in range(count)]

    def _is_needed_next(self, block: Block) -> bool:
        return block.header.parent_root in self._needy and block.root(self.root) not in self._needy

    def copy(self, chance: random.Random, data: bytes) -> bytes:
        """A block with another body, input or signature and the same root."""
        block, input = self.taken_apart(data)
        kind = chance.randrange(5)
        if kind == 0:
            block = signed(block, BlsSignature(chance.randbytes(96)))
        elif kind == 1:
            input = None if input is not None and chance.random() < 0.5 else chance.randbytes(40)
        else:
            decoded = rlp.decode(block.payload, max_bytes=16 << 20)
            assert isinstance(decoded, list)
            header, transactions, *rest = decoded
            assert isinstance(transactions, list)
            more: list[rlp.RlpItem] = [b"", b"\x02\xc0", [], chance.randbytes(60), self.transaction(chance)]
            added = [chance.choice(more) for _ in range(chance.choice((1, 1, 3)))]
            body = transactions[:-1] if transactions and kind == 2 else [*transactions, *added]
            block = dataclasses.replace(block, payload=rlp.encode([header, body, *rest]))
        return self.joined(block, input)

    def moved(self, chance: random.Random) -> bytes:
        """A block moved to a past, future or distant slot."""
        block, input = self._stolen(chance)
        far = chance.choice((-20, -1, 1, 2, 5, 20, 200, 2**40, 2**63 - self.slot, 2**64 - 1 - self.slot))
        header = dataclasses.replace(block.header, slot=max(1, self.slot + far))
        return self.joined(self.signed(dataclasses.replace(block, header=header)), input)

    def signed_again(self, data: bytes) -> bytes:
        """Re-sign a mutated block if it still decodes."""
        try:
            block, input = self.taken_apart(data)
        except InvalidMessage:
            return data
        return self.joined(self.signed(block), input)

    # ------------------------------------------------------------ votes, evidence, alarms

    def vote_for(self, chance: random.Random, epoch: int, *, root: Hash32 | None = None) -> SignedVote:
        """An arbitrary vote, signed with the stolen key."""
        source = self._chain.head.node.justified
        if source.epoch >= epoch or chance.random() < 0.5:
            source = Checkpoint(chance.randrange(max(epoch, 1)), Hash32(chance.randbytes(32)))
        vote = Vote(source, Checkpoint(epoch, root or Hash32(chance.randbytes(32))))
        genesis = self.root if chance.random() < 0.9 else Hash32(bytes(32))
        return SignedVote(vote, address(STOLEN), self._key.sign(vote_message(genesis, vote)))

    def vote(self, chance: random.Random) -> bytes:
        epoch = epoch_of(PARAMETERS, self.slot)
        far = chance.choice((-1, 0, 0, 0, 1, 1, 2, -2, 2**63 - epoch, 2**64 - 1 - epoch))
        vote = self.vote_for(chance, max(1, epoch + far))
        if chance.random() < 0.2:
            vote = dataclasses.replace(vote, miner=Address(chance.randbytes(20)))
        return encode_signed_vote(vote)

    def evidence(self, chance: random.Random) -> bytes:
        """Valid or invalid evidence against the miner with the stolen key."""
        pieces: list[Evidence] = []
        for _ in range(chance.choice((1, 1, 1, 1, 1, 1, 1, 2))):
            if chance.random() < 0.5:
                block, _ = self._stolen(chance)
                other = self.with_header(block, EXTRA_DATA, chance.randbytes(8))
                pieces.append(ProposalEvidence(block.signed_header, other.signed_header))
                continue
            epoch = max(1, epoch_of(PARAMETERS, self.slot) + chance.choice((-2, -1, 0, 0, 1, 5, 2**62)))
            both = [self.vote_for(chance, epoch) for _ in range(2)]
            others = [Address(chance.randbytes(20)) for _ in range(chance.choice((0, 0, 0, 3, 500)))]
            signers = tuple(sorted([address(STOLEN), *others]))
            pieces.append(
                VoteEvidence(*(AttributedVote(vote.vote, signers, vote.signature) for vote in both))
            )
        return encode_evidence(pieces)

    def alarm(self, chance: random.Random) -> bytes:
        known = [known.root for known in self._chain.tree if known.certificate or chance.random() < 0.3]
        root = chance.choice([*known, Hash32(chance.randbytes(32))])
        miner = address(STOLEN) if chance.random() < 0.9 else Address(chance.randbytes(20))
        return encode_alarm(Alarm(root, miner, self._key.sign(alarm_message(self.root, root))))

    def transaction(self, chance: random.Random) -> bytes:
        chain_id = self._chain.execution.spec.chain_id + (chance.random() < 0.05)
        return transfer(
            chance.randrange(6, 10), chance.choice((0, 1, 1, 2, 3, 9, 40)), chance.randrange(3), chain_id
        )

    # ------------------------------------------------------------ requests

    def request(self, chance: random.Random, protocol: str) -> bytes:
        """A well-formed request, often for data that does not exist."""
        height = self._chain.head.node.height
        if protocol == TOPICS.status:
            return encode_status(self.status(chance))
        if protocol == TOPICS.range:
            first = chance.choice((1, height, height + 1, 10**6, 2**63 - 1, 2**63, 2**64 - 1))
            return encode_range(RangeRequest(first, chance.choice((1, BLOCKS_MAX))))
        if protocol == TOPICS.roots:
            known = [*(known.root for known in self._chain.tree), Hash32(chance.randbytes(32))]
            return encode_roots([chance.choice(known) for _ in range(chance.choice((1, 3, BLOCKS_MAX)))])
        if protocol == TOPICS.peers:
            return encode_peers_request(chance.randrange(1, 33))
        if protocol == BLOBS.name:
            blob = chance.choice((PROGRAM, PROGRAM, program_id(ECHO), program_id(ECHO), chance.randbytes(32)))
            place = chance.choice((0, 1, 2**31, 2**32 - 1))
            return REQUEST.pack(chance.choice((0, 1, 1, 1, 2)), chance.randrange(3), blob, place)
        return self.work(chance, "stranger")

    def status(self, chance: random.Random, *, ahead: bool = False) -> PeerStatus:
        """An arbitrary peer status."""
        height = self._chain.head.node.height
        said = chance.choice((10**6, 2**64 - 1))
        if not ahead:
            said = chance.choice((0, height, height + 1, height + 2, height + 40, said))
        clock = chance.choice((0, self._chain.clock.milliseconds(), 2**64 - 1))
        root = self.root if ahead or chance.random() < 0.8 else Hash32(bytes(32))
        final = chance.choice((0, 2**64 - 1))
        return PeerStatus(root, final, self.root, said, said, Hash32(chance.randbytes(32)), clock, ForkId())

    def hello(self, job: int, k: int, peer: str) -> bytes:
        """The handshake in which a peer proves that it has a job's key."""
        signature = sign_session(SESSION, DOMAIN, job, k, peer)
        return encode_message(Hello(VERSION, job, k, program_id(ECHO), b"details", signature))

    def work(self, chance: random.Random, peer: str, job: int = 1) -> bytes:
        """A well-formed message from a requester that has jobs."""
        if chance.random() < 0.1:
            job = chance.choice((1, 2, 3, 4, 2**53))
        k = int(chance.random() < 0.1)
        numbers = [chance.randrange(chance.choice((8, 2**53))) for _ in range(chance.choice((0, 1, 30)))]
        data = chance.choice((b"", b"some bytes", bytes(1 << 10), chance.randbytes(3)))
        blob, size = blob_id(data), chance.choice((len(data), len(data) + 1))
        total = chance.choice((0, 10**6, 10**12, 10**28))
        allow = Allow(str(total), sign_voucher(SESSION, DOMAIN, job, k, total))
        if chance.random() < 0.1:
            allow = Allow(str(total), chance.randbytes(65))
        kind = chance.randrange(8)
        if kind == 0:
            return encode_message(Ask())
        if kind == 1:
            return self.hello(job, k, peer)
        if kind == 2:
            name = chance.choice(("input", "input", "program", "else"))
            return encode_message(Put(job, k, blob, name, size, chance.choice((0, 0, 1)), data))
        if kind <= 5:
            parts: list[BytesPart | BlobPart] = [BytesPart(data), BlobPart(blob, size)]
            limit, count = chance.choice((1, 10**7, 10**13)), chance.randrange(3)
            units = [Unit(number, limit, parts[:count], chance.random() < 0.3) for number in numbers]
            return encode_message(Order(job, k, units, allow))
        if kind == 6:
            wait = chance.choice((0, 10, 20_000))
            approvals = [Approval(chance.randbytes(32), chance.randbytes(65))] * chance.randrange(3)
            taken, opened, cancelled = (numbers[: chance.choice((0, 30))] for _ in range(3))
            flush = chance.random() < 0.5
            return encode_message(Collect(job, k, wait, taken, opened, cancelled, allow, approvals, flush))
        return encode_message(Read(job, k, chance.randrange(9), chance.choice((0, 5, 2**53))))

    def folder_work(self, chance: random.Random, job: int) -> list[bytes]:
        """The messages that upload a folder, order units with it and collect them. Some are wrong."""
        chunks = chance.sample(CHUNKS, chance.randrange(4))
        entries = [
            Entry(f"data/{number}", len(data) + (chance.random() < 0.05), (blob_id(data),))
            for number, data in enumerate(chunks)
        ]
        manifest = Folder(entries).manifest
        if chance.random() < 0.2:
            manifest = spoiled(chance, [manifest], 1 << 10)
        said: list[Put | Order | Collect] = []
        for kind, data in (("folder", manifest), *(("input", chunk) for chunk in chunks)):
            blob, size = blob_id(data), len(data) + (chance.random() < 0.05)
            if chance.random() < 0.05:
                data = data[::-1] + b"!"
            cut = chance.choice((size, size, size // 2, 0))
            said += [Put(job, 0, blob, kind, size, at, data[at:end]) for at, end in ((0, cut), (cut, size))]
        numbers = chance.sample(range(chance.choice((8, 2**53))), chance.choice((1, 3)))
        folders = chance.choices((blob_id(manifest), None, bytes(32)), (8, 1, 1), k=len(numbers))
        units = [
            Unit(number, 10**7, [BytesPart(b"input")], chance.random() < 0.5, folder)
            for number, folder in zip(numbers, folders, strict=True)
        ]
        said.append(Order(job, 0, units, Allow(str(10**12), sign_voucher(SESSION, DOMAIN, job, 0, 10**12))))
        taken, opened, cancelled = (numbers[: chance.randrange(3)] for _ in range(3))
        said.append(Collect(job, 0, 0, taken, opened, cancelled))
        said += chance.sample(said, 2)
        return [encode_message(message) for message in said if chance.random() < 0.95]


BLOCKS: Final[Mapping[str, Callable[[Forge, random.Random, int], list[bytes]]]] = {
    "orphans": Forge.orphans,
    "copies": Forge.copies,
    "cursed": Forge.cursed,
    "variants": lambda forge, chance, count: forge.variants(chance, count // 2, called=False),
    "variants that are asked for": lambda forge, chance, count: forge.variants(
        chance, count // 2, called=True
    ),
}
"""Generators of block sequences, by name."""
