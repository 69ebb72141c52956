"""A driver's relay leads a member's name to that member's proven peer port, and nothing else anywhere."""

import asyncio
import secrets
import socket
from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest

from noria.bindings.access import ChainAccessError, MinerContact
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.driver import members
from noria.network.config import TransportConfig
from noria.network.member_names import MEMBERS_SUFFIX, label_of
from noria.network.transport import Transport
from tests.jail.connections.outlet import Outlet
from tests.jail.connections.servers import LoopbackServer, echo

CONFIG = TransportConfig("test", "test", listen=("/ip4/127.0.0.1/tcp/0",))
NAMES = f"*{MEMBERS_SUFFIX}:{{}}"
GREETING = b"\x13/multistream/1.0.0\n"


class Group:
    """A chain with two miners, of which the `guest` is no member. A miner's account is its peer id here."""

    def __init__(self, member: Transport, guest: Transport) -> None:
        self.member, self.guest = member.peer_id, guest.peer_id
        self.cards = {each.peer_id: each.addresses for each in (member, guest)}
        self.members = [self.member]
        self.block = self.now = self.searches = 0
        self.is_readable = True
        self.finder = members.MemberFinder(self, CONFIG, lambda: self.now)

    async def head(self):
        if not self.is_readable:
            raise ChainAccessError("the chain is closed")
        return self.block

    async def read_members(self):
        return self.members

    async def read_miner_terms(self, miner):
        return SimpleNamespace(miner=miner, peer=miner)

    async def contact(self, miner):
        self.searches += 1
        return MinerContact(miner, tuple(self.cards[miner]))

    def outlet(self) -> Outlet:
        return Outlet(NAMES, NAMES, find_member=self.finder.policy(ConnectionPolicy()).find_member)


@pytest.fixture
async def group(monkeypatch):
    monkeypatch.setattr(members, "read_members", Group.read_members)
    monkeypatch.setattr(members, "read_miner_terms", Group.read_miner_terms)
    async with AsyncExitStack() as stack:
        starts = [await Transport.start(secrets.token_bytes(32), CONFIG) for _ in range(2)]
        made = Group(*[await stack.enter_async_context(each) for each in starts])
        stack.push_async_callback(made.finder.close)
        yield made


async def is_greeted(connect, *arguments) -> bool:
    def greet() -> bool:
        try:
            link: socket.socket = connect(*arguments)
            link.sendall(GREETING)
            return link.recv(len(GREETING)) == GREETING
        except ConnectionError:
            return False

    return await asyncio.to_thread(greet)


def name_of(peer: str) -> str:
    return label_of(peer) + MEMBERS_SUFFIX


async def test_a_member_s_name_leads_to_its_node(group):
    with group.outlet() as outlet:
        assert await is_greeted(outlet.connect, name_of(group.member))


@pytest.mark.parametrize("who", ["guest", "unknown"])
async def test_any_other_name_is_refused_without_a_dial(group, who):
    with group.outlet() as outlet:
        assert not await is_greeted(outlet.connect, name_of(group.guest if who == "guest" else who))
        assert "is no member's node" in outlet.refusal()
    assert group.searches == 0


async def test_a_bare_address_is_refused_and_a_foreign_name_has_none(group):
    with group.outlet() as outlet:
        assert not await is_greeted(outlet.connect_to, "127.77.0.1")
        assert "connect to a listed name" in outlet.refusal()
        assert outlet.look_up("db.noria.test") is None


async def test_an_ordinary_call_reaches_no_member_even_if_the_owner_pins_the_name(group):
    name = name_of(group.member)
    with LoopbackServer(echo) as server, Outlet(server.pin(f"{name}:{{}}"), f"{name}:{{}}") as outlet:
        assert not await is_greeted(outlet.connect, name)
        assert "reserved for submitted scripts" in outlet.refusal()
        assert server.visits == 0


async def test_an_address_counts_only_if_the_member_s_own_node_answers_there(group):
    label = label_of(group.member)
    [own] = group.cards[group.member]
    with LoopbackServer(lambda link: link.sendall(b"220 another service\r\n")) as service:
        group.cards[group.member] = [f"/ip4/127.0.0.1/tcp/{service.port}", *group.cards[group.guest]]
        assert await group.finder.find(label) is None
        group.cards[group.member].append(own)
        assert await group.finder.find(label) is None
        assert group.searches == 1
        group.now += members.FAILURE_SECONDS
        assert await group.finder.find(label) == ("127.0.0.1", int(own.split("/")[4]))


async def test_a_proof_is_shared_until_it_expires_or_its_member_is_expelled(group):
    label = label_of(group.member)
    assert all(await asyncio.gather(*(group.finder.find(label) for _ in range(5))))
    assert group.searches == 1
    group.now += members.PROOF_SECONDS
    group.is_readable = False
    assert await group.finder.find(label)
    assert group.searches == 2
    group.is_readable = True
    group.members = []
    group.block += 1
    assert await group.finder.find(label) is None
