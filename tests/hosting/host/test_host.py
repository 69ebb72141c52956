"""Real hosts in one process: what they serve, refuse and charge."""

import asyncio
import random
import time

import pytest

from noria.hosting import messages as wire
from noria.hosting.heads import Certificate
from noria.hosting.host import server
from noria.hosting.host.events import Note
from noria.hosting.hosts import Hosts
from noria.hosting.http_messages import HttpError, HttpRequest
from noria.hosting.hub import calls, money, views
from noria.hosting.version import Update
from noria.network.errors import PeerNotConnected, Refusal, RequestRefused
from noria.network.transport import Request
from noria.work.units.ids import blob_id
from tests.hosting.chain import OWNER, PRICE, STRANGER
from tests.hosting.cluster import hosting_cluster
from tests.hosting.list_app import GET, HEAD, list_app, post, version_of

pytestmark = pytest.mark.slow


@pytest.fixture
async def cluster(tmp_path):
    async with hosting_cluster(tmp_path) as cluster:
        yield cluster


@pytest.fixture
async def hosts(cluster):
    hosts = await cluster.open()
    await cluster.install(*list_app())
    return hosts


@pytest.mark.long
async def test_every_member_takes_writes_and_reads_them(cluster, hosts):
    app, items = await cluster.chain.app(), b""
    for number, host in enumerate(hosts):
        items += b"%04d" % number
        answer = await cluster.visit(host, post(number))
        assert answer.data == HEAD + items
        assert Certificate.checked(answer.confirmed, app.lease, hosts).head.members == hosts
        for reader in hosts:
            assert (await cluster.visit(reader, GET)).data == HEAD + items
    # Neither a read that would write nor a trap changes anything.
    assert (await cluster.visit(hosts[1], post(7), is_read=True)).status == 409
    assert (await cluster.visit(hosts[1], b"DELETE / HTTP/1.1\r\n\r\n")).data.startswith(b"HTTP/1.1 500")
    assert (await cluster.visit(hosts[2], GET)).data == HEAD + items


async def test_a_write_happens_once_whenever_its_connection_closes(cluster, hosts, monkeypatch):
    links = cluster.links()
    gateway = Hosts(links)
    call = links.call

    async def write(item, *, arrives):
        async def close(*arguments):
            links.call = call
            if arrives:
                await call(*arguments)
            raise PeerNotConnected("connection is closed")

        links.call = close
        return (await gateway.visit(HttpRequest("notes", "POST", b"/", [], item))).body

    assert await write(b"lost", arrives=False) == b"lost"
    assert await write(b"kept", arrives=True) == b"lostkept"
    monkeypatch.setattr("noria.hosting.host.replica.KEPT_RESPONSE_BYTES_MAX", 0)
    with pytest.raises(HttpError, match="may have taken effect"):
        await write(b"long", arrives=True)
    assert (await cluster.visit(hosts[0], GET)).data == HEAD + b"lostkeptlong"
    await gateway.close()


@pytest.mark.long
async def test_a_burst_of_writes_at_a_follower_needs_no_heartbeat(cluster, hosts):
    async with asyncio.timeout(30):  # The next eight heartbeats take 40 s.
        answers = await asyncio.gather(*(cluster.visit(hosts[2], post(number)) for number in range(16)))
    assert sorted(len(each.data) - len(HEAD) for each in answers) == list(range(4, 68, 4))


async def test_a_repeated_visit_writes_once_and_no_read_runs_at_another_date(cluster, hosts):
    visit = wire.Visit(post(1), int(time.time()), bytes(16))
    first, again = await asyncio.gather(*(cluster.ask(hosts[0], visit, key=None) for _ in range(2)))
    assert first == again
    answers = [await cluster.ask(host, visit, wire.Response, key=None) for host in hosts]
    assert [answer.status for answer in answers] == [0, 504, 504]
    assert (await cluster.visit(hosts[0], GET)).data == HEAD + b"0001"
    at = wire.decode(answers[0].confirmed, Certificate).head.hash
    for fields in ({"time": visit.time - 60}, {"time": visit.time + 3_600, "at": at}, {"time": 1, "at": at}):
        with pytest.raises(RequestRefused, match="clocks"):
            await cluster.visit(hosts[0], GET, **fields)


@pytest.mark.long
async def test_strangers_get_no_chunks_or_logs_and_change_nothing(cluster, hosts):
    host, (version, read) = hosts[0], list_app()
    await cluster.visit(host, post(1))
    replica, app = cluster.replica(host), await cluster.chain.app()
    update = Update(2, version.id).signed(app.lease, OWNER).encode()
    private = [wire.GetChunks((each,)) for each in (version.id, replica.roots.state, *version.chunks)]
    private.append(wire.GetPatches((version.id,), (None,)))
    owners = [
        wire.Offer(version.manifest),
        wire.Chunks(tuple(map(read, version.chunks))),
        wire.Install(update),
        wire.StopWrites(bytes(32)),
    ]
    note = wire.Replicate(wire.encode(Note(app.term.hash, 0.0)))
    between_hosts = [note, wire.PackedNote(b"", b""), wire.GetWrite(bytes(32), 0, 1)]
    for key, bodies in (
        (None, [*private, wire.GetLogs(), *owners, *between_hosts]),
        (STRANGER, [*private, wire.GetLogs(), *owners, *between_hosts]),
        (cluster.chain.miners[hosts[1]], owners),
        (OWNER, between_hosts),
    ):
        for body in bodies:
            with pytest.raises(RequestRefused, match="only the application's owner"):
                await cluster.ask(host, body, key=key)
    # The owner's signature counts only from the peer that it names.
    stolen = OWNER.sign(
        wire.caller_digest(cluster.chain.access.genesis_root, cluster.owner.transport.peer_id)
    )
    with pytest.raises(RequestRefused, match="only the application's owner"):
        await cluster.links().call(host, wire.Call("notes", wire.GetLogs(), stolen))
    with pytest.raises(RequestRefused, match="no offered folder"):
        await cluster.ask(host, wire.Chunks((b"not offered",)))
    assert (await cluster.ask(host, private[0], wire.Chunks)).chunks == (version.manifest,)


@pytest.mark.long
async def test_only_the_current_version_of_a_static_site_is_public(cluster, hosts):
    await cluster.visit(hosts[0], post(1))
    site, read = version_of({"app/index.html": b"hello"}, "static")
    await cluster.install(site, read, 2, is_static=True)
    replica = cluster.replica(hosts[1])
    before = replica.meter.fuel
    answer = await cluster.ask(hosts[1], wire.GetChunks((blob_id(b"hello"),)), wire.Chunks, key=None)
    assert (answer.chunks, replica.meter.fuel - before) == ((b"hello",), 5 * money.BYTE_FUEL)
    for chunk in (replica.roots.state, blob_id(b"0001"), list_app()[0].id):
        with pytest.raises(RequestRefused, match="only the application's owner"):
            await cluster.ask(hosts[1], wire.GetChunks((chunk,)), key=None)


@pytest.mark.long
async def test_hosts_keep_five_versions_and_obey_only_rising_numbers(cluster, hosts):
    await cluster.visit(hosts[0], post(1))
    for number in range(2, 8):
        await cluster.install(*list_app(b"%d" % number), number)
    assert (await cluster.install(*list_app(), 7))[0].head.refusal == 409
    failed, reason = await cluster.install(*version_of({}, "wasi"), 8)
    assert Update.decode(failed.head.roots.update).number == 7
    assert b"program.wasm" in reason
    for host in hosts:
        status = await cluster.ask(host, wire.GetStatus(), wire.Status, key=None)
        assert [Update.decode(each).number for each in status.versions] == [7, 6, 5, 4, 3]
        assert (await cluster.visit(host, GET)).data == HEAD + b"0001"


@pytest.mark.long
async def test_the_log_has_no_queries_or_cookies(cluster, hosts):
    await cluster.visit(hosts[0], b"GET /page?token=secret HTTP/1.1\r\ncookie: secret\r\n\r\n")
    await cluster.until(lambda: len(cluster.replica(hosts[0]).store.log(0)) == 2)
    first, second = (await cluster.ask(hosts[0], wire.GetLogs(), wire.Logs)).entries
    assert first[2].startswith(b"update ok, ")
    assert second[2].startswith(b"GET /page 200, ")
    assert b"secret" not in second[2]
    assert (await cluster.ask(hosts[0], wire.GetLogs(first[0]), wire.Logs)).entries == (second,)


@pytest.mark.long
async def test_a_visitor_cannot_drain_the_budget(cluster):
    chain, bucket = cluster.chain, 400_000
    hosts = await cluster.open(use=3 * bucket * PRICE)
    await cluster.install(*list_app())
    await cluster.visit(hosts[0], post(0))
    start = await chain.app()
    for host in hosts:
        # Each request comes from a new gateway.
        statuses = [(await cluster.visit(host, GET, links=cluster.links())).status for _ in range(25)]
        assert (statuses[:5], statuses[-5:]) == ([0] * 5, [429] * 5)
    assert (await cluster.visit(hosts[0], post(1))).status == 429
    forwarded = await cluster.visit(hosts[1], post(2))
    assert wire.decode(forwarded.confirmed, Certificate).head.refusal == 429
    # The owner can still update, and the hosts collect no more than their buckets hold.
    assert (await cluster.install(*list_app(b"new"), 2))[0].head.refusal == 0
    assert all(cluster.replica(host).meter.fuel < 1.2 * bucket for host in hosts)
    await chain.send(OWNER, calls.close_call(start.id))
    for host in hosts:
        while not (paid := (await views.read_tenure(chain.access, start.id, host)).fuel):
            await asyncio.sleep(0.02)
        assert 0.99 * bucket < paid <= bucket


@pytest.mark.long
async def test_a_frozen_application_answers_402_but_gives_backups(cluster, monkeypatch):
    hosts = await cluster.open()
    version, read = list_app()
    await cluster.install(version, read)
    monkeypatch.setattr(money, "reserve", lambda price, use: 2**128)
    assert [(await cluster.visit(hosts[1], each)).status for each in (GET, post(1))] == [402, 402]
    assert (await cluster.ask(hosts[1], wire.GetChunks((version.id,)), wire.Chunks)).chunks


@pytest.mark.long
async def test_a_flood_leaves_room_for_other_applications_and_the_owner(cluster, hosts, monkeypatch):
    await cluster.open("other")
    await cluster.install(*list_app(), name="other")
    replica, release, waiting = cluster.replica(hosts[0]), asyncio.Event(), []
    read = replica.read

    async def slow():
        waiting.append(None)
        await release.wait()
        return await read()

    monkeypatch.setattr(replica, "read", slow)
    gateways = [cluster.links() for _ in range(5)]
    flood = [asyncio.create_task(cluster.visit(hosts[0], GET, links=each)) for each in gateways * 20]
    await cluster.until(lambda: len(waiting) + sum(task.done() for task in flood) == len(flood))
    assert len(waiting) == server.OPEN_PER_APP
    assert (await cluster.visit(hosts[0], post(1), "other", gateways[0])).data == HEAD + b"0001"
    assert await cluster.ask(hosts[0], wire.GetLogs())
    release.set()
    answers = await asyncio.gather(*flood, return_exceptions=True)
    assert sum(isinstance(each, wire.Response) for each in answers) == server.OPEN_PER_APP


@pytest.mark.long
async def test_damaged_calls_are_refused_or_answered(cluster, hosts):
    version, read = list_app()
    replica, root = cluster.replica(hosts[0]), cluster.chain.access.genesis_root
    visit = wire.Visit(GET, int(time.time()), bytes(16), at=replica.record.confirmed.head.hash)
    note = Note(replica.record.term.hash, 0.0, head=replica.record.confirmed)
    bodies = [
        visit,
        wire.Report(visit, bytes(32), bytes(65)),
        wire.GetChunks((version.id,)),
        wire.GetPatches((version.id,), (replica.roots.state,)),
        wire.Chunks(tuple(map(read, version.chunks))),
        wire.Offer(version.manifest),
        wire.Install(replica.roots.update),
        wire.GetLogs(3),
        wire.GetStatus(),
    ]
    callers = [key.sign(wire.caller_digest(root, "fuzz")) for key in (OWNER, cluster.chain.miners[hosts[1]])]
    samples = [wire.encode(wire.Call("notes", body, callers[0])) for body in bodies]
    samples.append(wire.encode(wire.Call("notes", wire.Replicate(wire.encode(note)), callers[1])))
    chance, refused = random.Random(1), 0
    for _ in range(900):
        data = bytearray(chance.choice(samples))
        at = chance.randrange(len(data))
        data[at : at + chance.choice((0, 1, 1, 1, 9))] = chance.randbytes(chance.choice((0, 1, 1, 1)))
        try:
            await cluster.hosts[hosts[0]].answer(Request("", "fuzz", bytes(data)))
        except Refusal:
            refused += 1
    assert 450 < refused < 900
    assert cluster.replica(hosts[0]) is replica
    assert (await cluster.visit(hosts[0], post(1))).data == HEAD + b"0001"
