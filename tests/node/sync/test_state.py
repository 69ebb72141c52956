"""State downloads from honest, dishonest, silent and pruned peers, in virtual time."""

import asyncio
import random
from collections import Counter
from contextlib import closing, suppress

import pytest

from noria.network.errors import Refusal, RequestRefused
from noria.network.state import answers
from noria.network.state.download import Progress, StateDownload
from noria.network.state.errors import StateTooLarge, StateUnavailable
from noria.network.state.messages import GONE, REQUEST_SECONDS, protocol_specs, protocols
from noria.network.state.sources import Sources
from noria.network.transport import Request
from noria.node.sync.state import server
from noria.primitives import rlp
from tests.cases import CASES
from tests.execution.transfers import assert_follows, genesis, grow, open_engine, payload
from tests.network.memory import MemoryNetwork
from tests.node.hostile.forge import spoiled
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.slow

ROOT = bytes(32)
NAMES = protocols(ROOT)


@pytest.fixture(scope="module")
def spec():
    return genesis(3_000, 5_000)


@pytest.fixture(scope="module")
def source(tmp_path_factory, spec):
    with closing(open_engine(tmp_path_factory.mktemp("source"), spec)) as engine:
        grow(engine, 70, every=99)
        grow(engine, 30, every=5)
        yield engine


@pytest.fixture
def world(source, spec, tmp_path):
    with closing(open_engine(tmp_path, spec)) as engine:
        yield World(source, engine)


async def honest(answer):
    return answer


async def lying(answer):
    return answer[:-1] + bytes([answer[-1] ^ 1])


async def silent(answer):
    await asyncio.Event().wait()


async def gone(answer):
    return GONE


async def refusing(answer):
    raise Refusal("no")


class World:
    """A new node, and real servers whose answers pass through a behaviour."""

    def __init__(self, source, engine):
        self.source, self.engine = source, engine
        self.network = MemoryNetwork([], protocol_specs(ROOT))
        self.transport = self.network.connect("new")
        self.sent = Counter()

    def add(self, name, behave=honest):
        transport = self.network.connect(name)
        server.StateServer(self.source, ROOT).serve(transport)
        handlers = dict(transport._handlers)

        async def answer(request):
            data = await behave(await handlers[request.protocol](request))
            self.sent[name] += len(data)
            return data

        for protocol in handlers:
            transport.serve(protocol, answer)
        return answer

    def download(self, **options):
        options.setdefault("peers", lambda: [info.peer for info in self.transport.peers()])
        return StateDownload(self.engine, self.transport, ROOT, **options)

    def run(self, number=90, **options):
        """Return the virtual seconds of a download, which must leave no task behind."""

        async def timed():
            try:
                await self.download(**options).run(payload(self.source, number))
            finally:
                assert len(asyncio.all_tasks()) == 1
            return asyncio.get_running_loop().time()

        return run_virtually(timed())


@pytest.mark.long
def test_a_download_uses_several_peers_and_reports_progress(world, monkeypatch):
    monkeypatch.setattr("noria.network.pacing.CAPTION_SECONDS", 1e-9)
    for name in "abc":
        world.add(name)
    reports = []
    world.run(on_progress=reports.append)
    assert set(world.sent) == set("abc")
    assert (reports[0].fraction, reports[-1].fraction) == (0, 1)
    assert any(0.2 < each.fraction < 0.9 and each.seconds_left for each in reports)
    assert str(reports[-1]).endswith(" MB/s)")
    assert str(Progress(0.415, 50)) == "state 41 % loaded, about 50 s left"
    assert world.run() == 0
    assert_follows(world.source, world.engine)


def test_one_honest_peer_suffices_and_only_the_liar_is_blamed(world):
    world.network.connect("released")
    for behave in (silent, lying, gone, refusing, honest):
        world.add(behave.__name__, behave)
    assert world.run() < REQUEST_SECONDS
    assert {(peer, score) for peer, each in world.transport.scores.items() for score, _ in each} == {
        ("lying", -1000)
    }
    assert_follows(world.source, world.engine)


def test_the_peer_with_the_larger_answers_is_preferred(world):
    world.add("sparing", lambda _: honest(b"x"))
    world.add("generous", lambda _: honest(b"x" * 999))
    sources = Sources(world.transport, lambda: ["sparing", "generous"], 30)

    def fetch():
        return sources.fetch(NAMES.receipts, bytes(32), len)

    async def ask():
        assert await asyncio.gather(fetch(), fetch()) == [1, 999]
        assert [await fetch() for _ in range(4)] == [999] * 4

    run_virtually(ask())


@pytest.mark.long
def test_a_slow_peer_is_waited_for(world):
    world.add("slow", lambda answer: asyncio.sleep(15, answer))
    world.run()
    assert world.engine.head.number == 90


@pytest.mark.long
@pytest.mark.parametrize(
    ("behave", "reason"),
    [
        (gone, "1 without the data"),
        (lying, "1 with invalid data"),
        (silent, "1 silent"),
        (refusing, "1 refusing"),
        (None, "none connected"),
    ],
)
def test_a_hopeless_download_ends_with_the_reason(world, behave, reason):
    if behave:
        world.add("peer", behave)
    with pytest.raises(StateUnavailable, match=f"state of block 90 .*{reason}"):
        world.run()
    assert world.engine.head.number == 0


def test_the_next_checkpoint_continues_where_the_state_was_pruned(world):
    world.add("pruning", lambda answer: (gone if world.sent["pruning"] > 600_000 else honest)(answer))
    with pytest.raises(StateUnavailable):
        world.run(90)
    world.add("newer")
    world.run(95)
    assert world.sent["newer"] < world.sent["pruning"]
    assert_follows(world.source, world.engine)


def test_a_download_stops_at_the_size_limit_or_when_cancelled_and_resumes(world):
    world.add("peer")
    with pytest.raises(StateTooLarge, match="state_bytes_max"):
        world.run(state_bytes_max=world.engine.used_bytes() + 100_000)
    with pytest.raises(asyncio.CancelledError):
        world.run(on_progress=lambda progress: progress.fraction > 0.7 and asyncio.current_task().cancel())
    world.run()
    assert_follows(world.source, world.engine)


@pytest.mark.parametrize("answer_bytes", [1, server.RECEIPTS_BYTES])
def test_older_payloads_get_verified_receipts(world, source, monkeypatch, answer_bytes):
    monkeypatch.setattr(server, "RECEIPTS_BYTES", answer_bytes)
    world.add("first", lambda answer: (lying if world.engine.head.number else honest)(answer))
    world.run()
    world.add("second")
    run_virtually(world.download().store_older([payload(source, number) for number in range(92, -1, -1)]))
    assert world.engine.logs_range_json(0, 90, [], [], 99) == source.logs_range_json(0, 90, [], [], 99)
    assert set(world.transport.scores) == {"first"}


def test_the_server_bounds_its_answers_and_survives_any_request(world, source):
    world.add("peer")
    chance, head = random.Random(1), source.head.hash
    greedy = head + rlp.encode([[b"", b"\x01"]] * 256)

    async def ask():
        assert 1 < len(rlp.decode(await world.transport.request("peer", NAMES.state, greedy))) < 256
        with pytest.raises(RequestRefused, match="malformed"):
            await world.transport.request("peer", NAMES.state, head + rlp.encode([[b"", b""]] * 257))
        for spec in protocol_specs(ROOT):
            unknown = bytes(40 if spec.name == NAMES.extracts else 32)
            assert await world.transport.request("peer", spec.name, unknown) == GONE
            for _ in range(50 * CASES):
                data = spoiled(chance, [head, head * 2, greedy], spec.request_bytes_max)
                with suppress(RequestRefused):
                    await world.transport.request("peer", spec.name, data)

    run_virtually(ask())


@pytest.mark.parametrize(
    ("peers", "read_seconds", "served"),
    [(1, 0, answers.PEER_REQUESTS.burst), (1, 1, answers.PEER_OPEN_MAX), (100, 1, answers.OPEN_MAX)],
)
def test_the_server_refuses_a_flood(world, monkeypatch, peers, read_seconds, served):
    answer = world.add("peer")
    if read_seconds:
        monkeypatch.setattr(asyncio, "to_thread", lambda *_: asyncio.sleep(read_seconds, b""))

    async def flood():
        requests = (Request(NAMES.receipts, str(index % peers), bytes(32)) for index in range(100))
        return await asyncio.gather(*map(answer, requests), return_exceptions=True)

    assert Counter(map(type, run_virtually(flood()))) == {bytes: served, Refusal: 100 - served}
