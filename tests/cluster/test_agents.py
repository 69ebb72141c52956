"""Sandbox units on real agents, over loopback."""

import random
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria.cluster.agent import service as agent_service
from noria.cluster.agent.link import AgentRefused, MinerUnreachable
from noria.cluster.messages import SANDBOX, File, Offer, ProgramRefused, UnitResult, transport_config
from noria.cluster.miner import service
from noria.functions.captured import capture
from noria.market.miner.model_offers import OfferedModel
from noria.market.miner.streams import StreamContradicted
from noria.network.transport import Transport
from noria.work.files.output import split_output
from noria.work.files.source import ChunkUnavailable
from noria.work.pool.prompts import PromptReuse
from noria.work.units.logs import LogBuffer
from noria.work.units.receipts import Status
from noria.work.workers import InvalidProgram, MachineFailure, PoolClosed, ProgramSource
from tests.client.runtime import python_runtime
from tests.cluster.harness import cluster, result_of, until
from tests.cluster.scripted_agent import Scripted
from tests.work.files.folders import source_of
from tests.work.model_modules import BEST, STEPS, TOKENS, steps, with_blobs
from tests.work.modules import DRAW, ECHO, ENDLESS, READ, TRAP, command, place, write

FUEL = 10**10
LOOP = b"\x03\x40\x0c\x00\x0b"


@pytest.fixture
async def miner(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "SWEEP_SECONDS", 0.05)
    monkeypatch.setattr(agent_service, "TICK_SECONDS", 0.02)
    async with cluster(tmp_path) as made:
        yield made


async def same_as_here(miner, program, input=b"", fuel=FUEL, **options):
    there = miner.submit(program, input, fuel, **options)
    outcome = await result_of(there)
    here = miner.local.submit(program, input, fuel, folder=options.get("folder"))
    assert replace(await result_of(here), seconds=0) == replace(outcome, seconds=0, reused_tokens=0)
    assert there.record.unit_id == here.record.unit_id
    return outcome


async def test_an_agent_gives_the_outcomes_of_a_local_worker(miner, tmp_path):
    early = miner.submit(place(tmp_path, ECHO), b"early")
    await until(lambda: miner.fleet.snapshot().waiting)
    agent = await miner.add_agent(ticket=miner.tickets.issue(host="localhost"))
    assert (await result_of(early)).output == b"early"
    assert early.ticket == agent.ticket.id
    assert (await same_as_here(miner, place(tmp_path, TRAP), b"why")).status is Status.FAILED
    assert (await same_as_here(miner, place(tmp_path, ENDLESS), fuel=10**6)).status is Status.OUT_OF_FUEL
    data = random.Random(1).randbytes(2_500_000)
    copy = place(tmp_path, command((READ + write(1)) * 42, padding=1_500_000))
    assert (await same_as_here(miner, copy, data)).output == data
    await until(lambda: not list((tmp_path / "fleet/spool").iterdir()))
    stats = miner.pool.stats()
    assert (stats.workers, stats.units, stats.failed, stats.running) == (1, 4, 2, 0)


async def test_a_folder_travels_once_and_only_the_miner_can_call_a_chunk_lost(miner, tmp_path):
    await miner.add_agent()
    content = random.Random(2).randbytes(40_000)
    folder = source_of(tmp_path / "a", {"data": content})
    outcome = await same_as_here(miner, place(tmp_path, DRAW), folder=folder)
    (store,) = (tmp_path / "agents").iterdir()
    assert b"".join((store / chunk.hex()).read_bytes() for chunk in folder.folder.chunks) == content
    other = source_of(tmp_path / "a", {"data": b"other"})
    (tmp_path / "a/data").unlink()
    assert (
        await result_of(miner.submit(place(tmp_path, DRAW), b"", FUEL, folder=folder))
    ).output == outcome.output
    with pytest.raises(ChunkUnavailable):
        await result_of(miner.submit(place(tmp_path, DRAW), folder=other))
    assert miner.pool.workers == 1


def shout():
    Path("loud").write_bytes(Path("data").read_bytes().upper())


@pytest.mark.long
async def test_a_python_function_reads_and_writes_its_folder(miner, tmp_path):
    runtime = python_runtime()
    program = ProgramSource(runtime.program_id, runtime.path)
    content = random.Random(3).randbytes(300_000)
    folder = source_of(tmp_path / "a", {"data": content})
    await miner.add_agent()
    outcome = await same_as_here(miner, program, capture(shout).call([]).archive, folder=folder)
    assert split_output(outcome.output)[1] == {"loud": content.upper()}


async def test_a_model_streams_from_the_agent_that_has_memory_for_it(miner, tmp_path, tiny_model):
    source = with_blobs(tmp_path, STEPS, model=tiny_model.model_path.read_bytes())
    miner.pool.models = {source.id: OfferedModel(source, 3 << 30, 1 << 30)}
    await miner.add_agent(memory_bytes=2 << 30)
    large = await miner.add_agent(memory_bytes=8 << 30)
    parts = []
    outcome = await same_as_here(
        miner,
        source,
        steps([], (TOKENS, 1, 1, BEST)),
        on_output=lambda offset, data, fuel: parts.append(data),
        reuse=PromptReuse(b"me", 99, 1 << 20),
    )
    assert outcome.status is Status.OK
    assert b"".join(parts) == outcome.output != b""
    assert large.pool.stats().units == 1


@pytest.mark.long
async def test_a_running_unit_shows_its_log_and_stopping_frees_its_core(miner, tmp_path):
    agent = await miner.add_agent()
    log = LogBuffer()
    running = miner.submit(place(tmp_path, command(READ + write(2) + LOOP)), b"hello", on_log=log.write)
    queued = miner.submit(place(tmp_path, ENDLESS))
    await until(lambda: log.read(0) == (0, b"hello"))
    assert (queued.cancel(), running.cancel(), running.stop()) == (True, False, True)
    last = miner.submit(place(tmp_path, ECHO), b"next")
    assert (await result_of(last)).output == b"next"
    assert (running.cancelled(), last.stop()) == (True, False)
    assert (agent.pool.stats().cancelled, miner.pool.stats().cancelled) == (1, 2)


async def test_the_miners_own_cores_are_one_more_place(tmp_path):
    async with cluster(tmp_path, Offer("own", 1, 4 << 30)) as miner:
        seen = []
        miner.pool.watch(lambda: seen.append(miner.pool.workers))
        agent = await miner.add_agent()
        endless = miner.submit(place(tmp_path, ENDLESS))
        there = miner.submit(place(tmp_path, ECHO), b"there")
        await result_of(there)
        endless.stop()
        await agent.stop()
        here = miner.submit(place(tmp_path, ECHO), b"here")
        assert (await result_of(here)).output == b"here"
        assert (there.ticket, here.ticket, seen) == (agent.ticket.id, None, [2, 1])
        with pytest.raises(ValueError, match="sealed"):
            miner.submit(place(tmp_path, ECHO), job=1)
        miner.pool.close()
        with pytest.raises(PoolClosed):
            miner.submit(place(tmp_path, ECHO))


async def test_a_unit_outlives_its_agent_and_its_log_continues(miner, tmp_path):
    first = await miner.add_agent(runners={SANDBOX: Scripted(act=lambda task: task.log(0, b"one"))})
    log = LogBuffer()
    unit = miner.submit(place(tmp_path, ECHO), b"two", on_log=log.write)
    await until(lambda: log.end)
    await first.stop()
    assert (miner.pool.workers, list((tmp_path / "agents").iterdir())) == (0, [])
    await miner.add_agent()
    assert (await result_of(unit)).output == b"two"
    assert log.read(0)[1] == b"one\n[noria: the machine was lost, so the unit starts again]\ntwo"
    assert (miner.pool.stats().retries, miner.fleet.snapshot().dropped) == (1, ())


@pytest.mark.long
@pytest.mark.parametrize("is_honest", [True, False])
async def test_a_retried_stream_repeats_nothing_and_never_splices(miner, tmp_path, is_honest):
    program = place(tmp_path, command(READ + write(1) * 3))
    true = []
    await result_of(miner.local.submit(program, b"ab", FUEL, on_output=lambda *part: true.append(part)))
    start = (0, b"ab" if is_honest else b"xy", true[0][2])
    first = await miner.add_agent(runners={SANDBOX: Scripted(act=lambda task: task.write(*start))})
    parts = []
    unit = miner.submit(program, b"ab", FUEL, on_output=lambda *part: parts.append(part))
    await until(lambda: parts)
    await first.stop()
    await miner.add_agent()
    if is_honest:
        assert ((await result_of(unit)).output, parts) == (b"ababab", true)
    else:
        with pytest.raises(StreamContradicted, match="different output"):
            await result_of(unit)
        assert parts == [start]


async def test_impossible_reports_drop_their_agents_and_the_unit_runs_elsewhere(miner, tmp_path):
    secret = place(tmp_path, TRAP)
    unit = miner.submit(place(tmp_path, ECHO), b"true", FUEL)
    faults = [
        ("OK with", Scripted(UnitResult(Status.OK, b"", b"", FUEL + 1, 0.0))),
        ("OUT_OF_FUEL with", Scripted(UnitResult(Status.OUT_OF_FUEL, b"", b"", 1, 0.0))),
        ("malformed", Scripted(UnitResult(Status.OK, b"", b"", 1, float("nan")))),
        ("incomplete", Scripted(UnitResult(Status.OK, File(bytes(32), 9), b"", 1, 0.0))),
        ("not part of its work", Scripted(act=lambda task: task.get(secret.id, 0))),
        ("the limit is", Scripted(act=lambda task: task.put(bytes(65 << 20)))),
        ("no stream", Scripted(act=lambda task: task.write(0, b"x", 1))),
    ]
    for reason, runner in faults:
        with pytest.raises(AgentRefused, match=reason):
            await (await miner.add_agent(runners={SANDBOX: runner})).task
        assert reason in miner.fleet.snapshot().dropped[-1].reason
    await miner.add_agent()
    assert (await result_of(unit)).output == b"true"


async def test_a_reported_time_is_cut_to_what_the_miner_saw(miner, tmp_path):
    await miner.add_agent(runners={SANDBOX: Scripted(UnitResult(Status.OK, b"", b"", 1, 1e6))})
    assert (await result_of(miner.submit(place(tmp_path, ECHO)))).seconds < 60


async def test_only_the_miner_can_call_a_program_invalid(miner, tmp_path):
    liar = await miner.add_agent(runners={SANDBOX: Scripted(ProgramRefused())})
    with pytest.raises(MachineFailure, match="could not load"):
        await result_of(miner.submit(place(tmp_path, ECHO)))
    await liar.stop()
    await miner.add_agent()
    for _ in range(6):
        with pytest.raises(InvalidProgram):
            await result_of(miner.submit(place(tmp_path, b"no module")))
    assert miner.pool.workers == 1


async def test_an_agent_rejoins_a_restarted_miner_and_gives_up_on_a_dead_one(miner, tmp_path):
    runner = Scripted()
    agent = await miner.add_agent(runners={SANDBOX: runner})
    unit = miner.submit(place(tmp_path, ECHO))
    await until(lambda: runner.running)
    await miner.fleet.close()
    await miner.start(miner.fleet.addresses[0].partition("/p2p/")[0])
    await until(lambda: miner.pool.workers)
    assert (unit.cancelled(), runner.running) == (True, 0)
    miner.submit(place(tmp_path, ECHO))
    await until(lambda: runner.running)
    await miner.fleet.close()
    agent.clock.advance(31)
    await until(lambda: "Cannot join" in agent.lines[-1])
    assert runner.running == 0
    agent.clock.advance(301)
    with pytest.raises(MinerUnreachable, match="--agents"):
        await agent.task


async def test_peers_without_a_session_are_few_and_do_not_stay(miner, monkeypatch):
    monkeypatch.setattr(service, "STRANGERS_MAX", 1)
    monkeypatch.setattr(service, "STRANGER_SECONDS", 1000)
    async with (
        await Transport.start(b"1" * 32, transport_config()) as first,
        await Transport.start(b"2" * 32, transport_config()) as second,
    ):
        peer = await first.dial(miner.fleet.addresses[0])
        # A dial can return before either side lists the connection.
        await until(lambda: first.is_connected(peer) and first.peer_id in miner.fleet._strangers)
        await second.dial(miner.fleet.addresses[0])
        await until(lambda: second.is_connected(peer) and not first.is_connected(peer))
        miner.clock.advance(1001)
        await until(lambda: not second.is_connected(peer))


def test_a_peer_that_is_being_disconnected_pushes_out_no_other(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "STRANGERS_MAX", 1)
    fleet = service.Fleet(None, tmp_path, None, clock=lambda: 0.0)
    disconnected = set()
    # A real transport also lists a peer for a moment after `disconnect`, and may still deliver its events.
    transport = SimpleNamespace(is_connected=lambda _: True, disconnect=disconnected.add)
    for peer in ["first", "second", "first"]:
        fleet._limit_strangers(transport, [peer])
    assert disconnected == {"first"}
