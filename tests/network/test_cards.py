"""Contact cards: their format, the rules for accepting them, and how they spread."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from ipaddress import ip_address
from typing import Any, cast

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.consensus.wire import InvalidMessage
from noria.execution.spec.parameters import DEVNET
from noria.network import key_proofs
from noria.network.discovery import cards, dial_back
from noria.network.discovery.card_exchange import FIRST, RECEIVED, REPAIR_SECONDS, CardExchange
from noria.network.discovery.card_table import AHEAD_MILLISECONDS, FORWARDED, LIFE_MILLISECONDS, CardTable
from noria.network.discovery.cards import ContactCard, Relay, decode_card, encode_card, is_signed, sign_card
from noria.network.discovery.peer_lists import SocketAddress
from noria.network.peers import PeerId
from noria.network.topics import chain_topics, protocol_specs, topic_specs
from noria.network.transport import Request, Verdict, peer_id
from noria.node.discovery.announcer import Announcer
from noria.node.discovery.directory import MinerDirectory
from noria.primitives.types import Address, Hash32
from tests.network.memory import MemoryNetwork
from tests.network.settings import seed
from tests.node.hostile.bounds import BOUNDS, containers
from tests.virtual_time import run_virtually

ROOT = Hash32(b"\x07" * 32)
TOPICS = chain_topics(ROOT)
NOW = 1_800_000_000_000
NONCE = bytes(key_proofs.NONCE_BYTES)


def at(ip: str) -> SocketAddress:
    return SocketAddress(ip_address(ip), 30400)


HOME, AWAY = at("192.0.2.1"), at("192.0.2.2")


def miner(number: int) -> Address:
    return Address(number.to_bytes(20, "big"))


def card(number: int, **changes: Any) -> ContactCard:
    plain = ContactCard(miner(number), peer_id(seed(number)), NOW, (HOME,))
    return sign_card(replace(plain, **changes), ROOT, seed(number))


class Member:
    """A node with its own view of the registry."""

    def __init__(self, network: MemoryNetwork, number: int, miners: int, capacity: int) -> None:
        self.registry = {miner(each): peer_id(seed(each)) for each in range(1, miners + 1)}
        self.is_behind = False
        self.wire = network.connect(peer_id(seed(number)))
        loop = asyncio.get_running_loop()
        self.table = CardTable(ROOT, self._registered, lambda: NOW + int(loop.time() * 1000), capacity)
        self.exchange = CardExchange(self.wire, TOPICS, self.table, self.wire.peers, lambda: self.is_behind)
        self.exchange.start()

    async def _registered(self, address: Address) -> str | None:
        return self.registry.get(address)

    def addresses(self, number: int) -> tuple[SocketAddress, ...] | None:
        found = self.table.get(miner(number))
        return None if found is None else found.addresses


def line(miners: int = 3, capacity: int = 200) -> list[Member]:
    """Three nodes, of which the first and the last are not connected."""
    network = MemoryNetwork(topic_specs(TOPICS, DEVNET), protocol_specs(TOPICS, DEVNET))
    members = [Member(network, number, miners, capacity) for number in (1, 2, 3)]
    network.cut = {frozenset((members[0].wire.peer_id, members[2].wire.peer_id))}
    return members


# ---------------------------------------------------------------- formats


def test_the_largest_card_fits_and_its_signature_covers_every_field() -> None:
    far, other = at("2001:db8::1"), peer_id(seed(2))
    full = card(1, addresses=(far,) * 4, relays=(Relay(other, far),) * 3, rpc_port=65_535)
    assert decode_card(encode_card(full)) == full
    assert is_signed(full, ROOT)
    assert not is_signed(full, Hash32(bytes(32)))
    changes: list[dict[str, Any]] = [
        {"miner": miner(2)}, {"peer": other}, {"peer": PeerId("1" * 52)}, {"milliseconds": 1},
        {"addresses": ()}, {"relays": ()}, {"rpc_port": 1}, {"signature": b""},
    ]  # fmt: skip
    assert not any(is_signed(replace(full, **change), ROOT) for change in changes)


def test_a_card_has_only_one_encoding() -> None:
    with pytest.raises(InvalidMessage, match="4 bytes"):
        decode_card(encode_card(replace(card(1), addresses=(at("::ffff:192.0.2.1"),))))


HOLDER = key_proofs.KeyHolder(NONCE, True, NOW, (HOME,))
MESSAGES: list[tuple[bytes, Callable[[bytes], object]]] = [
    (encode_card(card(1, relays=(Relay(peer_id(seed(2)), AWAY),))), decode_card),
    (cards.encode_page([card(1), card(2)]), lambda data: cards.decode_page(data, FIRST, 2)),
    (cards.encode_page_request(miner(1), 64), cards.decode_page_request),
    (dial_back.encode_ports([1, 30400]), dial_back.decode_ports),
    (
        dial_back.encode_dial_back(dial_back.DialBack(HOME, True)),
        lambda data: dial_back.decode_dial_back(data, [30400]),
    ),
    (key_proofs.encode_challenge(peer_id(seed(1)), NONCE), key_proofs.decode_challenge),
    (
        key_proofs.encode_proof(HOLDER, b"key", ROOT, NONCE),
        lambda data: key_proofs.decode_proof(data, b"key", ROOT, NONCE),
    ),
]


@pytest.mark.long
@pytest.mark.parametrize("kind", range(len(MESSAGES)))
@given(
    start=st.integers(0, 400), patch=st.binary(min_size=1, max_size=4), shift=st.sampled_from([0, 0, 1, -1])
)
def test_a_damaged_message_is_rejected_or_means_something_else(
    kind: int, start: int, patch: bytes, shift: int
) -> None:
    data, decode = MESSAGES[kind]
    start %= len(data)
    damaged, meant = data[:start] + patch + data[start + len(patch) + shift :], decode(data)
    try:
        found = decode(damaged)
    except InvalidMessage:
        found = None
    assert (found == meant) == (damaged == data)


def test_a_signing_node_precedes_a_starting_one_whatever_their_clocks() -> None:
    starting = replace(HOLDER, run=b"other", is_signing=False, started_milliseconds=0)
    later = replace(HOLDER, run=b"other", started_milliseconds=NOW + 1)
    for other in (starting, later):
        assert HOLDER.precedes(other)
        assert not other.precedes(HOLDER)
    assert not HOLDER.precedes(replace(HOLDER, is_signing=False))


# ---------------------------------------------------------------- rules


@pytest.mark.parametrize(
    ("data", "verdict"),
    [
        pytest.param(encode_card(card(1, milliseconds=NOW + 1)), Verdict.ACCEPT, id="newer"),
        pytest.param(encode_card(card(1)), Verdict.ACCEPT, id="fetched before the gossip"),
        pytest.param(encode_card(card(1, milliseconds=NOW - 1)), Verdict.IGNORE, id="older"),
        pytest.param(
            encode_card(card(2, milliseconds=NOW - LIFE_MILLISECONDS)), Verdict.IGNORE, id="expired"
        ),
        pytest.param(
            encode_card(card(2, milliseconds=NOW + AHEAD_MILLISECONDS + 9_000)), Verdict.IGNORE, id="ahead"
        ),
        pytest.param(encode_card(card(9)), Verdict.IGNORE, id="not registered"),
        pytest.param(encode_card(card(9, miner=miner(1))), Verdict.IGNORE, id="for another miner"),
        pytest.param(encode_card(replace(card(2), rpc_port=1)), Verdict.REJECT, id="forged"),
        pytest.param(b"card", Verdict.REJECT, id="malformed"),
    ],
)
def test_gossip_verdicts(data: bytes, verdict: Verdict) -> None:
    async def story() -> None:
        first, second, _ = line()
        await second.table.add(card(1))
        await first.wire.publish(TOPICS.contacts, data)
        await asyncio.sleep(1)
        assert [found for *_, found in second.wire.verdicts] == [verdict]
        assert second.table.cards() == [decode_card(data) if verdict is Verdict.ACCEPT else card(1)]

    run_virtually(story())


def test_a_card_expires_and_follows_the_registered_peer() -> None:
    async def story() -> None:
        member = line()[0]
        await member.table.add(card(1))
        member.registry[miner(1)] = peer_id(seed(9))
        old = card(9, miner=miner(1), milliseconds=NOW - LIFE_MILLISECONDS + 1_000)
        await member.table.add(old)
        assert member.table.page(FIRST, 9) == [old]
        await asyncio.sleep(2)
        assert (member.table.page(FIRST, 9), member.table.get(miner(1))) == ([], None)

    run_virtually(story())


@pytest.mark.long
def test_floods_are_limited_per_miner_per_sender_and_in_memory() -> None:
    async def story() -> None:
        first, second, third = line(miners=400, capacity=8)
        for count in range(40):
            await first.wire.publish(TOPICS.contacts, encode_card(card(1, milliseconds=NOW + count)))
            await asyncio.sleep(0.2)
        assert len(third.wire.verdicts) == FORWARDED.burst
        third.wire.verdicts.clear()
        for number in range(2, 400):
            await first.wire.publish(TOPICS.contacts, encode_card(card(number)))
        await asyncio.sleep(1)
        assert len(third.wire.verdicts) == pytest.approx(RECEIVED.burst, abs=5)
        assert len(second.table.cards()) == 8
        for name, owner, length in containers(second.exchange):
            assert length <= BOUNDS[name](owner, cast(Any, None)), name

    run_virtually(story())


# ---------------------------------------------------------------- fetching


def test_a_node_fetches_all_pages_once_it_has_caught_up() -> None:
    async def story() -> None:
        first, second, _ = line(miners=150)
        for number in range(1, 151):
            await first.table.add(card(number))
        second.registry, second.is_behind = {}, True
        await asyncio.sleep(2)
        assert second.table.cards() == []
        second.registry, second.is_behind = first.registry, False
        await asyncio.sleep(2)
        assert second.table.cards() == first.table.cards()

    run_virtually(story())


def test_lost_cards_arrive_on_demand_and_by_repair_without_local_addresses() -> None:
    async def story() -> None:
        first, second, _ = line()
        await asyncio.sleep(1)
        wanted = card(2, addresses=(at("127.0.0.1"), at("fe80::1"), at("0.0.0.0"), HOME), rpc_port=8545)
        await second.table.add(wanted)
        await second.table.add(card(3))
        directory = MinerDirectory(cast(Any, first.wire), first.exchange)
        assert await directory.addresses(miner(2), wanted.peer, asks_peers=True) == [HOME.text(wanted.peer)]
        assert await directory.addresses(miner(2), "another peer", asks_peers=False) == []
        assert first.addresses(3) is None
        await asyncio.sleep(REPAIR_SECONDS)
        assert first.addresses(3) == (HOME,)
        assert await directory.rpc_urls() == ["http://192.0.2.1:8545"]
        del first.registry[miner(2)]
        assert await directory.rpc_urls() == []

    run_virtually(story())


@pytest.mark.parametrize("page", [[card(2), card(1)], [replace(card(1), rpc_port=1)]])
def test_a_false_page_penalises_its_sender(page: list[ContactCard]) -> None:
    async def answer(request: Request) -> bytes:
        return cards.encode_page(page)

    async def story() -> None:
        first, second, _ = line()
        second.wire.serve(TOPICS.cards, answer)
        await asyncio.sleep(1)
        assert (first.table.cards(), list(first.wire.scores)) == ([], [second.wire.peer_id])

    run_virtually(story())


# ---------------------------------------------------------------- a miner's own card


@pytest.mark.long
def test_a_new_miner_and_a_new_address_are_found_within_seconds() -> None:
    async def story() -> None:
        first, second, third = line(miners=0)
        own = [HOME]

        async def deliver(data: bytes) -> None:
            await first.wire.request(second.wire.peer_id, TOPICS.announce, data)

        announcer = Announcer(
            first.wire, TOPICS, first.exchange, miner(1), seed(1),
            content=lambda: (tuple(own), 0), has_nodes=lambda: True, deliver=deliver,
        )  # fmt: skip
        task = asyncio.create_task(announcer.run())
        await asyncio.sleep(2)
        assert second.wire.verdicts == []
        # The block with the registration reaches the others after the first card.
        first.registry[miner(1)] = first.wire.peer_id
        await asyncio.sleep(1)
        second.registry = third.registry = first.registry
        await asyncio.sleep(3)
        assert third.addresses(1) == (HOME,)
        # Gossip from the old address no longer arrives.
        second.wire.unsubscribe(TOPICS.contacts)
        own[0] = AWAY
        await asyncio.sleep(1)
        assert third.addresses(1) == (AWAY,)
        # The miner replaces a card that a run with a fast clock has left behind.
        await second.table.add(card(1, milliseconds=NOW + AHEAD_MILLISECONDS))
        await asyncio.sleep(300)
        assert (second.addresses(1), third.addresses(1)) == ((AWAY,), (AWAY,))
        await asyncio.sleep((LIFE_MILLISECONDS + AHEAD_MILLISECONDS) / 1000)
        assert third.addresses(1) == (AWAY,)
        task.cancel()

    run_virtually(story())


async def test_cards_of_unbonded_miners_never_evict_those_of_bonded_ones() -> None:
    def registry(*numbers: int) -> Any:
        async def peer(address: Address) -> str | None:
            return {miner(each): peer_id(seed(each)) for each in numbers}.get(address)

        return peer

    table = CardTable(ROOT, registry(1, 2), lambda: NOW, 2, registry(3, 4))
    for number, held in [(5, []), (1, [1]), (3, [1, 3]), (4, [1, 4]), (2, [1, 2]), (3, [1, 2])]:
        assert await table.add(card(number)) is (Verdict.ACCEPT if number in held else Verdict.IGNORE)
        assert table.cards() == [card(each) for each in held]
