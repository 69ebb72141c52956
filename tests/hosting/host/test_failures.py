"""Real hosts that crash, lose their disks, lie or leave."""

import asyncio
import random
import shutil
import time
from contextlib import suppress
from itertools import count

import pytest

from noria.hosting import messages as wire
from noria.hosting.heads import Certificate
from noria.hosting.host import service
from noria.hosting.hub import calls, views
from noria.hosting.version import Update
from noria.network.errors import RequestRefused, TransportError
from noria.primitives.concurrency.background import stop_tasks
from noria.primitives.hashes import blake3
from tests.hosting.chain import OWNER
from tests.hosting.cluster import QUICK, hosting_cluster
from tests.hosting.linearizability import History, check_appends
from tests.hosting.list_app import GET, HEAD, list_app, post

pytestmark = pytest.mark.long
NOTES = calls.app_id("notes")


def has_store(cluster, host) -> bool:
    return any((cluster.folder / host.hex()).iterdir())


@pytest.mark.soak
async def test_clients_see_one_list_while_hosts_die_and_lose_their_disks(tmp_path):
    async with hosting_cluster(tmp_path, 4, QUICK) as cluster:
        await cluster.open()
        await cluster.install(*list_app(b"old"))
        await cluster.install(*list_app(), 2)
        history, numbers, writes = History(), count(), []

        async def client(chance: random.Random) -> None:
            links = cluster.links()
            while True:
                await asyncio.sleep(chance.uniform(0, 0.2))
                number = next(numbers) if chance.random() < 0.5 else None
                request, host = GET if number is None else post(number), chance.choice(list(cluster.hosts))
                with history.call(number) as call, suppress(TransportError):
                    try:
                        answer = await cluster.visit(host, request, links=links)
                    except RequestRefused:
                        call.did_nothing()
                        continue
                    if answer.data.startswith(HEAD) and not answer.is_stale:
                        items = answer.data.removeprefix(HEAD)
                        call.returns(tuple(int(items[at : at + 4]) for at in range(0, len(items), 4)))
                        writes.extend([] if number is None else [number])

        async def progress(members: int) -> None:
            goal = len(writes) + 5
            await cluster.until(lambda: len(writes) >= goal and len(cluster.members()) == members, 120)

        clients = [asyncio.create_task(client(random.Random(seed))) for seed in range(4)]
        try:
            await progress(3)
            await cluster.stop(dead := cluster.members()[0])
            await cluster.until(lambda: dead not in cluster.members())
            await progress(3)
            await cluster.stop(emptied := cluster.members()[0], loses_disk=True)
            cluster.start(emptied)
            await cluster.until(lambda: cluster.members()[0] != emptied)
            await progress(3)
            assert not any(task.done() for task in clients)
        finally:
            await stop_tasks(clients)
        check_appends(history.operations)
        # A host that joined has also copied the older version.
        newest = cluster.replica(cluster.members()[2])
        await cluster.until(lambda: len(newest.versions) == 2)
        assert not newest.store.missing(list_app(b"old")[0].chunks)


async def test_all_hosts_restart_from_the_files_that_a_kill_leaves(tmp_path):
    async with hosting_cluster(tmp_path) as cluster:
        hosts = await cluster.open()
        await cluster.install(*list_app())
        await cluster.visit(hosts[0], post(1))
        for host in hosts:
            shutil.copytree(tmp_path / host.hex(), tmp_path / "killed" / host.hex())
        for host in hosts:
            await cluster.stop(host, loses_disk=True)
            (tmp_path / "killed" / host.hex()).rename(tmp_path / host.hex())
        for host in hosts:
            cluster.start(host)
        await cluster.until(lambda: all(map(cluster.replica, hosts)))
        # One host alone can tell the owner of the write.
        status = await cluster.ask(hosts[2], wire.GetStatus(), wire.Status)
        roots = wire.decode(status.pending or status.confirmed, Certificate).head.roots
        assert cluster.replica(hosts[2]).content.position(roots).state.size == 4
        await cluster.until(lambda: all(cluster.replica(host).roots == roots for host in hosts))
        assert (await cluster.visit(hosts[1], post(2))).data == HEAD + b"00010002"


async def test_a_host_that_leaves_collects_and_deletes_only_when_it_is_finally_replaced(tmp_path):
    async with hosting_cluster(tmp_path, 4, QUICK) as cluster:
        chain, hosts = cluster.chain, await cluster.open()
        await cluster.install(*list_app())
        await cluster.visit(leaver := hosts[0], post(1))
        fuel = cluster.replica(leaver).meter.fuel
        chain.finality_lag = 10**6
        await chain.send(chain.miners[leaver], calls.leave_call(NOTES))
        while (await views.read_tenure(chain.access, NOTES, leaver)).fuel != fuel:
            await asyncio.sleep(0.02)
        await cluster.until(lambda: set(cluster.members()) == set(hosts[1:]))
        assert has_store(cluster, leaver)
        assert cluster.hosts[leaver].status()["apps"][0]["role"] == "former"
        with pytest.raises(RequestRefused):
            await cluster.visit(leaver, GET)
        chain.finality_lag = 0
        await cluster.until(lambda: not has_store(cluster, leaver))
        assert len(cluster.members()) == 3
        assert (await cluster.visit(cluster.members()[2], post(2))).data == HEAD + b"00010002"


async def test_hosts_collect_and_keep_a_closed_application_until_it_is_final_and_old(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "COLLECT_SECONDS", 1)
    checks = []
    has_successor = service.Host._has_successor
    monkeypatch.setattr(service.Host, "_has_successor", lambda *all: checks.append(1) or has_successor(*all))
    async with hosting_cluster(tmp_path, 3, QUICK) as cluster:
        chain, hosts = cluster.chain, await cluster.open()
        await cluster.install(*list_app())
        await cluster.visit(hosts[0], post(1))
        while not (await chain.app()).has_paid:
            await chain.mine()
            await asyncio.sleep(0.1)
        await chain.send(OWNER, calls.close_call(NOTES))
        await cluster.until(lambda: len(checks) > 3)
        assert all(has_store(cluster, host) for host in hosts)
        status = await cluster.ask(hosts[0], wire.GetStatus(), wire.Status)
        assert Update.decode(status.versions[0]).number == 1
        monkeypatch.setattr(service, "KEEP_SECONDS", -3_600)
        await cluster.until(lambda: not any(has_store(cluster, host) for host in hosts))


async def test_a_reported_wrong_read_fails_its_signer_and_a_right_one_does_not(tmp_path):
    async with hosting_cluster(tmp_path, 3, QUICK) as cluster:
        hosts = await cluster.open()
        await cluster.install(*list_app())
        head = wire.decode((await cluster.visit(hosts[0], post(1))).confirmed, Certificate).head
        visit = wire.Visit(GET, int(time.time()), bytes(16), at=head.hash, is_read=True)
        for signer, response in ((hosts[1], blake3(HEAD + b"0001")), (hosts[2], blake3(b"a lie"))):
            signature = cluster.chain.miners[signer].sign(wire.read_digest(head.hash, visit, response))
            for host in hosts[:2]:
                await cluster.ask(host, wire.Report(visit, response, signature), key=None)
        await cluster.until(lambda: cluster.members() == hosts[:2])


async def test_a_miner_that_stops_hosting_withdraws_its_offer_and_serves_nobody(tmp_path):
    async with hosting_cluster(tmp_path) as cluster:
        hosts = await cluster.open()
        await cluster.install(*list_app())
        await cluster.stop(hosts[2])
        cluster.start(hosts[2], limit=0)
        while await views.read_limit(cluster.chain.access, hosts[2]):
            await asyncio.sleep(0.02)
        await cluster.until(lambda: cluster.replica(hosts[2]))
        with pytest.raises(RequestRefused):
            await cluster.visit(hosts[2], GET)
        assert (await cluster.ask(hosts[2], wire.GetChunks((list_app()[0].id,)), wire.Chunks)).chunks
