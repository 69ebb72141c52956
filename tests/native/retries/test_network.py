"""Views, maps, retries, checkpoints and folders on real miners: one with one core, and one with two."""

import importlib
import itertools
import math
import os
import random
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from noria import BudgetSpent, Executor, NativeExecutor, NoMachine, OutOfFuel, Pool
from noria.account.jobs.progress import progress_values
from noria.account.jobs.store import failure_values, usage_values
from noria.account.wallet import open_wallet
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.market.requester.journal import JobJournal
from noria.native.assignment import attempts
from noria.native.backend import NativeBackend
from noria.native.future import NativeFuture
from noria.node.config_sources import load_config
from noria.node.devnet.processes import kill_node, running, start_nodes
from noria.node.devnet.settings import change_settings
from noria.node.services.market import unlock_account
from noria.primitives.addresses import checksum_address
from tests.cli.market_network import User
from tests.client.runtime import python_runtime
from tests.conftest import REPOSITORY
from tests.market.processes import has_blocks
from tests.native.folder.differential import assert_like_home
from tests.native.jails import require_jail
from tests.node.networks import make_quick_network, started, wait_for

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
SECONDS = 300
SMALL = {"budget": "20 NOR", "memory": "256 MiB", "time_limit": 100}


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    def make():
        network = make_quick_network(home / "network", 2)
        for name, value in User(network, home).environment.items():
            patch.setenv(name, value)
        change_settings(
            network,
            {"job_workers": 1, "native": True, "native_for": [checksum_address(open_wallet().address)]},
        )
        change_settings(replace(network, nodes=network.nodes[1:]), {"job_workers": 2})
        return network

    require_jail()
    python_runtime()
    home = tmp_path_factory.mktemp("retries")
    with pytest.MonkeyPatch.context() as patch, started(make) as network:
        yield network


@pytest.fixture
def miners(network, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    if stopped := [node for node in network.nodes if not running(network, node)]:
        start_nodes(network, stopped)
    wait_for("blocks", lambda: all(has_blocks(node, 1) for node in network.nodes), SECONDS)
    return [unlock_account(load_config(network.config(node), {}, {})[0]).address for node in network.nodes]


@pytest.mark.soak
@pytest.mark.filterwarnings("ignore:the first call cannot run")
def test_calls_of_all_sizes_share_a_job_whose_budget_ends_the_retries(miners):
    with NativeExecutor("0.12 NOR", miners=miners, memory="128 MiB", time_limit=5) as executor:
        huge = executor.options(cores_per_call=3).submit_command(["true"])
        large = executor.options(cores_per_call=2).submit_command(["true"])
        assert isinstance(huge.exception(), NoMachine)
        assert large.result() == b""
        assert len(executor.stats().assignments) == 2
        view = executor.options(cores_per_call=2, retries=1000, checkpoint="state")
        failing = view.submit_command(
            ["sh", "-c", "(cat state; printf x) > new; mv new state; sleep .2; false"]
        )
    assert isinstance(failing.exception(), BudgetSpent)
    assert failing.checkpoint.read_text() == "x" * failing.attempts
    assert (
        large.cost < large.cost + failing.cost == int(executor.stats().spent) <= int(executor.stats().budget)
    )


@pytest.mark.soak
def test_the_journal_counts_only_the_last_attempt_as_a_failure(miners):
    def work(name, failures):
        state = Path("state").read_text() if Path("state").exists() else ""
        Path("new").write_text(state + "x")
        Path("new").replace("state")
        if len(state) < failures:
            raise ValueError(f"{name} {len(state)}")

    options = {"memory": "256 MiB", "time_limit": 60, "retries": 1, "checkpoint": "state"}
    with NativeExecutor("10 NOR", miners=miners, **options) as executor:
        futures = [executor.submit(work, "lucky", 1), executor.submit(work, "hopeless", 2)]
    assert (futures[0].result(), [each.attempts for each in futures]) == (None, [2, 2])
    with closing(JobJournal()) as journal:
        values = failure_values(journal, journal.jobs()[0], print)
        usage = usage_values(journal, journal.jobs()[0])
        shown = progress_values(journal.jobs()[0])
    assert (shown["done"], shown["units"], shown["retried"]) == (2, 2, 2)
    assert usage["attempts"] == 4
    assert usage["peak_memory_bytes"] >= futures[1].peak_memory_bytes > 1 << 20
    assert usage["cpu_seconds"] > sum(each.cpu_seconds for each in futures) > 0
    assert values["done_but_failed"] == 1
    assert values["first_failure"].startswith("ValueError: hopeless 1 (")
    assert "lucky" not in values["first_failure"]


@pytest.mark.parametrize(
    "options",
    [
        {"replicas": 2, "mirror": True},
        pytest.param({"replicas": 2}, marks=pytest.mark.soak),
        pytest.param({"is_resumed": True}, marks=pytest.mark.soak),
        pytest.param({"is_resumed": True, "mirror": True}, marks=pytest.mark.soak),
    ],
    ids=" ".join,
)
def test_everyday_commands_behave_as_at_home_or_noria_says_why(miners, monkeypatch, options):
    Path("project").mkdir()
    monkeypatch.chdir("project")
    assert_like_home(NativeExecutor, miners=miners, **SMALL, **options)


@pytest.mark.parametrize("by", ["resume", "detach"])
def test_a_kept_result_is_found_although_its_file_has_another_time(miners, monkeypatch, by):
    def times_seen(seconds, *words, **options):
        os.utime("data", (seconds, seconds))
        with NativeExecutor(miners=miners[1:], files=["data"], resume="run", **SMALL, **options) as executor:
            futures = [
                executor.submit_command(["sh", "-c", "stat -Lc %Y data; date +%N", word]) for word in words
            ]
        return [future.result().split() for future in futures]

    def unsaved(future, result):
        receive(future, replace(result, release=lambda: None))

    def first_as_released(*arguments):
        return details(*arguments) if next(numbers) else None

    Path("data").write_text(by)
    receive, details, numbers = NativeFuture.receive, NativeBackend._details, itertools.count()
    with monkeypatch.context() as patch:
        # A script that dies leaves its results at the miner, and none in its folder.
        patch.setattr(NativeFuture, "receive", unsaved)
        patch.setattr("noria.native.resume.unit.ResumedUnit.save", lambda *_: None)
        patch.setattr("noria.native.resume.unit.forget_sent", lambda _: None)
        patch.setattr(NativeBackend, "_details", first_as_released)
        earlier = times_seen(1_000, "without details", "touched")
    *kept, new = times_seen(
        2_000, "without details", "touched", "new", detach="1h" if by == "detach" else None
    )
    assert kept == earlier
    assert (kept[1][0], new[0]) == (b"1000", b"2000")


def test_a_view_of_a_verified_job_has_its_own_fuel_limit(miners):
    with Executor(miners=miners) as executor:
        with executor.options(fuel_limit=10**6) as view:
            short = view.submit(abs, -1)
            with pytest.raises(OutOfFuel):
                list(view.map(abs, [-2]))
        assert (type(short.exception()), short.fuel) == (OutOfFuel, 10**6)
        assert executor.submit(abs, -1).result() == 1


def walk(is_slow):
    """Take four steps over more than one chunk of state. A slow call has time for only one."""
    path = Path("run/state")
    path.parent.mkdir(exist_ok=True)
    state = path.read_bytes() if path.exists() else b"\0"
    while state[0] < 4:
        state = bytes([state[0] + 1]) + random.Random(state).randbytes(1_200_000)
        path.write_bytes(state)
        with Path("run/steps").open("a") as steps:
            steps.write(str(state[0]))
        time.sleep(1000 * (is_slow and state[0] < 4))
    return random.Random(state).random(), Path("run/steps").read_text()


def connect(view):
    """Open the job, wait for the larger miner, and return the cost of that."""
    calls = [view.options(cores_per_call=cores).submit_command(["true"]) for cores in (1, 2)]
    assert [call.result() for call in calls] == [b"", b""]
    return sum(call.cost for call in calls)


def kill_during_a_retry(network, future, seconds):
    """Kill the larger miner, which a job prefers, while it runs an attempt that has a checkpoint."""
    victim = network.nodes[1]

    def is_busy():
        log = network.log(victim).read_text()
        return log.rfind("native_call_started") > log.rfind("native_call_ended")

    wait_for("a retry", lambda: future.done() or (future.attempts and is_busy()), seconds, pause=0.05)
    assert not future.done(), future.exception()
    kill_node(network, victim)


@pytest.mark.soak
def test_a_call_outlasts_three_time_limits_and_a_killed_miner(network, miners, monkeypatch):
    monkeypatch.setattr(attempts, "AWAY_SECONDS", (1.0, 1.0))
    with NativeExecutor("5 NOR", miners=miners, memory="256 MiB", output="out") as executor:
        view = executor.options(time_limit=5, retries=3, checkpoint="run")
        opening = connect(view.options(checkpoint=""))
        future = view.submit(walk, True)
        kill_during_a_retry(network, future, SECONDS)
    assert (future.result(), future.attempts) == (walk(False), 4)
    assert Path("out/run/steps").read_text() == "1234"
    assert opening + future.cost == int(executor.stats().spent)
    assert all(each.fuel >= 5 * FUEL_PER_CORE_SECOND for each in executor.stats().assignments)


@pytest.mark.soak
@pytest.mark.timeout(3600)
def test_the_pytorch_example_ends_with_the_weights_of_an_uninterrupted_run(network, miners, monkeypatch):
    torch = pytest.importorskip("torch")
    monkeypatch.syspath_prepend(REPOSITORY / "examples" / "torch")
    example = importlib.import_module("long_training")
    torch.set_num_threads(1)
    began = time.process_time()
    accuracy = example.train(example.STEPS)
    seconds = math.ceil((time.process_time() - began) / 3.5)
    Path(example.CHECKPOINT).unlink()

    with NativeExecutor("50 NOR", miners=miners, memory="1 GiB", output="out") as executor:
        view = executor.options(time_limit=seconds, retries=50, checkpoint=example.CHECKPOINT)
        connect(view.options(checkpoint=""))
        future = view.submit(example.train, example.STEPS)
        kill_during_a_retry(network, future, 1800)
    print(f"time limit: {seconds} s\n{future.log}")
    assert future.result() == accuracy > 0.9
    assert future.attempts > 3
    assert all(each.fuel >= seconds * FUEL_PER_CORE_SECOND for each in executor.stats().assignments)
    weights = [torch.load(path, weights_only=True) for path in ("long.pt", "out/long.pt")]
    torch.testing.assert_close(*weights, rtol=0, atol=0)


@pytest.mark.soak
def test_maps_fill_a_new_job_before_any_call_ends_and_group_short_calls(miners):
    with NativeExecutor("50 NOR", miners=miners, memory="128 MiB", time_limit=SECONDS) as executor:
        pool = Pool(executor=executor)
        results = executor.map(time.sleep, [SECONDS] * 99, timeout=0)
        pool.map_async(time.sleep, [SECONDS] * 99)
        # Each map keeps four units for each of the three cores.
        wait_for("the units", lambda: executor.stats().units == 24, SECONDS)
        pool.terminate()
        with pytest.raises(TimeoutError):
            next(results)
        assert list(executor.map(abs, range(-2000, 0), timeout=SECONDS)) == list(range(2000, 0, -1))
    assert executor.stats().done < 200
