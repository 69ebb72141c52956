"""Native calls on agents, in real jails."""

import os
import random
import signal
from contextlib import closing
from pathlib import Path

import pytest

from noria._core import MachineFailure
from noria.cluster.messages import Offer
from noria.cluster.miner.places import RESTART
from noria.cluster.native import machine, roster, runner
from noria.cluster.native.messages import NATIVE
from noria.cluster.native.work import WAITING
from noria.jail.process import JailInterrupted
from noria.jail.protocol.outputs import pack_output, split_output, spooled
from noria.jail.restarts import INTERRUPTED
from noria.market.call_usage import usage_in
from noria.native.functions import NativeFunction
from noria.native.values.stored import with_values
from noria.work.files.manifest import CHUNK_BYTES, EMPTY_FOLDER, Entry, Folder
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from tests.cluster.harness import result_of, until
from tests.cluster.native.child_processes import children_of
from tests.cluster.native.world import FEATURES, GIB, PYTHON, Scripted, a_call, a_world, returned
from tests.native.jails import UNTIL_BILLED, Bench, announce_billing

pytestmark = pytest.mark.slow


def a_folder(path, data):
    chunks = tuple(blob_id(data[at : at + CHUNK_BYTES]) for at in range(0, len(data), CHUNK_BYTES))
    path.write_bytes(data)
    return spooled(Folder([Entry(path.name, len(data), chunks)]), path)


@pytest.mark.long
async def test_a_large_argument_and_its_result_pass_through_an_agent(world, tmp_path):
    data = random.Random(1).randbytes(CHUNK_BYTES + 5)
    sent = NativeFunction(bytes.swapcase).call((data,))
    given = a_call(python=PYTHON), memoryview(b"".join(sent.pieces)), with_values(None, sent.values)
    run = world.machine.start(0, *given, tmp_path / "spool", lambda *_: None, b"boss", lambda: True)
    await world.add_agent()
    stdout, files = split_output((await result_of(run)).output)
    assert sent.decode(stdout, files=spooled(files, tmp_path / "spool")) == data.swapcase()


async def test_files_large_outputs_and_variables_travel(world, tmp_path):
    data = random.Random(1).randbytes(2 * CHUNK_BYTES + 5)
    script = "cat in; cp in a; cp in b; echo $WORD > c"
    run = world.start(script, files=a_folder(tmp_path / "in", data), env=(("WORD", "hello"),))
    assert (run.is_waiting, run.note) == (True, WAITING)
    await world.add_agent()
    assert await returned(run) == (data, {"a": data, "b": data, "c": b"hello\n"})
    assert run.spool.stat().st_size == len(data) + 6
    assert not list(tmp_path.glob("jails-*/spool-*"))


@pytest.mark.long
async def test_a_jail_stays_warm_for_its_owner_alone_and_takes_a_large_payload(world):
    await world.add_agent()
    source = f"# {'x' * 1_500_000}\nimport sys\nsys.calls = result = getattr(sys, 'calls', 0) + 1"
    counts = [(await returned(world.start(source, python=PYTHON, owner=owner)))[0] for owner in (1, 1, 2)]
    assert counts == [b"1", b"2", b"1"]


@pytest.mark.long
async def test_a_checkpoint_goes_out_and_returns_at_the_time_limit(world, tmp_path):
    await world.add_agent()
    script = "cat state > new; echo 2 >> new; mv new state; sleep 100"
    run = world.start(script, files=a_folder(tmp_path / "state", b"1"), checkpoint="state", seconds=1)
    assert await returned(run) == (b"it ran for more than 1 s", {"state": b"12\n"})
    assert run.result().status is Status.OUT_OF_FUEL
    assert usage_in(run.result().log).peak_memory_bytes > 0


@pytest.mark.long
async def test_a_checkpoint_folder_returns_after_the_signal(world):
    await world.add_agent()
    script = "trap 'echo 1 > run/a; echo 2 > run/b; exit 1' USR1; sleep 100 & wait"
    run = world.start(script, checkpoint="run/", seconds=60, signal="USR1", signal_seconds=59)
    reason, files = await returned(run)
    assert (reason, files["run/a"], files["run/b"]) == (b"exit code 1", b"1\n", b"2\n")


@pytest.mark.long
async def test_the_log_is_live_and_cancelling_frees_the_agent(world):
    await world.add_agent()
    run = world.start("echo begun >&2; sleep 100")
    await until(lambda: run.log() == b"begun\n")
    assert (run.is_waiting, run.note) == (False, "")
    run.stop()
    assert await returned(world.start("echo next")) == (b"next\n", {})
    assert run.cancelled()


@pytest.mark.long
async def test_a_lost_attempt_leaves_no_time_and_no_bytes_in_the_result(world):
    first = await world.add_agent(Scripted(file=b"leftover"))
    run = world.start("echo again >&2; echo data > new")
    await until(run.log)
    world.cluster.clock.advance(20)
    await first.stop()
    await until(lambda: run.is_waiting)
    await world.add_agent()
    assert await returned(run) == (b"", {"new": b"data\n"})
    assert run.result().milliseconds < 20_000
    assert run.log().startswith(b"scripted" + RESTART)


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "fields"),
    [
        ("kill $$", {}),
        ("has_succeeded = False", {"python": PYTHON}),
        (f"{UNTIL_BILLED}; trap 'echo partial; exit 0' TERM; kill $$", {}),
    ],
)
async def test_a_call_that_dies_just_before_its_agent_counts_as_preempted(world, monkeypatch, script, fields):
    ends = []
    follow = runner.follow

    async def note_end(*arguments):
        ends.append(await follow(*arguments))
        return ends[-1]

    monkeypatch.setattr(runner, "follow", note_end)
    monkeypatch.setattr(runner, "HOLD_SECONDS", 100)
    monkeypatch.setattr(runner, "HOLD_SHARE", 10_000)
    monkeypatch.setattr(runner, "CHILDREN_HOLD_SECONDS", 0)
    first = await world.add_agent()
    announce_billing(monkeypatch, 20)
    run = world.start(script, **fields)
    await until(lambda: ends)
    await world.add_agent(Scripted(pack_output(b"second", EMPTY_FOLDER)))
    await first.stop()
    assert await returned(run) == (b"second", {})


async def test_a_call_that_ends_its_jail_each_time_gets_three_free_runs(world):
    class Interrupted(Scripted):
        async def run(self, task):
            self.tasks.append(task)
            raise JailInterrupted(f"{INTERRUPTED}the machine ran out of memory)")

    await world.add_agent(agent := Interrupted())
    with pytest.raises(MachineFailure, match=r"out of memory.*3 times"):
        await returned(world.start("true"))
    assert len(agent.tasks) == 3


@pytest.mark.long
async def test_a_sigterm_for_the_jail_alone_repeats_the_call_on_its_only_agent_despite_status_0(
    world, monkeypatch
):
    monkeypatch.setattr(runner, "HOLD_SECONDS", 0)
    # After a long run, the agent gives the call back instead of restarting it.
    monkeypatch.setattr("noria.jail.restarts.LOST_SECONDS_MAX", 0)
    monkeypatch.setattr("noria.jail.restarts.PAUSES_SECONDS", (0,))
    await world.add_agent()
    script = "trap 'echo partial; exit 0' TERM; echo begun >&2; sleep 100 & wait"
    run = world.start(script)
    await until(run.log)

    def processes():
        workers = [each for bubblewrap in children_of(os.getpid()) for each in children_of(bubblewrap)]
        return [
            (worker, call)
            for worker in workers
            for call in children_of(worker)
            if script.encode() in Path(f"/proc/{call}/cmdline").read_bytes()
        ]

    ((worker, call),) = processes()
    os.kill(worker, signal.SIGTERM)
    os.kill(call, signal.SIGTERM)
    await until(lambda: run.log().count(b"begun") == 2)
    ((_, call),) = processes()
    os.kill(call, signal.SIGTERM)
    assert await returned(run) == (b"partial\n", {})


@pytest.mark.long
async def test_a_call_cannot_make_itself_free_with_a_sigterm(world):
    await world.add_agent()
    run = world.start("trap 'echo caught; exit 0' TERM; kill 1 $$; echo blocked")
    assert await returned(run) == (b"caught\n", {})


@pytest.mark.long
async def test_more_files_than_the_miner_keeps_fail_the_call_and_drop_no_agent(world, monkeypatch):
    monkeypatch.setattr(world.machine, "_put_bytes_max", 4)
    await world.add_agent()
    run = world.start("printf 12345 > new")
    await until(lambda: run.done() or world.cluster.fleet.snapshot().dropped)
    assert not world.cluster.fleet.snapshot().dropped
    with pytest.raises(MachineFailure, match="5 bytes, but this miner takes 4"):
        await result_of(run)
    assert await returned(world.start("printf 1234 > new")) == (b"", {"new": b"1234"})


@pytest.mark.long
async def test_an_agent_that_omits_a_file_is_dropped_and_the_call_runs_again(world, tmp_path):
    await world.add_agent(Scripted(pack_output(b"", a_folder(tmp_path / "new", b"data").folder)))
    run = world.start("printf data > new")
    await until(lambda: world.cluster.fleet.snapshot().dropped)
    assert "0 bytes of a call's files, not 4" in world.cluster.fleet.snapshot().dropped[0].reason
    await world.add_agent()
    assert await returned(run) == (b"", {"new": b"data"})


@pytest.mark.parametrize("has_spare", [False, True])
async def test_an_orphan_gets_no_second_machine(world, has_spare):
    orders = ["one"]
    scripted = Scripted()
    first = await world.add_agent(scripted)
    run = world.start(is_wanted=lambda: bool(orders))
    await until(run.log)
    orders.clear()
    if has_spare:
        await world.add_agent(scripted)
    await first.stop()
    with pytest.raises(MachineFailure):
        await result_of(run)
    assert len(scripted.tasks) == 1


async def test_a_call_goes_to_one_agent_that_has_everything_and_blocks_no_other(world):
    small = Scripted(pack_output(b"small", EMPTY_FOLDER))
    large = Scripted(pack_output(b"large", EMPTY_FOLDER))
    await world.add_agent(small, cores=2, gpus=(8 * GIB,))
    await world.add_agent(small, cores=2, gpus=(24 * GIB,), lifetime_seconds=170)
    run = world.start(cores=2, gpus=1, gpu_memory_bytes=16 * GIB, gpu_cores=16)
    assert (await returned(world.start()))[0] == b"small"
    await world.add_agent(large, cores=2, gpus=(8 * GIB, 24 * GIB))
    assert (await returned(run))[0] == b"large"
    assert large.tasks[0].gpus == (1,)


async def test_a_call_fails_once_no_machine_is_expected_for_it(world, monkeypatch):
    agent = await world.add_agent(Scripted())
    await until((world.folder / "roster").exists)
    await agent.stop()
    assert [place.count for place in world.machine.places()] == [0]
    monkeypatch.setattr(machine, "UNFIT_SECONDS", 0)
    monkeypatch.setattr(roster, "REMEMBER_SECONDS", 0)
    with pytest.raises(MachineFailure, match="noria agent --native"):
        await result_of(world.start())


@pytest.mark.long
async def test_the_miner_s_own_jail_is_one_more_machine(tmp_path):
    own = Offer("own", 1, GIB, frozenset({NATIVE}), features=FEATURES)
    with closing(Bench(tmp_path / "own").machine) as local:
        async with a_world(tmp_path, own, local) as world:
            run = world.start("echo begun >&2; sleep 100")
            await until(run.log)
            run.stop()
            assert await returned(world.start("echo here > new")) == (b"", {"new": b"here\n"})
            assert run.cancelled()
