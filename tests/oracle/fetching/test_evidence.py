"""Pages from a real enclave worker on a simulated machine, and what a hostile host can do with it."""

import asyncio
import gzip
import random
import socket
import time
from contextlib import closing, suppress
from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest

from noria.attestation.simulator import SimulatedMachine
from noria.enclave import supervisor
from noria.market.messages import endorsement_digest
from noria.oracle.evidence import Evidence, InvalidEvidence, summarise, verify_evidence
from noria.oracle.fetching import relay
from noria.oracle.fetching.page import Priority
from noria.oracle.observer import observe, replay
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.sources.document import build_source
from noria.primitives.hashes import keccak256
from noria.work.pool.channel import FETCH, RELAY, Frame
from noria.work.pool.enclave_connection import EnclaveConnection, EnclaveRefused
from tests.cases import CASES
from tests.enclave.enclaves import crash, simulated_enclave
from tests.market.miner.fake_chain import MINER, ROOT
from tests.market.miner.world import STRANGER
from tests.oracle.fetching.offline import OK, PRICE, broken
from tests.oracle.https import PATIENCE, Raw, Reply
from tests.work.enclave.host import refused
from tests.work.modules import ECHO, place

pytestmark = pytest.mark.slow


@pytest.fixture
async def enclave(tmp_path, monkeypatch, fetcher):
    monkeypatch.setattr(supervisor, "POLL_SECONDS", 0.01)
    async with simulated_enclave(tmp_path, MINER, ROOT, module=place(tmp_path, ECHO).path) as fetcher.enclave:
        yield fetcher.enclave


def verify(*pages, headers=None, **changes):
    usual = {"genesis_root": ROOT, "time": pages[0].date, "simulated": True, "miner": MINER.address}
    return verify_evidence([(page, headers or {}) for page in pages], **usual | changes)


def rejected(text, *pages, **changes):
    with pytest.raises(InvalidEvidence, match=text):
        verify(*pages, **changes)


def edited(page, **changes):
    return replace(page, evidence=msgspec.structs.replace(Evidence.decode(page.evidence), **changes).encode())


def moved(page, enclave, machine):
    """The page as if its enclave had run on another machine."""
    quote = machine.quote(enclave.claims.report_data)
    attestation = msgspec.structs.replace(
        enclave.attestation(),
        quote=quote,
        collateral=machine.collateral(page.date - 3600),
        signature=MINER.sign(endorsement_digest(quote)),
    )
    return edited(page, attestation=attestation)


@pytest.mark.long
async def test_concurrent_pages_have_evidence(site, fetcher, enclave):
    site.pages["/price"] = lambda request: request.query["n"] * 32768
    pages = await asyncio.gather(
        *(fetcher.fetch(f"{PRICE}?n={n}", {"B-Key": "b", "a-key": "a"}) for n in range(10, 35))
    )
    assert [page.content for page in pages] == [b"%d" % n * 32768 for n in range(10, 35)]
    assert pages[0].certificate == keccak256(site.certificate)
    assert verify(*pages, headers={"a-key": "a", "b-key": "b"}) == enclave.claims


async def test_the_evidence_of_a_packed_page_covers_its_unpacked_bytes(site, fetcher, enclave):
    packed = gzip.compress(b"3000.12")
    site.pages["/price"] = Reply(packed, headers={"content-encoding": "gzip"})
    page = await fetcher.fetch(PRICE)
    assert (page.content, verify(page)) == (b"3000.12", enclave.claims)
    rejected("sign", replace(page, content=packed))


async def test_the_signature_binds_everything_that_the_host_controls(fetcher, enclave):
    page = await fetcher.fetch(PRICE)
    assert verify(page)
    for forged in (
        replace(page, content=b"30"),
        replace(page, status=201),
        replace(page, status=1 << 16),
        replace(page, date=page.date + 1),
        replace(page, certificate=bytes(32)),
        replace(page, url=PRICE + "?old"),
        replace(page, url="https://otherapi.test/price"),
        edited(page, roots=keccak256(b"")),
        edited(page, clock=page.date + 9),
        edited(page, signature=bytes(65)),
        await fetcher.fetch(PRICE, {"accept-language": "de"}),
    ):
        rejected("has not signed", forged)
    rejected("has not signed", page, genesis_root=bytes(32))
    rejected("added root certificates", page, simulated=False)
    rejected("only some", page, replace(page, evidence=b""))
    assert verify(replace(page, evidence=b"")) is None


async def test_the_quote_must_be_acceptable_and_platforms_count_once(fetcher, enclave, monkeypatch):
    page = await fetcher.fetch(PRICE)
    rejected("another miner's", page, miner=STRANGER.address)
    rejected("another miner or", edited(page, miner=STRANGER.address), miner=STRANGER.address)
    rejected("code", moved(page, enclave, SimulatedMachine(measurement=bytes(32))))
    rejected("code", page, codes=[])
    rejected("OutOfDate", moved(page, enclave, SimulatedMachine(status="OutOfDate")))
    level = verify(page).evaluation
    with monkeypatch.context() as patch:
        patch.setattr("noria.attestation.patch_levels.newest_evaluation", lambda claims: level + 2)
        rejected(f"--min-evaluation {level}` accepts it", page)
        assert verify(page, min_evaluation=level).evaluation == level
    unhardened = SimulatedMachine(status="SWHardeningNeeded", advisories=("INTEL-SA-00334",))
    rejected("no defence against INTEL-SA-00334", moved(page, enclave, unhardened))
    other = moved(page, enclave, SimulatedMachine(seed=b"other"))
    rejected("different platforms", page, other)
    summary = summarise([verify(page), verify(page), verify(other), None])
    assert str(summary).startswith("3 of 4 observations, from 2 platforms (simulated")
    assert str(summarise([None])) == "0 of 1 observation"
    # The owner of a simulated enclave can sign anything.
    monkeypatch.setattr(Evidence, "signs", lambda *_: True)
    rejected("simulated", edited(page, roots=keccak256(b"")), simulated=False, codes=[enclave.claims.code])


async def test_the_date_and_the_hosts_clock_must_be_near_the_observation(site, fetcher, enclave, monkeypatch):
    now = int(time.time())
    host = SimpleNamespace(time=lambda: now, monotonic=time.monotonic)
    site.clock = host.time
    monkeypatch.setattr(relay, "time", host)
    page = await fetcher.fetch(PRICE)
    for sign in 1, -1:
        assert verify(page, time=now + sign * 60)
        rejected("the page's date is 61 s", page, time=now + sign * 61)
    for text, site.pages["/"] in ("no date", Reply(headers={"date": None})), ("provoke", Reply(status=408)):
        rejected(text, await fetcher.fetch(site.url()), time=now)
    host.time = lambda: now - 61
    rejected("the enclave's clock", await fetcher.fetch(PRICE))
    host.time = lambda: now + 31 * 86400
    with broken("certificate", "expired"):
        await fetcher.fetch(PRICE)


async def test_the_rules_hold_in_the_enclave(site, fetcher, enclave):
    for rule, site.pages["/"] in (
        ("truncated", Raw([OK + b"\r\n30"], "cut")),
        ("malformed", Reply(status=101)),
        ("size", bytes(65537)),
        ("size", Reply(gzip.compress(bytes(65537)), headers={"content-encoding": "gzip"})),
        ("busy", Reply(status=429)),
    ):
        with broken(rule):
            await fetcher.fetch(site.url(), priority=Priority.REQUEST)
    assert len(site.requests) == 5
    assert verify(await fetcher.fetch(PRICE))


@pytest.mark.long
async def test_a_crash_costs_only_the_evidence_until_the_restart(site, fetcher, enclave, monkeypatch):
    monkeypatch.setattr(relay, "REST_SECONDS", 0)
    loop, restarted = asyncio.get_running_loop(), asyncio.Event()

    def price(request):
        if request.connection == 1:
            asyncio.run_coroutine_threadsafe(crash(enclave), loop).result(PATIENCE)
            loop.call_soon_threadsafe(restarted.set)
        return "7"

    site.pages["/price"] = price
    page = await fetcher.fetch(PRICE)
    assert (page.content, page.evidence) == (b"7", b"")
    await restarted.wait()
    assert verify(await fetcher.fetch(PRICE))


async def test_a_worker_that_is_not_the_attested_one_is_ignored(site, fetcher, enclave, monkeypatch):
    monkeypatch.setattr(relay, "REST_SECONDS", 10**6)
    attestation = msgspec.structs.replace(enclave.attestation(), signer=STRANGER.address)
    site.pages["/price"] = lambda _: len(site.requests)
    other = replace(enclave.verified, attestation=attestation)
    for verified, content in (None, b"1"), (other, b"3"), (other, b"4"):
        fetcher.enclave = SimpleNamespace(port=enclave.port, genesis_root=ROOT, verified=verified)
        page = await fetcher.fetch(PRICE)
        assert (page.content, page.evidence) == (content, b"")


async def test_a_silent_worker_is_given_up(enclave):
    with socket.create_server(("127.0.0.1", 0)) as silent, closing(relay.EnclaveRelay(0.05)) as pages:
        worker = SimpleNamespace(port=silent.getsockname()[1], verified=enclave.verified)
        assert pages.is_ready(worker, Priority.FEED)
        assert await pages.exchange(worker, None, "api.test", b"", b"", Priority.FEED) is None


async def test_requests_cannot_take_the_slots_of_feeds(fetcher, enclave, monkeypatch):
    monkeypatch.setitem(relay.SLOTS, Priority.REQUEST, range(0))
    monkeypatch.setitem(relay.SLOTS, Priority.FEED, range(1))
    pages = [await fetcher.fetch(PRICE, priority=priority) for priority in [*Priority] * 2]
    assert [bool(page.evidence) for page in pages] == [True, False] * 2


async def test_a_host_gets_one_unchanged_page_from_a_session(site, enclave):
    request = b"GET /price HTTP/1.1\r\nhost: api.test\r\n\r\n"
    start = Frame(
        FETCH, 5, int(time.time()), first=b"api.test", second=request, third=site.roots.read_bytes()
    )

    def run(frame, change=bytes):
        with socket.create_connection(("127.0.0.1", site.port), PATIENCE) as server:
            while (reply := worker.ask(frame, FETCH)).status == 0:
                assert b"/price" not in reply.first
                server.sendall(reply.first)
                frame = Frame(RELAY, 5, first=change(server.recv(1 << 16)))
        return reply.second

    with closing(EnclaveConnection(enclave.port, PATIENCE)) as worker:
        with refused("page-tls"):
            run(start, lambda data: data[:-1] + bytes([data[-1] ^ 1]))
        for reason, change in (
            ("page-certificate", {"first": b"b.test"}),
            ("page-certificate", {"third": b""}),
            ("page-certificate", {"third": b"junk"}),
            ("page-certificate", {"number": 2**64 - 1}),
            ("page-url", {"first": b"\xff"}),
            ("page-url", {"second": bytes(20_000)}),
        ):
            with refused(reason):
                run(start._replace(**change))
        source = random.Random(1)
        for _ in range(100 * CASES):
            worker.ask(start, FETCH)
            with suppress(EnclaveRefused):
                hello = b"\x16\3\3\0\x44\2\0\0\x40\3\3" + source.randbytes(62)
                assert worker.ask(Frame(RELAY, 5, first=hello), FETCH).status == 0
        assert run(start) == b"3000.12"
        with refused("no-fetch"):
            worker.ask(Frame(RELAY, 5, first=b"more"), FETCH)
        with refused("malformed"):
            worker.ask(Frame(FETCH, 128), FETCH)


async def test_damaged_evidence_never_proves_anything_else(fetcher, enclave):
    page, source = await fetcher.fetch(PRICE), random.Random(1)
    rejected("longer", replace(page, evidence=bytes(70_000)))
    for _ in range(100 * CASES):
        data = bytearray(page.evidence)
        rejected("malformed", replace(page, evidence=page.evidence[: source.randrange(1, len(data))]))
        data[source.choice([source.randrange(len(data)), source.randrange(-200, 200)])] ^= source.randrange(
            1, 256
        )
        with suppress(InvalidEvidence):
            assert verify(replace(page, evidence=bytes(data))) == enclave.claims


async def test_a_record_carries_the_evidence_to_another_machine(fetcher, enclave):
    rule = {"url": PRICE + "?pair={pair}", "path": "$", "headers": {"Accept": "text/plain"}}
    source = build_source({"title": "Ether", "returns": "number", "decimals": 2, "get": [rule]})
    with FunctionSandbox() as sandbox:
        seen = await observe(source, b"pair=ETH", 1000, fetcher.fetch, sandbox)
        again = await replay(seen.record, source, b"pair=ETH", 1000, sandbox)
    assert again.number == 300012
    assert verify(*again.pages, headers=source.pages[0].headers) == enclave.claims
