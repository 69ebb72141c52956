"""A host that announces another release is named, and gets no call, no signature and no seat."""

import secrets
from contextlib import AsyncExitStack
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from noria.bindings.access import MinerContact
from noria.hosting import messages as wire
from noria.hosting.client import first_version
from noria.hosting.client.hosted_app import HostedApp
from noria.hosting.client.lease import Lease, LeaseError
from noria.hosting.client.terms import Terms
from noria.hosting.client.visiting import read_status
from noria.hosting.host.events import Note
from noria.hosting.links import HostNotReached, Links
from noria.hosting.protocol import app_protocol
from noria.hosting.services.client import consent
from noria.hosting.services.client.hosts import ServiceHosts
from noria.hosting.services.messages import Consent
from noria.hosting.services.settings import ServiceSettings
from noria.network import releases
from noria.network.config import TransportConfig
from noria.network.errors import Refusal, RequestRefused
from noria.network.transport import Request, Transport
from noria.primitives.addresses import checksum_address
from tests.hosting.chain import OWNER, PRICE, STRANGER
from tests.hosting.client.background_mining import while_mining
from tests.hosting.cluster import QUICK, hosting_cluster
from tests.hosting.list_app import HEAD, list_app, post
from tests.network.memory import MemoryTransport
from tests.releases import NEW_AGENT, OLD_AGENT, OWN_AGENT, UPDATE_THERE

ROOT = bytes(32)
A, B, C, D = MINERS = [bytes([number]) * 20 for number in range(1, 5)]
STATUS = wire.Call("notes", wire.GetStatus())


@pytest.fixture
def agents(monkeypatch):
    """The agent strings that peers announce in a network in memory."""
    announced, peers = {}, MemoryTransport.peers

    def with_agents(transport):
        return [replace(each, agent=announced.get(each.peer, OWN_AGENT)) for each in peers(transport)]

    monkeypatch.setattr(MemoryTransport, "peers", with_agents)
    return announced


def links_to(agents, answer=b""):
    """Return links to connected miners that announce these agent strings."""
    transport = Mock(peer_id="owner", request=AsyncMock(return_value=answer))
    transport.peers = lambda: [Mock(peer=miner.hex(), agent=agent) for miner, agent in agents.items()]
    transport.is_connected = lambda peer: bytes.fromhex(peer) in agents
    contact = AsyncMock(side_effect=lambda miner: MinerContact(miner.hex(), ()))
    return Links(Mock(genesis_root=ROOT, contact=contact), transport)


async def test_even_the_first_call_on_a_real_connection_is_not_sent():
    protocol = app_protocol(ROOT)
    async with AsyncExitStack() as stack:

        async def start(agent):
            listen = ("/ip4/127.0.0.1/tcp/0",)
            config = TransportConfig("test", agent, protocols=(protocol,), listen=listen, peers_wanted=0)
            return await stack.enter_async_context(await Transport.start(secrets.token_bytes(32), config))

        host = await start(OLD_AGENT)
        contact = AsyncMock(return_value=MinerContact(host.peer_id, tuple(host.addresses)))
        links = Links(Mock(genesis_root=ROOT, contact=contact), await start("owner"))
        with pytest.raises(HostNotReached, match=f"0x{A.hex()} {UPDATE_THERE}"):
            await links.call(A, STATUS)


@pytest.mark.parametrize("agent", ["", "other/v0.1", OWN_AGENT], ids=["silent", "unknown", "same"])
async def test_a_host_is_called_unless_it_is_known_to_have_another_release(agent, monkeypatch):
    monkeypatch.setattr(releases, "AGENT_SECONDS", 0)
    assert await links_to({A: agent}, b"answer").call(A, STATUS) == b"answer"


async def test_named_miners_lose_the_old_ones_but_not_the_absent_ones(monkeypatch):
    monkeypatch.setattr("noria.hosting.client.hosted_app.Lease", Mock(return_value=AsyncMock()))
    agents = {A: OLD_AGENT, B: OWN_AGENT, C: OWN_AGENT}
    hosted = HostedApp(Mock(), links_to(agents), OWNER, "notes", (said := []).append)
    hosted.lease.quote.return_value = PRICE
    hosted.lock = AsyncMock()
    terms = Terms("50 NOR", miners=",".join(map(checksum_address, MINERS)))

    await hosted._open_lease(terms, None, None)
    assert hosted.lock.call_args.args[-1] == [B, C, D]
    assert said[0] == f"warning: {checksum_address(A)} cannot host, because it {UPDATE_THERE}"
    assert await hosted._miners_for_restore(terms, Mock(), None) == [B, C, D]

    hosted.links = links_to(agents | {D: OLD_AGENT})
    with pytest.raises(LeaseError, match="only 2 of the named miners can host, so nothing was paid"):
        await hosted._open_lease(terms, None, None)
    hosted.lock.assert_awaited_once()


async def test_no_deposit_is_locked_if_too_few_of_all_hosts_have_the_owners_release(monkeypatch):
    monkeypatch.setattr("noria.hosting.client.hosted_app.Lease", Mock(return_value=AsyncMock()))
    offers = AsyncMock(return_value=dict.fromkeys(MINERS, PRICE))
    monkeypatch.setattr("noria.hosting.client.hosted_app.read_offers", offers)
    links = links_to({A: OLD_AGENT, B: NEW_AGENT, C: OWN_AGENT})
    hosted = HostedApp(Mock(), links, OWNER, "notes", (said := []).append)
    hosted.lock = AsyncMock()
    with pytest.raises(LeaseError, match="only 2 of the miners can host, so nothing was paid"):
        await hosted._open_lease(Terms("50 NOR"), None, None)
    assert [line.split()[1] for line in said] == [checksum_address(A), checksum_address(B)]
    hosted.lock.assert_not_awaited()


@pytest.mark.parametrize("agent", ["noria-requester", OLD_AGENT, NEW_AGENT])
async def test_a_host_serves_no_caller_of_another_release(agent):
    links = links_to({A: agent, B: OWN_AGENT})
    links.serve(AsyncMock(return_value=b"answer"))
    protocol, answer = links.transport.serve.call_args.args
    assert await answer(Request(protocol, B.hex(), b"")) == b"answer"
    with pytest.raises(Refusal, match="the host runs Noria"):
        await answer(Request(protocol, A.hex(), b""))


async def test_a_service_is_not_opened_on_an_old_member(monkeypatch):
    monkeypatch.setattr(consent, "read_members", AsyncMock(return_value=MINERS))
    monkeypatch.setattr(consent, "read_offers", AsyncMock(return_value=dict.fromkeys(MINERS, PRICE)))
    links = links_to(dict.fromkeys(MINERS, OWN_AGENT) | {A: OLD_AGENT}, wire.encode(Consent()))
    hosts, settings = ServiceHosts(links, OWNER, "dash"), ServiceSettings(("serve",), "3.12")

    assert await consent.consenting(hosts, settings, (), (), (said := []).append) == [B, C, D]
    assert said == [f"warning: {checksum_address(A)} cannot host, because it {UPDATE_THERE}"]
    with pytest.raises(consent.NoHosts, match=f"nothing was paid.*{A.hex()} {UPDATE_THERE}"):
        await consent.consenting(hosts, settings, (), [A, B, C], pytest.fail)


@pytest.mark.long
async def test_the_others_drop_an_old_host_and_take_it_back_after_its_update(tmp_path, agents):
    async with hosting_cluster(tmp_path, timing=replace(QUICK, vacancy=600)) as cluster:
        chain = cluster.chain
        old = next(iter(chain.miners))
        agents[cluster.peer(old)] = OLD_AGENT
        await chain.open()
        await cluster.until(lambda: len(cluster.members()) == 2)
        assert old not in cluster.members()
        await cluster.install(*list_app())
        leader = cluster.members()[0]
        assert (await cluster.visit(leader, post(1))).data == HEAD + b"0001"
        assert cluster.replica(old).payable is None
        app = await chain.app()
        assert UPDATE_THERE in (await read_status(cluster.links(), app)).hosts[old].problem
        note = wire.Replicate(wire.encode(Note(app.term.hash, 0.0)))
        with pytest.raises(RequestRefused, match="its seated hosts"):
            await cluster.ask(leader, note, key=chain.miners[old])

        agents.clear()
        await cluster.until(lambda: old in cluster.members())


@pytest.mark.long
async def test_two_old_first_hosts_cause_a_new_draw_although_they_have_signed(tmp_path, agents, monkeypatch):
    async with hosting_cluster(tmp_path, 6) as cluster:
        chain = cluster.chain
        first = await cluster.open()
        agents.update({cluster.peer(host): OLD_AGENT for host in first[:2]})
        await chain.send(STRANGER, chain.change_call(await chain.app(), first[:2]))
        is_alive = first_version._is_alive
        monkeypatch.setattr(
            first_version, "_is_alive", lambda owner, _: is_alive(owner, 60 * (owner.app.hosts != first))
        )
        lease, said = Lease(chain.access, OWNER, "notes"), []
        await while_mining(chain, first_version.replace_dead_hosts(lease, cluster.links(), said.append))

        assert set((await chain.app()).hosts).isdisjoint(first)
        assert [UPDATE_THERE in line for line in said] == [True, True, False]
