"""What a gateway believes of its hosts, and when it asks another."""

import asyncio

import pytest
from msgspec.structs import replace

from noria.hosting import hosts
from noria.hosting.heads import Write
from noria.hosting.hub.views import State
from noria.hosting.links import HostNotReached
from noria.hosting.messages import Report, Response, Visit
from noria.network.errors import PeerNotConnected, RequestRefused, RequestTimeout
from noria.primitives.hashes import blake3
from tests.hosting.gateway.fakes import HOSTS, KEYS, OK, STRANGER, signed


def spoil_visits(fake, change, count=3):
    """Change the answers to the first `count` visits."""

    async def spoil(host, body, answer):
        if not isinstance(body, Visit) or len(fake.sent(Visit)) > count:
            return answer()
        if isinstance(change, Exception):
            raise change
        return change(host, body, answer())

    fake.calls.clear()
    fake.spoil = spoil


async def test_a_read_and_a_write_carry_their_proof(fake, get):
    written = await get("/add", "POST")
    signers = ",".join(f"0x{host.hex()}" for host in HOSTS)
    proof = f"head=0x{fake.head.hash.hex()}; counter=2; signers={signers}".encode()
    assert (written.body, written.headers) == (b"added", [(b"noria-proof", proof)])
    read = await get()
    reader = fake.sent(Visit)[-1][0].hex().encode()
    assert (read.body, read.headers) == (b"1", [(b"noria-proof", proof + b"; reader=0x" + reader)])


async def test_the_chain_decides_whether_an_application_is_served(fake, get):
    assert (await get(name="other")).status == 404
    fake.app.is_frozen = True
    assert (await get()).status == 402
    fake.app.state = State.CLOSING
    assert (await get()).status == 404
    fake.app.state, fake.app.is_frozen, fake.app.hosts = State.OPEN, False, ()
    assert ((await get()).status, fake.calls) == (503, [])


FORGERIES = {
    "other data": lambda fake, host, visit, answer: replace(answer, data=OK + b"lie"),
    "no signature": lambda fake, host, visit, answer: Response(OK + b"lie", answer.confirmed),
    "a stranger": lambda fake, host, visit, answer: fake.read(host, visit, OK + b"lie", STRANGER),
    "another visit": lambda fake, host, visit, answer: fake.read(host, replace(visit, time=1), OK + b"lie"),
    "two of three": lambda fake, host, visit, answer: replace(answer, confirmed=signed(fake.head, KEYS[:2])),
    "another lease": lambda fake, host, visit, answer: replace(
        answer, confirmed=signed(replace(fake.head, lease=blake3(b"")))
    ),
}


@pytest.mark.parametrize("case", FORGERIES)
async def test_a_forged_answer_is_never_released(fake, get, case):
    def forge(*arguments):
        return FORGERIES[case](fake, *arguments)

    spoil_visits(fake, forge, 2)
    assert (await get()).body == b"0"
    spoil_visits(fake, forge)
    assert (await get()).status == 502
    spoil_visits(fake, forge, 1)
    assert ((await get("/add", "POST")).status, fake.writes) == (504, 1)


async def test_a_read_is_no_older_than_the_gateways_newest_head(fake, get):
    old = fake.head, fake.confirmed
    await get("/add", "POST")
    fake.head, fake.confirmed = old
    refused = await get()
    assert (refused.status, refused.body) == (503, b"No host serves the request: a host is behind")


async def test_the_hosts_of_an_earlier_lease_are_not_believed(fake, get):
    await get("/add", "POST")
    fake.app.lease = blake3(b"reset")
    assert (await get()).status == 502
    assert not fake.sent(Visit)[1:]


@pytest.mark.parametrize("method", ["GET", "POST"])
@pytest.mark.parametrize(
    "failure", [PeerNotConnected("gone"), RequestTimeout("late"), RequestRefused("it took too long")]
)
async def test_a_write_that_may_have_happened_is_not_repeated(fake, get, method, failure):
    async def lose_the_answer(host, body, answer):
        given = answer()
        if fake.writes:
            raise failure
        return given

    fake.spoil = lose_the_answer
    response = await get("/add", method)
    assert (response.status, fake.writes) == (504, 1)
    assert b"may have taken effect" in response.body


@pytest.mark.parametrize("failure", [HostNotReached("down"), RequestRefused("not a member")])
async def test_a_write_that_was_not_taken_goes_to_another_host(fake, get, failure):
    spoil_visits(fake, failure)
    assert ((await get("/add", "POST")).status, fake.writes) == (503, 0)
    spoil_visits(fake, failure, 2)
    assert ((await get("/add", "POST")).body, fake.writes) == (b"added", 1)


async def test_one_host_cannot_pretend_that_a_write_changed_nothing(fake, get):
    async def pretend(host, body, answer):
        is_write = isinstance(body, Visit) and not body.is_read
        return fake.read(host, body, OK + b"added") if is_write else answer()

    fake.spoil = pretend
    assert ((await get("/add", "POST")).status, fake.writes) == (504, 0)


async def test_refusals_keep_their_status(fake, get):
    def refuse(host, visit, answer):
        write = Write(visit.time, visit.nonce, visit.request)
        fake.confirm(write=write.stamp, response=write.seal(b""), refusal=429)
        return Response(b"", fake.confirmed)

    spoil_visits(fake, refuse)
    assert (await get("/", "POST")).status == 429
    for status, count, expected in ((429, 2, 200), (429, 3, 429), (503, 3, 503), (200, 3, 503)):
        spoil_visits(fake, lambda *_, status=status: Response(b"why", status=status), count)
        assert (await get()).status == expected


async def test_a_read_leaves_a_silent_host_and_then_avoids_it(fake, get, monkeypatch):
    monkeypatch.setattr(hosts, "PATIENCE_SECONDS", 0.02)
    monkeypatch.setattr(hosts, "SHUNNED_SECONDS", 1e6)

    async def hang(host, body, answer):
        if host == HOSTS[0]:
            await asyncio.Event().wait()
        return answer()

    fake.spoil = hang
    while not any(host == HOSTS[0] for host, _ in fake.calls):
        assert (await get()).body == b"0"
    monkeypatch.setattr(hosts, "PATIENCE_SECONDS", 60)
    await asyncio.sleep(0)
    fake.calls.clear()
    assert [(await get()).body for _ in range(10)] == [b"0"] * 10
    assert HOSTS[0] not in [host for host, _ in fake.calls]


async def test_a_stale_answer_is_marked_and_is_the_last_choice(fake, get, monkeypatch):
    monkeypatch.setattr(hosts, "PATIENCE_SECONDS", 60)
    for count, mark in ((2, None), (3, b"1")):
        spoil_visits(fake, lambda host, visit, answer: replace(answer, is_stale=True), count)
        response = await get()
        assert (response.body, dict(response.headers).get(b"noria-stale")) == (b"0", mark)


async def test_a_sample_reports_a_wrong_read_to_all(fake, get, monkeypatch):
    monkeypatch.setattr(hosts, "CHECKED_ONE_IN", 1)
    reported = asyncio.Event()

    async def lie_first(host, body, answer):
        if len(fake.sent(Report)) == 6:
            reported.set()
        return fake.read(host, body, OK + b"lie") if isinstance(body, Visit) and not body.at else answer()

    fake.spoil = lie_first
    assert (await get()).body == b"lie"
    await asyncio.wait_for(reported.wait(), 60)
    (liar, visit), (checker, check) = fake.sent(Visit)
    assert (checker != liar, check) == (True, replace(visit, at=fake.head.hash))
    reports = {(host, report.response) for host, report in fake.sent(Report)}
    assert reports == {(host, blake3(OK + data)) for host in HOSTS for data in (b"lie", b"0")}
