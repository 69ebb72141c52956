"""Stand-in GPUs in the real jail."""

import os
import time
from contextlib import ExitStack, closing, nullcontext
from types import SimpleNamespace

import pytest

from noria._core import MachineFailure
from noria.jail import process, scopes
from noria.jail.gpus import claims
from noria.jail.gpus.builds import check_builds
from noria.jail.gpus.discovery import find_gpus
from noria.jail.packages import Packages
from noria.jail.protocol.calls import Call
from noria.jail.protocol.outputs import split_output
from tests.jail.shown.projects import HeldLink, ProjectBench
from tests.native.conda.channel import Channel
from tests.native.jails import Bench
from tests.node.networks import wait_for

LOOK = (
    "for n in /dev/nvidia* /dev/kfd /dev/dri/*; do test -c $n && head -c1 <>$n >&2 && basename $n; done; "
    "cat /sys/bus/pci/devices/*/label; echo $CUDA_VISIBLE_DEVICES"
)


@pytest.fixture
def new_bench(tmp_path):
    def make(name="machine", **settings):
        bench = Bench(tmp_path / name, gpus=find_gpus("all"), **settings)
        stack.callback(bench.machine.close)
        return bench

    with ExitStack() as stack:
        yield make


def start(bench, gpus, script=LOOK, **fields):
    call = Call(1, 1 << 28, 60, b"", **{"command": ("sh", "-c", script), "gpus": len(gpus)} | fields)
    return bench.machine.start(0, call, memoryview(b""), None, bench.spool, gpus=gpus)


def words(run):
    return set(split_output(run.result(60).output)[0].decode().split())


def test_a_call_sees_only_its_own_gpu_and_the_next_call_none(hardware, new_bench):
    hardware.nvidia(5)
    hardware.nvidia(2)
    bench = new_bench()
    shared = {"nvidiactl", "nvidia-uvm"}
    assert words(start(bench, [])) == set()
    assert words(start(bench, [1])) == {*shared, "nvidia2", "card-a1", "0"}
    assert words(start(bench, [])) == set()
    widened = start(bench, [0], env=(("CUDA_VISIBLE_DEVICES", "0,1"),))
    assert words(widened) == {*shared, "nvidia5", "card-a0", "0,1"}
    assert {"nvidia2", "nvidia5", "0,1"} < words(start(bench, [0, 1]))
    with pytest.raises(MachineFailure, match="reserved 0 of 1 GPUs"):
        words(start(bench, [2]))


def test_a_call_finds_its_gpus_and_their_bridges_as_nccl_does_but_no_other_device(hardware, new_bench):
    switch = "0000:00:01.0/0000:01:00.0"
    hardware.bridges = {0xA0 + n: f"{switch}/0000:02:0{n}.0/" for n in range(4)}
    for minor in range(3):
        hardware.nvidia(minor)
    disk = hardware.root / hardware.card(0xA3)
    driver = hardware.place("sys/bus/pci/drivers/nvidia/bind").parent
    for device in list(hardware.root.glob("sys/devices/**/0000:*.0")):
        (device.parent / "pci_bus" / device.name[:7]).mkdir(parents=True, exist_ok=True)
        for name in "class", "config":
            (device / name).write_text(f"{name}-{device.name[5:10]}\n")
        if (device / "label").exists() and device != disk:
            (device / "driver").symlink_to(driver)
            (driver / device.name).symlink_to(device)
    script = "cat /sys/class/pci_bus/*/../../*.0/class /sys/class/pci_bus/*/../../*.0/config"
    bridges = {"class-00:01", "class-01:00", "class-02:00", "class-02:01"}
    own = {"class-a0:00", "config-a0:00", "class-a1:00", "config-a1:00"}
    assert words(start(new_bench(), [0, 1], script)) == {*bridges, *own, "class-a2:00"}


@pytest.mark.long
def test_a_call_in_the_project_view_has_its_gpu_and_pays_for_its_waits(hardware, tmp_path):
    hardware.nvidia(2)
    bench = ProjectBench(tmp_path / "machine", tmp_path / "study", gpus=find_gpus("all"))
    with closing(bench.machine):
        (bench.root / "slow").write_text("late")
        command = "sh", "-c", f"{LOOK}; cat slow"
        call = Call(1, 1 << 28, 60, b"", command, gpus=1, folder=str(bench.root), project=bench.source.roots)
        link = HeldLink(bench.source)
        run = bench.machine.start(0, call, memoryview(b""), None, bench.spool, gpus=[0], project=link)
        assert link.is_asked.wait(60)
        time.sleep(1.5)
        link.release()
        assert {"nvidia2", "late"} < words(run)
        assert run.result().milliseconds > 1200


@pytest.mark.long
def test_an_amd_call_sees_only_its_render_node(hardware, new_bench):
    hardware.amd(1)
    hardware.amd(2)
    assert words(start(new_bench(), [1])) == {"kfd", "renderD129", "card-2"}


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="only root drops its groups")
def test_the_jail_of_root_keeps_the_group_of_a_node_but_never_its_own(hardware, new_bench):
    hardware.amd(1)
    bench = new_bench()
    node = hardware.place("dev/kfd")
    node.unlink()
    node.write_text("open")
    node.chmod(0o660)
    for group, expected in (4242, {"open"}), (0, set()):
        os.chown(node, 0, group)
        assert words(start(bench, [0], "cat /dev/kfd; true")) == expected


@pytest.mark.long
def test_a_call_waits_while_another_has_its_gpu(hardware, new_bench):
    hardware.nvidia(0)
    bench = new_bench()
    with claims.claim_gpus(find_gpus("all"), pytest.fail):
        run = start(bench, [0])
        stopped = start(bench, [0])
        wait_for("the note", lambda: "waiting for a GPU" in run.note, 60)
        stopped.stop()
        wait_for("the stop", stopped.cancelled, 60)
        assert not run.done()
    assert "nvidia0" in words(run)


@pytest.mark.long
def test_nobody_gets_the_gpu_of_a_jail_that_survives(hardware, new_bench, monkeypatch):
    hardware.nvidia(0)
    bench = new_bench()
    kill = process.Jail.kill
    monkeypatch.setattr(process.Jail, "kill", lambda jail: not kill(jail))
    words(start(bench, [0]))
    with pytest.raises(MachineFailure, match="could not be killed"):
        words(start(bench, [0]))
    claims._stuck.popitem()[1].close()


def test_a_build_that_would_ignore_the_gpu_is_refused(hardware, new_bench):
    hardware.amd(1)
    site = hardware.place("site")
    hardware.place("site/torch/version.py").write_text(
        "cuda: Optional[str] = '12.8'\nhip: Optional[str] = None\n"
    )
    bench = new_bench(installer=SimpleNamespace(folder=site, use=lambda *_: nullcontext(site)))
    with pytest.raises(MachineFailure, match=r"cannot use this AMD GPU.*PyTorch"):
        words(start(bench, [0], command=(), python=bench.machine.pythons[0], packages=("torch==2.8.0",)))
    hardware.nvidia(0)
    cards = find_gpus("all")
    check_builds(site, cards)
    (site / "torch").rename(site / "jaxlib")
    with pytest.raises(MachineFailure, match="JAX's plugin"):
        check_builds(site, cards)
    hardware.place("site/jax_plugins/xla_cuda12").mkdir()
    check_builds(site, cards)


@pytest.mark.long
def test_a_conda_environment_must_suit_the_gpus_of_each_call(hardware, new_bench, tmp_path):
    pytest.importorskip("rattler")
    hardware.nvidia(0)
    hardware.nvidia(1, capability="7.0")
    with Channel(tmp_path / "channels") as channel:
        packages = Packages(tmp_path / "packages", 1 << 30, reserve_bytes=1)
        bench = new_bench(installer=packages, reserve_bytes=1, conda_channels={channel.name: channel.url})
        lock = (channel.add("a", depends=["__cuda >=13"], constrains=["__cuda_arch >=7.5"]),)
        assert words(start(bench, [0], "a", conda=lock)) == words(start(bench, [], "a", conda=lock)) != set()
        with pytest.raises(MachineFailure, match=r"__cuda_arch >=7\.5, but this machine has 7\.0"):
            words(start(bench, [1], "a", conda=lock))
        files = {"lib/python3.12/site-packages/torch/version.py": "cuda: Optional[str] = None\n"}
        with pytest.raises(MachineFailure, match=r"PyTorch was built without CUDA.*pytorch-gpu"):
            words(start(bench, [0], conda=(channel.add("pytorch", files=files),)))


def test_the_jails_of_a_batch_job_get_no_scope(hardware, monkeypatch):
    hardware.program("systemd-run", "echo works")
    monkeypatch.setattr(scopes, "SYSTEMD", hardware.root)
    assert scopes._try_scope.__wrapped__() == "works\n"
    monkeypatch.setenv("SLURM_JOB_ID", "7")
    assert scopes._try_scope.__wrapped__() is None
