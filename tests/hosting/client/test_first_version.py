"""What an owner waits for before the first version, with real hosts in one process."""

import asyncio

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.hosting.client import first_version
from noria.hosting.client.first_version import await_final_draw, is_local, replace_dead_hosts
from noria.hosting.client.lease import Lease, LeaseError
from noria.hosting.hub import calls
from tests.hosting.chain import BUDGET, OWNER, PRICE, STRANGER, USE, hosting_chain
from tests.hosting.client.background_mining import while_mining
from tests.hosting.cluster import hosting_cluster
from tests.hosting.list_app import HEAD, list_app, post

pytestmark = pytest.mark.long
NEVER = 10**6
"""A lag at which no block is final."""


def final_draw(cluster, lines, epoch_seconds=600):
    lease = Lease(cluster.chain.access, OWNER, "notes")
    return await_final_draw(lease, cluster.links(), cluster.chain.access, epoch_seconds, lines.append)


async def test_the_first_version_waits_through_a_reorganisation_for_the_final_hosts(tmp_path):
    async with hosting_cluster(tmp_path, 6) as cluster:
        chain = cluster.chain
        miners = list(chain.miners)
        before = chain.chain.head.hash
        chain.finality_lag = NEVER
        await cluster.open(allowed=miners[:3])
        waiting = asyncio.ensure_future(final_draw(cluster, lines := []))
        await cluster.until(lambda: lines)
        assert "until the draw of hosts is final" in lines[-1]

        await chain.revert_to(before)
        await chain.mine(20)
        await chain.send(OWNER, calls.open_call("notes", PRICE, USE, miners[3:]), BUDGET)
        chain.finality_lag = 8
        await while_mining(chain, waiting)
        app = await chain.app()
        assert set(app.hosts) == set(miners[3:])
        assert app.term_block <= await chain.access.finalised_number()
        for host in miners[:3]:
            await cluster.stop(host)
        await cluster.until(lambda: all((r := cluster.replica(h)) and r.record.confirmed for h in app.hosts))
        await cluster.install(*list_app())
        assert (await cluster.visit(app.hosts[0], post(1))).data == HEAD + b"0001"


@pytest.mark.parametrize("question", ["is_final", "find_open", "find_ended"])
async def test_a_reorganisation_just_after_a_read_is_no_error(question, tmp_path, monkeypatch):
    async with hosting_cluster(tmp_path) as cluster:
        chain = cluster.chain
        chain.finality_lag = NEVER
        await cluster.open()
        app = await chain.app()
        states = iter([app])

        async def read_app(*_):
            return next(states, None)

        monkeypatch.setattr("noria.hosting.client.lease.read_app", read_app)
        ask = getattr(Lease(chain.access, OWNER, "notes"), question)
        answer = await (ask(app) if question == "is_final" else ask())
        assert answer == {"is_final": False, "find_open": app, "find_ended": None}[question]


async def test_without_finality_the_wait_ends_and_an_update_has_none(tmp_path, monkeypatch):
    monkeypatch.setattr(first_version, "BLOCK_SECONDS_MAX", 0.2)
    async with hosting_cluster(tmp_path) as cluster:
        cluster.chain.finality_lag = NEVER
        await cluster.open()
        with pytest.raises(LeaseError, match=r"not final after 1 s.*--now"):
            await final_draw(cluster, lines := [], 0)
        assert lines[0].startswith("finality stopped")
        await cluster.install(*list_app())
        await final_draw(cluster, lines := [], 0)
        assert lines == []


async def test_earlier_hosts_that_a_reorganisation_shows_again_are_not_the_final_ones(tmp_path):
    async with hosting_chain(tmp_path) as chain:
        lease = Lease(chain.access, OWNER, "notes")
        old = await chain.open()
        chain.finality_lag = 1
        assert not await lease.is_final(old)
        await chain.send(STRANGER, chain.change_call(old, old.hosts[:2]))
        assert await lease.is_final(old)
        assert await lease.is_final(await chain.replace(old.hosts[2]))
        before = chain.chain.head.hash
        await chain.send(OWNER, calls.reset_call(old.id))
        new = await chain.assign()
        assert not await lease.is_final(new)
        await chain.revert_to(before)
        assert not await lease.is_final(new)


@pytest.mark.parametrize(
    ("kind", "expected"), [(b"noria-devnet", True), (b"noria-group", False), (b"", False)]
)
async def test_only_a_local_network_has_no_wait(tmp_path, kind, expected):
    async with (
        hosting_chain(tmp_path, 0, extra_data=kind) as chain,
        chain.server() as server,
        RpcAccess(server.http_url) as access,
    ):
        assert await is_local(access) == expected


@pytest.mark.parametrize(
    ("miners", "dead", "has_changed", "draws"),
    [(6, 2, False, 2), (6, 1, False, 1), (3, 2, False, 1), (6, 3, True, 1)],
    ids=["two dead", "one dead", "no other miner", "only the owner is cut off"],
)
async def test_two_dead_first_hosts_cause_a_new_draw(tmp_path, monkeypatch, miners, dead, has_changed, draws):
    async with hosting_cluster(tmp_path, miners) as cluster:
        chain = cluster.chain
        first = await cluster.open()
        for host in first[:dead]:
            await cluster.stop(host)
        if has_changed:
            await chain.send(STRANGER, chain.change_call(await chain.app(), first[:2]))
        is_alive = first_version._is_alive

        def patient_with_the_living(owner, seconds):
            return is_alive(owner, 60 if len(cluster.hosts.keys() & owner.app.hosts) > 1 else 0)

        monkeypatch.setattr(first_version, "_is_alive", patient_with_the_living)
        lease = Lease(chain.access, OWNER, "notes")
        await while_mining(chain, replace_dead_hosts(lease, cluster.links(), print))
        app = await chain.app()
        assert app.draws == draws
        assert set(app.hosts).isdisjoint(first) == (draws == 2)
