"""One stranger's application neither stops a host for the others, nor gets their data."""

import asyncio
import time
from functools import partial
from itertools import count

import pytest
from msgspec.structs import replace

from noria.hosting import messages as wire
from noria.hosting.heads import Certificate, Head, Roots, Write
from noria.hosting.host import rules, server, service
from noria.hosting.host.entries import child
from noria.hosting.host.events import Entry, Finished, Note
from noria.hosting.host.replica import Replica
from noria.hosting.host.store import AppStore
from noria.hosting.hub import calls
from noria.hosting.state import state_of
from noria.hosting.version import Update
from noria.network.errors import RequestRefused
from noria.primitives.hashes import blake3
from noria.work.files import manifest
from noria.work.units.ids import blob_id
from tests.hosting.chain import OWNER, STRANGER
from tests.hosting.cluster import QUICK, hosting_cluster
from tests.hosting.host.settling import settle
from tests.hosting.list_app import GET, HEAD, list_app, post

pytestmark = pytest.mark.long
NOTES = calls.app_id("notes")
TRAP = calls.app_id("trap")
COUNTERS = count(1)
WHOLE, SHORT = (
    state_of([manifest.Entry("app/file", size, (blob_id(b"five!"),))], bytes(32)) for size in (5, 9)
)


@pytest.fixture
async def cluster(tmp_path):
    async with hosting_cluster(tmp_path) as cluster:
        yield cluster


async def restart(cluster, host, change=lambda store: None, app=NOTES) -> None:
    await cluster.stop(host)
    store = AppStore(cluster.folder / host.hex() / f"{app.hex()}.sqlite")
    change(store)
    store.close()
    cluster.start(host)
    await settle(cluster)


async def open_trap(cluster) -> tuple[bytes, Replica]:
    """Let a stranger's two miners start a term without the third host. Return that host and its replica."""
    chain = cluster.chain
    victim, *pair = chain.miners
    for own in pair:
        await cluster.stop(own)
    await chain.send(STRANGER, chain.change_call(await chain.open("trap", owner=STRANGER), pair))
    term = (await chain.app("trap")).term
    await cluster.until(lambda: (found := cluster.replica(victim, "trap")) and found.record.term == term)
    chunks = {WHOLE.id: WHOLE.manifest, SHORT.id: SHORT.manifest, blob_id(b"five!"): b"five!"}
    cluster.replica(victim, "trap").store.save(chunks)
    return victim, cluster.replica(victim, "trap")


def listing_note(chain, term, joiner, roots) -> Note:
    """Return the note in which a term's two members show a state, and list a third host."""
    head = Head(
        term.lease,
        term.members,
        term.hash,
        next(COUNTERS),
        time=int(time.time()),
        roots=roots,
        recent=blake3(b""),
    )
    base = Certificate(head, chain.sign(head.hash, term.members))
    write = Write(head.time, bytes(16))
    listing = child(Entry(base), term, (*term.members, joiner), write, Finished(roots)).head
    signed = Certificate(listing, chain.sign(listing.hash, term.members))
    return Note(term.hash, 1.0, None, signed, base, write, b"")


async def join(cluster, victim, replica, roots) -> bool:
    """Return whether the host joins a head with these roots."""
    term = replica.record.term
    replica.problem = ""
    note = wire.Replicate(wire.encode(listing_note(cluster.chain, term, victim, roots)))
    async with asyncio.timeout(30):
        while not (replica.problem or replica.record.is_active):
            for own in term.members:
                await cluster.ask(victim, note, None, "trap", key=cluster.chain.miners[own])
            await asyncio.sleep(0.02)
        while replica._member._job:
            await asyncio.sleep(0.02)
    return replica.record.is_active


def signed_roots(lease, state=WHOLE, key=STRANGER) -> Roots:
    return Roots(WHOLE.id, state.id, WHOLE.id, 0, Update(1, WHOLE.id).signed(lease, key).encode())


async def test_a_host_joins_only_a_head_that_it_could_have_computed(cluster):
    """Attack: a stranger's application stops a host.

    A joining host checks the head that it copies, and an error ends only its own application.
    """
    victim, replica = await open_trap(cluster)
    lease = replica.app.lease
    for roots, problem in {
        replace(signed_roots(lease), update=b"junk"): "malformed",
        signed_roots(lease, key=OWNER): "has not signed",
        replace(signed_roots(lease), version=SHORT.id): "has not signed",
        signed_roots(lease, SHORT): "misstates the size",
    }.items():
        assert not await join(cluster, victim, replica, roots)
        assert problem in replica.problem
    # A problem's text can name the host's files.
    for key, sees in ((STRANGER, True), (OWNER, False), (None, False)):
        told = (await cluster.ask(victim, wire.GetStatus(), wire.Status, "trap", key=key)).problem
        assert told
        assert ("misstates" in told) == sees
    assert await join(cluster, victim, replica, signed_roots(lease))


async def test_what_an_earlier_release_has_joined_harms_no_other_application(cluster, monkeypatch):
    victim, replica = await open_trap(cluster)
    lease = replica.app.lease
    with monkeypatch.context() as released:
        released.setattr(Replica, "_make_whole", lambda *_: asyncio.sleep(0))
        assert await join(cluster, victim, replica, signed_roots(lease, SHORT))
    record = replica.record
    await restart(cluster, victim, app=TRAP)
    with pytest.raises(RequestRefused, match="misstates the size"):
        await cluster.visit(victim, GET, "trap")

    note = listing_note(cluster.chain, record.term, victim, Roots(update=b"junk"))
    poisoned = wire.encode(replace(record, entry=Entry(note.head), confirmed=note.confirmed))
    await restart(cluster, victim, lambda store: store.save({}, {"member": poisoned}), TRAP)
    assert cluster.replica(victim, "trap").record.entry is None
    assert not cluster.hosts[victim].problem


@pytest.mark.parametrize("place", ["__init__", pytest.param("follow", marks=pytest.mark.soak), "_perform"])
async def test_an_unexpected_error_ends_only_its_application(cluster, monkeypatch, place):
    original = getattr(Replica, place)

    def fail_in_trap(replica, *arguments, **named):
        if getattr(replica, "app", arguments[0]).id == TRAP:
            raise ZeroDivisionError
        return original(replica, *arguments, **named)

    with monkeypatch.context() as faulty:
        faulty.setattr(Replica, place, fail_in_trap)
        host = (await cluster.chain.open("trap", owner=STRANGER)).hosts[0]
        await cluster.until(lambda: "ZeroDivisionError" in cluster.hosts[host].problem)
        await cluster.open()
    await cluster.until(lambda: len(cluster.members("trap")) == 3)


async def test_a_store_that_never_opens_outlasts_what_it_may_have_promised_to_keep(cluster, monkeypatch):
    host, other, _ = await cluster.open()
    await restart(cluster, host, lambda store: store.save({}, {"member": b"junk"}))
    assert "is unusable" in cluster.hosts[host].problem
    monkeypatch.setattr(service, "KEEP_SECONDS", -3_600)
    await cluster.chain.send(OWNER, calls.close_call(NOTES))
    await cluster.until(lambda: not any((cluster.folder / other.hex()).iterdir()))
    await settle(cluster)
    assert any((cluster.folder / host.hex()).iterdir())
    monkeypatch.setattr(service, "UNREAD_KEEP_SECONDS", -3_600)
    await restart(cluster, host)
    await cluster.until(lambda: not any((cluster.folder / host.hex()).iterdir()))


async def test_a_host_keeps_only_the_newest_applications_that_have_dismissed_it(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "CLOSED_KEPT", 1)
    async with hosting_cluster(tmp_path, 3, QUICK) as cluster:
        for name in ("first", "second"):
            host = (await cluster.open(name))[0]
            await cluster.chain.send(OWNER, calls.reset_call(calls.app_id(name)))
        await cluster.until(lambda: len(list((tmp_path / host.hex()).glob("*.sqlite"))) == 1)
        assert cluster.replica(host, "second")


async def test_an_update_that_no_host_could_read_again_is_refused(cluster):
    leader = (await cluster.open())[0]
    with pytest.raises(RequestRefused, match="at most 256 bytes"):
        await cluster.ask(leader, wire.Install(bytes(257)))


async def test_the_write_that_renews_a_heads_time_is_refused_by_all(cluster):
    follower = (await cluster.open())[1]
    write = Write(int(time.time()) + 20, bytes(16), update=rules.MALFORMED_UPDATE)
    head = (await cluster.replica(follower).write(write, None)).certificate.head
    assert (head.refusal, head.time) == (400, write.time)


async def test_a_flood_of_uploads_holds_two_threads_and_lets_another_application_go_next(
    cluster, monkeypatch
):
    host = min(await cluster.open("trap", owner=STRANGER))
    await cluster.open()
    ends = asyncio.Semaphore(0)
    begun = []

    async def upload(name, _):
        begun.append(name)
        await ends.acquire()

    for name in ("trap", "notes"):
        monkeypatch.setattr(cluster.replica(host, name).content, "upload", partial(upload, name))
    places = cluster.hosts[host].answer.__self__._places
    bodies = [wire.Offer(WHOLE.manifest), wire.Chunks((b"five!",))] * 3
    asks = [asyncio.create_task(cluster.ask(host, each, None, "trap", key=STRANGER)) for each in bodies]
    await cluster.until(lambda: places._open["trap", True] == len(bodies))
    asks.append(asyncio.create_task(cluster.ask(host, wire.Chunks((b"five!",)))))
    await cluster.until(lambda: places._open["notes", True] and len(begun) >= server.UPLOADS_MAX)
    assert begun == ["trap", "trap"]

    ends.release()
    await cluster.until(lambda: len(begun) > 2)
    assert begun[2:] == ["notes"]
    for _ in bodies:
        ends.release()
    await asyncio.gather(*asks)


# The second case also has two hosts of this release.
@pytest.mark.parametrize(
    "is_marked", [pytest.param(True, marks=pytest.mark.soak), False], ids=["this release", "release 0.4.0"]
)
async def test_a_stranger_that_takes_the_name_gets_none_of_the_owners_data(cluster, is_marked):
    """Attack: a stranger takes a name after a reorganisation, with its data or a top-up.

    Each store and each top-up names the owner.
    """
    chain = cluster.chain
    before = chain.chain.head.hash
    chain.finality_lag = 10**6
    hosts = await cluster.open()
    version, read = list_app(b"secret")
    await cluster.install(version, read)
    await cluster.visit(hosts[0], post(7))

    async def take_name(key) -> None:
        await chain.revert_to(before)
        await chain.open(owner=key)
        await settle(cluster)

    async def assert_nothing_leaks(reason) -> None:
        for host in hosts:
            with pytest.raises(RequestRefused, match=reason):
                await cluster.ask(host, wire.GetChunks((blob_id(b"secret"),)), key=STRANGER)

    await take_name(STRANGER)
    if not is_marked:
        await restart(cluster, hosts[0], lambda store: store.save({}, {"owner": b""}))
    await assert_nothing_leaks("does not host")
    # A second reorganisation can return the name, and with it the data.
    await take_name(OWNER)
    assert (await cluster.ask(hosts[0], wire.GetChunks((version.id,)), wire.Chunks)).chunks

    await take_name(STRANGER)
    chain.finality_lag = 0
    lease = (await chain.app()).lease
    await cluster.until(
        lambda: all((r := cluster.replica(h)) and r.record.term.lease == lease for h in hosts)
    )
    await assert_nothing_leaks("lacks the chunk")
    assert not (await cluster.ask(hosts[0], wire.GetLogs(), wire.Logs, key=STRANGER)).entries


async def test_two_slow_applications_leave_a_gateway_room_for_a_third(cluster, monkeypatch):
    gateway = cluster.links()
    release = asyncio.Event()
    waiting = []
    flood = []

    async def slow():
        waiting.append(None)
        await release.wait()
        raise TimeoutError

    for name in ("one", "two", "notes"):
        host = min(await cluster.open(name))
        await cluster.install(*list_app(), name=name)
    for name in ("one", "two"):
        monkeypatch.setattr(cluster.replica(host, name), "read", slow)
        flood += [asyncio.create_task(cluster.visit(host, GET, name, gateway)) for _ in range(16)]
    await cluster.until(lambda: len(waiting) + sum(task.done() for task in flood) == len(flood))
    assert (await cluster.visit(host, post(1), links=gateway)).data == HEAD + b"0001"
    release.set()
    await asyncio.gather(*flood, return_exceptions=True)
