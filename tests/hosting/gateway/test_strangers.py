"""One stranger's application takes neither a gateway's memory nor its calls from the others."""

import asyncio
import threading
from types import SimpleNamespace

from msgspec.structs import replace

from noria.hosting import hosts
from noria.hosting.hub.calls import app_id
from noria.hosting.messages import Visit
from noria.hosting.version import Update
from noria.network.config import Budget
from noria.network.errors import RequestRefused
from noria.network.rate_limit import RateLimit
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import blob_id
from tests.hosting.gateway.fakes import HOSTS, LEASE, OWNER


def with_slow_applications(fake, monkeypatch, names, is_slow=lambda body: isinstance(body, Visit)) -> list:
    """Add applications with the same hosts, whose calls never end. Return the list of these calls."""
    apps = {app_id(name): name for name in ("notes", *names)}
    call = fake.call
    hanging = []

    async def read_app(_, app):
        return SimpleNamespace(**vars(fake.app) | {"name": apps[app]})

    async def hang(host, message, seconds=None):
        if message.name != "notes" and is_slow(message.body):
            hanging.append(message)
            await asyncio.Event().wait()
        return await call(host, message, seconds)

    monkeypatch.setattr(hosts, "read_app", read_app)
    fake.call = hang
    return hanging


async def test_eight_slow_applications_leave_room_for_another(fake, get, monkeypatch):
    names = [f"slow{number}" for number in range(hosts.SPARE_CALLS)]
    hanging = with_slow_applications(fake, monkeypatch, names)
    flood = []
    for number, name in enumerate(names):
        flood += [asyncio.create_task(get("/add", "POST", name)) for _ in range(hosts.CALLS_MAX)]
        while len(hanging) < hosts.CALLS_MAX + number:
            await asyncio.sleep(0.001)
    assert (await get("/add", "POST")).body == b"added"
    assert len(hanging) == hosts.HOST_CALLS_MAX - 1
    for task in flood:
        task.cancel()


async def test_a_call_beyond_a_hosts_rate_waits_and_does_not_fail(fake, monkeypatch):
    monkeypatch.setattr(hosts, "RateLimit", lambda _: RateLimit(Budget(100, 1)))
    gateway = hosts.Hosts(fake)
    for _ in range(3):
        await gateway.visit(hosts.HttpRequest("notes", "POST", b"/add", []))
    assert [host for host, _ in fake.sent(Visit)][1:] == [HOSTS[0]] * 2


async def test_slow_checks_of_one_application_stop_no_others(fake, get, monkeypatch):
    hanging = with_slow_applications(
        fake, monkeypatch, ["slow"], lambda body: isinstance(body, Visit) and body.at
    )
    monkeypatch.setattr(hosts, "CHECKED_ONE_IN", 1)
    flood = [asyncio.create_task(get(name="slow")) for _ in range(2 * hosts.CALLS_MAX)]
    while not hanging:
        await asyncio.sleep(0.001)
    assert (await get()).body == b"0"
    assert any(visit.at for _, visit in fake.sent(Visit))
    for task in flood:
        task.cancel()


async def test_visits_to_other_applications_end_no_probation(fake, get, monkeypatch):
    async def refuse_checks(host, body, answer):
        if isinstance(body, Visit) and body.at:
            raise RequestRefused("this host lacks that head")
        return answer()

    with_slow_applications(fake, monkeypatch, "abc", lambda _: False)
    monkeypatch.setattr(hosts, "_KNOWN_MAX", 2)
    monkeypatch.setattr(hosts, "CHECKED_ONE_IN", 1)
    fake.spoil = refuse_checks
    assert (await get()).status == 503
    monkeypatch.setattr(hosts, "CHECKED_ONE_IN", 1 << 60)
    assert [(await get(name=name)).status for name in (*"abc", "notes")] == [200, 200, 200, 503]


def deploy_repeats(fake, data, chunk_bytes) -> None:
    """Deploy a site whose one file repeats a chunk, and states that it has `chunk_bytes`."""
    folder = Folder([Entry("app/file", 3 * chunk_bytes, (blob_id(data),) * 3)], chunk_bytes)
    fake.chunks |= {folder.id: folder.manifest, blob_id(data): data}
    update = Update(fake.counter + 1, folder.id, is_static=True).signed(LEASE, OWNER)
    fake.roots = replace(fake.roots, version=folder.id, update=update.encode())
    fake.confirm()


async def test_a_repeated_chunk_cannot_be_larger_than_its_site_states(fake, get):
    data = bytes(8_192)
    deploy_repeats(fake, data, 8_192)
    assert (await get("/file")).body == 3 * data
    deploy_repeats(fake, data, 4_096)
    refused = await get("/file")
    assert (refused.status, b"larger than the site states" in refused.body) == (502, True)


async def test_no_manifest_is_parsed_on_the_event_loop(fake, get, monkeypatch):
    threads = []
    parse = Folder.parse
    fake.deploy({"app/index.html": b"home"})
    monkeypatch.setattr(
        Folder,
        "parse",
        lambda *all, **named: threads.append(threading.current_thread()) or parse(*all, **named),
    )
    assert (await get()).body == b"home"
    assert threading.current_thread() not in threads != []
