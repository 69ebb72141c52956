"""A stand-in GPU on a real node: from the owner's consent to the requester's bill."""

import os
import subprocess
from pathlib import Path

import pytest

from noria import NativeExecutor, NoMachine, OutOfFuel
from noria.cli.mining.native import NativeOptions
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.primitives.errors import BadArgument
from tests.cli.command import LIMIT_SECONDS, NORIA
from tests.native.jails import require_jail

LIMITS = {"memory": "256 MiB", "time_limit": 30}


def noria(*words):
    """Start a new interpreter, because the shared fork server would miss the stand-ins or keep them."""
    return subprocess.run(
        [*NORIA, *words], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=LIMIT_SECONDS
    )


@pytest.mark.long
def test_gpus_need_their_own_consent(hardware, tmp_path):
    require_jail()
    with pytest.raises(BadArgument, match="need --native"):
        NativeOptions(gpus="all").settings(tmp_path)
    with pytest.raises(BadArgument, match="no GPU was found"):
        NativeOptions(native=True, gpus="all").settings(tmp_path)
    hardware.nvidia(0)
    assert "native_gpus" not in NativeOptions(native=True).settings(tmp_path)
    saved = NativeOptions(native=True, gpus="0").settings(tmp_path)
    assert NativeOptions(native=True).settings(tmp_path, saved)["native_gpus"] == "0"
    assert NativeOptions(native=True, gpus="none").settings(tmp_path, saved)["native_gpus"] == "none"
    assert NativeOptions(native=False).settings(tmp_path, saved)["native_gpus"] is None


@pytest.fixture
def network(hardware, tmp_path, monkeypatch):
    require_jail()
    hardware.nvidia(0)
    hardware.nvidia(1)
    hook = hardware.place("site/sitecustomize.py")
    hook.write_text(f"from noria.jail.gpus import devices\ndevices.ROOT /= {str(hardware.root)!r}\n")
    monkeypatch.setenv("PYTHONPATH", str(hook.parent), prepend=os.pathsep)
    monkeypatch.chdir(tmp_path)
    for name in ("NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "XDG_DATA_HOME", "NORIA_NODE"):
        monkeypatch.setenv(name, str(tmp_path / name))
    command = "network up --native --gpus 1 --gpu-price 5 --nodes 1 --units 1 --dir NORIA_NODE"
    try:
        up = noria(*command.split())
        assert up.returncode == 0, up
        assert "experimental" in up.stderr
        yield
    finally:
        noria("network", "down", "--dir", "NORIA_NODE")


@pytest.mark.soak
@pytest.mark.timeout(600)
def test_calls_retries_and_detached_jobs_get_the_gpu_at_its_price(network):
    def look(_=None):
        return [path.name for path in Path("/dev").glob("nvidia?")]

    with NativeExecutor("100 NOR", **LIMITS) as executor:
        plain = executor.submit(look)
        view = executor.options(gpus=1)
        assert list(view.map(look, [0])) == [["nvidia1"]]
        assert plain.result() == []
        late = view.options(time_limit=1, retries=1).submit_command(["sleep", "9"])
        assert isinstance(late.exception(), OutOfFuel)
        assert (late.attempts, late.fuel) == (2, (1 + 5) * FUEL_PER_CORE_SECOND)
        assert late.cost == 2 * late.fuel * plain.cost // plain.fuel
        with pytest.raises(NoMachine, match="5 cores for a GPU, not 4"):
            view.options(gpu_price=4).submit(look).result()
    slow = ["sh", "-c", "sleep 6; ls /dev/nvidia?"]
    detached = {"gpus": 1, "resume": "sweep", "detach": "1d", **LIMITS}
    with NativeExecutor("100 NOR", **detached) as executor:
        executor.submit_command(slow)
        executor.leave(120)
    with NativeExecutor("100 NOR", **detached) as executor:
        assert executor.submit_command(slow).result() == b"/dev/nvidia1\n"
    command = "job run --native --gpus 1 --gpu-memory 8GB --memory 256MiB --time-limit 30s -- ls /dev"
    done = noria(*command.split())
    assert {"nvidia0", "nvidia1"}.intersection(done.stdout.split()) == {"nvidia1"}, done
