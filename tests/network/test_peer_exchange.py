"""One peer is enough to discover the network, and hostile peer lists do no harm."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.consensus.wire import InvalidMessage
from noria.network.config import ProtocolSpec
from noria.network.discovery.outbound import OutboundPolicy
from noria.network.discovery.peer_exchange import (
    DIALS_PER_MINUTE,
    DIALS_WAITING,
    MALFORMED_PENALTY,
    TRIES_MAX,
    UNREACHABLE_MAX,
    UNREACHABLE_PENALTY,
    USED_PER_LIST_MAX,
    ExchangeIntervals,
    PeerExchange,
)
from noria.network.discovery.peer_lists import (
    ADDRESSES_MAX,
    ANSWER_BYTES_MAX,
    PEERS_MAX,
    REQUEST_BYTES_MAX,
    PeerRecord,
    Scope,
    SocketAddress,
    decode_peers,
    decode_peers_request,
    encode_peers,
    encode_peers_request,
    read_address,
    shareable_peers,
)
from noria.network.errors import DialFailed, Refusal
from noria.network.peers import PeerEvent, PeerEventKind, PeerId
from noria.network.transport import Request, Transport
from noria.primitives.rlp import encode
from tests.consensus.hostile import bytes_like, check_decoder
from tests.network.exchange_stub import PROTOCOL, Stub, info, listed, name
from tests.network.settings import config, eventually, seed
from tests.virtual_time import run_virtually

SPEC = ProtocolSpec(PROTOCOL, REQUEST_BYTES_MAX, ANSWER_BYTES_MAX, 10.0)
QUICK = ExchangeIntervals(check=0.1, ask=0.2, retry=60.0)


def socket(text: str) -> SocketAddress:
    found = read_address(text)
    assert found is not None
    return found


# ---------------------------------------------------------------- lists


@pytest.mark.long
@given(
    st.lists(
        st.tuples(
            st.integers(1, 99),
            st.lists(st.tuples(st.ip_addresses(), st.integers(0, 65535)), max_size=ADDRESSES_MAX),
        ),
        max_size=PEERS_MAX,
    )
)
def test_a_list_round_trips(listed: list[tuple[int, list[tuple[Any, int]]]]) -> None:
    records = [
        PeerRecord(name(number), tuple(SocketAddress(ip, port) for ip, port in addresses))
        for number, addresses in listed
    ]
    encoded = encode_peers(records)
    assert len(encoded) <= ANSWER_BYTES_MAX
    plain = [
        [(getattr(a.ip, "ipv4_mapped", None) or a.ip, a.port) for a in record.addresses] for record in records
    ]
    decoded = decode_peers(encoded)
    assert [record.peer for record in decoded] == [record.peer for record in records]
    assert [[(a.ip, a.port) for a in record.addresses] for record in decoded] == plain


PEER_LISTS = [
    encode_peers(records)
    for records in (
        [],
        [PeerRecord(name(1), ())],
        [PeerRecord(name(1), (socket("/ip4/192.0.2.1/tcp/30400"), socket("/ip6/2001:db8::1/tcp/1")))],
        [PeerRecord(name(n), (socket(f"/ip4/192.0.2.{n}/tcp/3040{n}"),)) for n in range(1, 9)],
    )
]


@pytest.mark.long
@given(bytes_like(PEER_LISTS))
def test_any_bytes_are_a_list_or_a_named_error(data: bytes) -> None:
    try:
        found = decode_peers(data)
    except InvalidMessage:
        return
    assert len(found) <= PEERS_MAX
    assert all(len(record.addresses) <= ADDRESSES_MAX for record in found)
    # Only an IPv4 address has a second encoding, its IPv6-mapped form.
    again = encode_peers(found)
    assert decode_peers(again) == found
    assert again == data or b"\xff\xff" in data


@pytest.mark.long
@given(bytes_like([encode_peers_request(count) for count in (1, 16, PEERS_MAX)]))
def test_any_bytes_are_a_request_for_peers_or_a_named_error(data: bytes) -> None:
    check_decoder(data, decode_peers_request, encode_peers_request)


@pytest.mark.parametrize(
    "listed",
    [
        [[name(1).encode(), [b"\x7f\0\0\1\1\1"] * (ADDRESSES_MAX + 1)]],
        [[name(1).encode(), []]] * (PEERS_MAX + 1),
        [[b"no name", []]],
        [[b"0" * 46, []]],
        [[name(1).encode(), [b"\x7f\0\0\1"]]],
        [[name(1).encode(), [bytes(17)]]],
        [[name(1).encode()]],
        [[name(1).encode(), [], b""]],
        [b"x"],
    ],
)
def test_malformed_lists_are_refused(listed: Any) -> None:
    with pytest.raises(InvalidMessage):
        decode_peers(encode(listed))


@pytest.mark.parametrize("count", [0, PEERS_MAX + 1, 255])
def test_the_peer_count_is_bounded(count: int) -> None:
    with pytest.raises(InvalidMessage):
        decode_peers_request(encode_peers_request(count))
    assert decode_peers_request(encode_peers_request(PEERS_MAX)) == PEERS_MAX


@pytest.mark.parametrize(
    ("text", "scope"),
    [
        ("/ip4/127.0.0.1/tcp/1", Scope.LOOPBACK),
        ("/ip6/::1/tcp/1", Scope.LOOPBACK),
        ("/ip6/::ffff:127.0.0.1/tcp/1", Scope.LOOPBACK),
        ("/ip4/10.1.2.3/tcp/1", Scope.PRIVATE),
        ("/ip4/192.168.0.1/tcp/1", Scope.PRIVATE),
        ("/ip4/169.254.1.1/tcp/1", Scope.PRIVATE),
        ("/ip4/100.64.0.1/tcp/1", Scope.PRIVATE),
        ("/ip6/fd00::1/tcp/1", Scope.PRIVATE),
        ("/ip6/fe80::1/tcp/1", Scope.PRIVATE),
        ("/ip4/8.8.8.8/tcp/1", Scope.PUBLIC),
        ("/ip6/2606:4700::1111/tcp/1", Scope.PUBLIC),
        ("/ip4/8.8.8.8/tcp/0", None),
        ("/ip4/0.0.0.0/tcp/1", None),
        ("/ip4/224.0.0.1/tcp/1", None),
        ("/ip4/255.255.255.255/tcp/1", None),
        ("/ip6/ff02::1/tcp/1", None),
    ],
)
def test_addresses_have_a_scope(text: str, scope: Scope | None) -> None:
    assert socket(text).scope is scope


@pytest.mark.parametrize(
    "text", ["", "/dns4/a.example/tcp/1", "/ip4/1.2.3/tcp/1", "/ip4/1.2.3.4/udp/1", "/ip4/1.2.3.4/tcp/65536"]
)
def test_other_address_forms_are_not_shared(text: str) -> None:
    assert read_address(text) is None


def test_shared_addresses_are_no_more_local_than_the_asker() -> None:
    here, near, far = "/ip4/127.0.0.1/tcp/9", "/ip4/10.0.0.2/tcp/9", "/ip4/8.8.8.8/tcp/9"
    peers = [info(1, "/ip4/127.0.0.1/tcp/5000", here, near, far)]
    for address, expected in (
        ("/ip4/127.0.0.1/tcp/6000", [here, near, far]),
        ("/ip4/10.0.0.7/tcp/6000", [near, far]),
        ("/ip4/9.9.9.9/tcp/6000", [far]),
        ("/dns4/a.example/tcp/1", [far]),
    ):
        (record,) = shareable_peers(peers, info(2, address))
        assert record.addresses == tuple(map(socket, expected))
    assert shareable_peers([info(1, "/ip4/127.0.0.1/tcp/5000", here)], info(2, "/ip4/10.0.0.7/tcp/1")) == []


def test_only_dialled_or_advertised_addresses_are_shared() -> None:
    asker = info(9, "/ip4/127.0.0.1/tcp/1")
    incoming, outgoing = "/ip4/127.0.0.1/tcp/50001", "/ip4/127.0.0.1/tcp/50002"
    peers = [info(1, incoming), info(2, outgoing, outbound=True), asker]
    assert [record.peer for record in shareable_peers(peers, asker)] == [name(2)]
    # Unidentified peers and peers with a negative score are not shared.
    assert shareable_peers([info(3, outgoing, outbound=True, agent="")], asker) == []
    assert shareable_peers([info(3, outgoing, outbound=True, score=-1.0)], asker) == []


# ---------------------------------------------------------------- real peers


async def test_six_nodes_that_know_one_find_each_other() -> None:
    """Attack: an eclipse surrounds a node with the attacker's peers.

    A node dials several peers in addition to inbound ones. Peer lists are bounded hints, and a dialled peer
    must prove the listed identity.
    """
    async with AsyncExitStack() as stack:
        nodes: list[Transport] = []
        for number in range(1, 7):
            bootstrap = nodes[0].addresses[:1] if nodes else []
            node = await Transport.start(
                seed(number), replace(config(*bootstrap), protocols=(SPEC,), peers_wanted=5)
            )
            stack.push_async_callback(node.close)
            nodes.append(node)
            exchange = PeerExchange(node, PROTOCOL, policy=OutboundPolicy(5), intervals=QUICK)
            exchange.start()
            stack.push_async_callback(exchange.stop)
        await eventually(lambda: all(len(node.peers()) == 5 for node in nodes))
        # Honest lists cause no penalty.
        assert not any(node.bans() for node in nodes)


# ---------------------------------------------------------------- hostile sources


def run_exchange(stub: Stub, seconds: float, *, wanted: int = 16) -> Stub:
    """Run peer exchange on a stub for the given time."""

    async def story() -> None:
        exchange = PeerExchange(stub, PROTOCOL, policy=OutboundPolicy(wanted))  # type: ignore[arg-type]
        exchange.start()
        await asyncio.sleep(seconds)
        await exchange.stop()

    run_virtually(story())
    return stub


PUBLIC = info(1, "/ip4/9.9.9.9/tcp/9")


def test_unreachable_peers_are_dialled_once_and_penalise_the_source() -> None:
    stub = run_exchange(Stub(PUBLIC, listed(PEERS_MAX, each=ADDRESSES_MAX)), 25)
    assert len(stub.dialled) == len(set(stub.dialled)) == USED_PER_LIST_MAX * TRIES_MAX
    assert stub.scores == [UNREACHABLE_PENALTY]
    # The source is suspended for an hour.
    assert run_exchange(stub, 600).asked == 2  # once per run


def test_dials_per_minute_are_limited() -> None:
    class Inventive(Stub):
        async def request(self, *arguments: Any, **options: Any) -> bytes:
            self.asked += 1
            return listed(PEERS_MAX, first=1_000 * self.asked, ip=f"8.{self.asked}.0.0", each=2)

        def score(self, peer: PeerId, delta: float, reason: str) -> None:
            self.scores.append(delta)

    stub = Inventive(PUBLIC, b"")
    stub.infos += [info(number, f"/ip4/9.9.9.{number}/tcp/9") for number in range(2, 14)]
    run_exchange(stub, 59)
    assert len(stub.dialled) <= DIALS_PER_MINUTE


@pytest.mark.long
def test_the_dial_queue_is_bounded_across_sources() -> None:
    class Inventive(Stub):
        async def request(self, *arguments: Any, **options: Any) -> bytes:
            self.asked += 1
            return listed(PEERS_MAX, first=1_000 * self.asked, ip=f"8.{self.asked % 256}.0.0", each=2)

        async def dial(self, address: str) -> PeerId:
            await asyncio.sleep(15.0)
            raise DialFailed("unreachable")

    async def story() -> None:
        stub = Inventive(PUBLIC, b"")
        stub.infos += [info(number, f"/ip4/9.9.9.{number}/tcp/9") for number in range(2, 60)]
        exchange = PeerExchange(stub, PROTOCOL, policy=OutboundPolicy(64))  # type: ignore[arg-type]
        exchange.start()
        most = 0
        for _ in range(600):
            await asyncio.sleep(1.0)
            most = max(most, len(exchange._dialling_tasks))
        assert most == DIALS_WAITING
        await exchange.stop()
        assert len(exchange._dialling_tasks) == 0

    run_virtually(story())


def test_one_address_under_many_names_is_dialled_once() -> None:
    records = [PeerRecord(name(200 + n), (socket("/ip4/8.8.8.8/tcp/9"),)) for n in range(PEERS_MAX)]
    stub = run_exchange(Stub(PUBLIC, encode_peers(records)), 250)
    assert len(stub.dialled) == 1


def test_a_stranger_cannot_make_this_node_dial_its_own_machine_or_network() -> None:
    inside = [
        "/ip4/127.0.0.1/tcp/22", "/ip4/10.0.0.1/tcp/22", "/ip4/192.168.1.1/tcp/80",
        "/ip4/169.254.169.254/tcp/80",
    ]  # fmt: skip
    records = [PeerRecord(name(200 + n), (socket(text),)) for n, text in enumerate(inside)]
    assert run_exchange(Stub(PUBLIC, encode_peers(records)), 120).dialled == []
    near = info(1, "/ip4/10.0.0.9/tcp/9")
    assert len(run_exchange(Stub(near, encode_peers(records)), 120).dialled) == 3


def test_the_known_and_this_node_itself_are_not_dialled() -> None:
    records = [PeerRecord(name(n), (socket("/ip4/8.8.8.8/tcp/9"),)) for n in (1, 100)]
    assert run_exchange(Stub(PUBLIC, encode_peers(records)), 120).dialled == []


def test_a_node_with_enough_peers_requests_no_lists() -> None:
    stub = run_exchange(Stub(replace(PUBLIC, outbound=True), listed(PEERS_MAX)), 120, wanted=1)
    assert (stub.asked, stub.dialled) == (0, [])


def test_no_more_peers_are_taken_than_are_wanted() -> None:
    stub = run_exchange(Stub(PUBLIC, listed(PEERS_MAX), present=["/ip4/8.8."]), 120, wanted=4)
    # Dials that were in flight when the node reached its target still complete.
    assert 4 <= len(stub.infos) <= 4 + 3
    assert stub.scores == []


@pytest.mark.parametrize("answer", [b"\xff", b"\xc1\xc0", encode([[b"x", []]])])
def test_a_malformed_list_is_penalised(answer: bytes) -> None:
    stub = run_exchange(Stub(PUBLIC, answer), 20)
    assert (set(stub.scores), stub.dialled) == ({MALFORMED_PENALTY}, [])


def test_an_invalid_peer_id_is_penalised() -> None:
    records = [PeerRecord(PeerId("1111" + "2" * 44), (socket("/ip4/8.8.8.8/tcp/9"),))]
    assert run_exchange(Stub(PUBLIC, encode_peers(records)), 20).scores == [MALFORMED_PENALTY]


def test_silence_costs_nothing() -> None:
    stub = run_exchange(Stub(PUBLIC, b""), 120)
    assert (stub.scores, stub.dialled) == ([], [])
    assert 2 <= stub.asked <= 5


def test_a_refused_question_has_a_reason() -> None:
    async def story() -> None:
        stub = Stub(PUBLIC, b"")
        exchange = PeerExchange(stub, PROTOCOL, policy=OutboundPolicy(0))  # type: ignore[arg-type]
        exchange.start()
        for data in (b"", b"\xff" * 4, encode_peers_request(PEERS_MAX + 1)):
            with pytest.raises(Refusal):
                await stub.handler(Request(PROTOCOL, name(1), data))
        with pytest.raises(Refusal, match="not connected"):
            await stub.handler(Request(PROTOCOL, name(2), encode_peers_request(1)))
        stub.infos += [
            info(number, f"/ip4/8.8.8.{number}/tcp/9", outbound=True)
            for number in range(2, 2 + UNREACHABLE_MAX)
        ]
        answer = await stub.handler(Request(PROTOCOL, name(1), encode_peers_request(3)))
        assert len(decode_peers(answer)) == 3
        await exchange.stop()

    run_virtually(story())


def test_a_peer_that_is_identified_is_asked_at_once() -> None:
    async def story() -> None:
        stub = Stub(replace(PUBLIC, agent=""), listed(1))
        exchange = PeerExchange(stub, PROTOCOL, policy=OutboundPolicy(4))  # type: ignore[arg-type]
        exchange.start()
        await asyncio.sleep(1.0)
        assert stub.asked == 0
        stub.infos[0] = PUBLIC
        stub.feed.publish(PeerEvent(PeerEventKind.IDENTIFIED, PUBLIC.peer, "", ""))
        await asyncio.sleep(0.1)
        assert stub.asked == 1
        await exchange.stop()

    run_virtually(story())
