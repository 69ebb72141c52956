"""A requester's options, prices and placing for GPUs."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from noria import NativeExecutor, NoMachine, RunChanged
from noria.jail.gpus.prices import gpu_prices
from noria.jail.mounts import view
from noria.jail.protocol.calls import split_input
from noria.market.messages import Shape
from noria.native import local
from noria.native.detached.scheduler import machine_seconds
from noria.native.limits import NativeCallOptions
from noria.native.thread import NativeJobThread
from noria.work.files.manifest import Entry, Folder
from noria.work.files.source import FolderSource
from tests.native.fake_miners import GIB, Miner, Submitted, call_of, ended, native_job
from tests.native.jails import require_jail
from tests.native.virtual_jobs import virtual


def miner_with(number, *sizes, price=16):
    miner = Miner(number, cores=4)
    shape = Shape(4, 64 * GIB, tuple(size * GIB for size in sizes))
    miner.machine = replace(miner.machine, shapes=(shape,), gpus=len(sizes), gpu_cores=price)
    return miner


@pytest.mark.parametrize(
    "options",
    [
        {"gpus": -1},
        {"gpus": True},
        {"gpus": 0.5},
        {"gpu_memory": "8 GiB"},
        {"gpu_price": 16},
        {"gpu_memory": 24, "gpus": 1},
        {"gpu_price": 0, "gpus": 1},
    ],
)
def test_a_bad_option_is_named(options):
    with pytest.raises(ValueError, match=f"^{next(iter(options))} "):
        NativeExecutor(**options)


async def test_the_price_is_the_lowest_that_suffices_unless_a_miner_has_kept_the_call():
    machines = [Miner(1).machine, miner_with(2, 8, price=5).machine, miner_with(3, 80, price=40).machine]
    call = call_of(gpus=1, is_resumable=True)
    assert gpu_prices(machines, call, 2)[0] == 40
    assert gpu_prices(machines, replace(call, gpu_memory_bytes=9 * GIB), 1) == [40]
    assert gpu_prices([], call, 1) == [1]
    assert gpu_prices([miner_with(4, 8, price=128).machine], call, 1) == [128]
    assert gpu_prices([miner_with(4, 8, price=129).machine], call, 1) == [1]
    settings = SimpleNamespace(choice=SimpleNamespace(replicas=1))
    sleepers = SimpleNamespace(offers=[miner_with(5, 96, price=3).machine])
    job = SimpleNamespace(_machines=machines, _sleepers=sleepers, settings=settings)

    def price(call):
        unit = NativeJobThread.priced_unit(job, call, lambda call: Submitted(call).unit)
        return split_input(unit.parts[0].data)[0].gpu_cores

    assert price(call) == 5
    assert price(replace(call, gpu_memory_bytes=90 * GIB)) == 3
    machines[2].kept.append(Submitted(replace(call, gpu_cores=40)).unit.unit_id)
    assert price(call) == 40
    assert price(replace(call, nonce=b"other")) == 5

    def touched(call):
        unit = Submitted(call, present).unit
        unit.earlier_folders = lambda: [earlier]
        return unit

    earlier, present = (FolderSource(Folder([Entry(name, 0, ())]), {}) for name in ("earlier", "present"))
    machines[2].kept.append(kept := Submitted(replace(call, gpu_cores=40), earlier).unit.unit_id)
    assert NativeJobThread.priced_unit(job, call, touched).unit_id == kept


@virtual
async def test_calls_go_to_free_gpus_that_are_large_and_cheap_enough():
    miners = Miner(1), miner_with(2, 8, 80), miner_with(3, 80), miner_with(4, 80, price=17)
    large = {"limit": 60, "gpus": 1, "gpu_cores": 16, "gpu_memory_bytes": 9 * GIB}
    async with native_job(*miners) as world:
        await world.run(*(call_of(10, **large) for _ in range(4)))
        assert [(len(each.begun), each.most_running) for each in miners] == [(0, 0), (2, 1), (2, 1), (0, 0)]
        (cheap,) = await world.run(call_of(**large | {"gpu_cores": 1}))
        assert isinstance(cheap.error, NoMachine)
        assert "has 0 GPUs (needed: 1;" in str(cheap.error)
        assert "17 cores for a GPU, not 1" in str(cheap.error)
    assert machine_seconds(call_of(**large), miners[1].machine) == 60


@virtual
async def test_only_a_call_without_gpus_overtakes_one_that_waits_for_them():
    miner = miner_with(1, 8, 8)
    calls = [call_of(10, limit=60, gpus=gpus, gpu_cores=16 * bool(gpus)) for gpus in (1, 2, 1, 0)]
    async with native_job(miner) as world:
        await ended(world.submit(*calls))
    assert miner.begun == [calls[index].nonce for index in (0, 3, 1, 2)]


@pytest.mark.long
def test_a_result_without_a_gpu_is_not_reused_for_a_call_with_one(hardware, request, tmp_path):
    require_jail()
    request.addfinalizer(local._own_gpus.cache_clear)
    hardware.nvidia(0)
    with NativeExecutor.local(resume=tmp_path / "run") as executor:
        executor.submit_command(["ls", "/dev"]).result()
    with (
        NativeExecutor.local(resume=tmp_path / "run", gpus=1) as executor,
        pytest.raises(RunChanged, match="GPUs"),
    ):
        executor.submit_command(["ls", "/dev"]).result()


@pytest.mark.long
def test_a_local_view_gets_gpus(hardware, request):
    def look(_=None):
        return [path.name for path in Path("/dev").glob("nvidia?")]

    require_jail()
    request.addfinalizer(local._own_gpus.cache_clear)
    with pytest.raises(ValueError, match="no GPU was found"):
        NativeExecutor.local(gpus=1)
    hardware.nvidia(0)
    hardware.nvidia(1, mib=24564, display="Enabled")
    with NativeExecutor.local(memory="256 MiB") as executor:
        view = executor.options(gpus=1, gpu_memory="24 GB")
        assert list(view.map(look, range(2))) == [["nvidia1"]] * 2
        for refused in {"gpus": 3}, {"gpu_memory": "24 GiB"}, {"gpu_price": 3}:
            with pytest.raises(ValueError, match=f"^{next(iter(refused))} "):
                view.options(**refused)
        if len(os.sched_getaffinity(0)) > 1:
            sleepers = [view.submit_command(["sleep", "100"]) for _ in range(2)]
            assert view.options(gpus=0).submit(look).result(60) == []
            assert not sleepers[1].running()
            executor.shutdown(stop_running=True)


@pytest.mark.parametrize(
    ("options", "gibibytes"),
    [({}, 4), ({"cores_per_call": 4}, 8), ({"memory": "1 GiB"}, 1), ({"machine_bytes": 3 * GIB}, 3)],
)
def test_the_default_memory_lets_cuda_start(options, gibibytes):
    assert NativeCallOptions(gpus=1, **options).header().memory_bytes == gibibytes * GIB


def test_calls_find_nvidia_s_compiler(tmp_path, monkeypatch):
    (tmp_path / "nvcc").touch(0o755)
    monkeypatch.setattr(view, "CUDA_PROGRAMS", str(tmp_path))
    monkeypatch.setattr(view.View, "has_command", lambda *_: True)
    assert "nvcc" in view.View([], [], []).commands()
