"""What Noria assumes about the real PyTorch on a machine with a GPU. No GPU takes part."""

import inspect
from dataclasses import replace
from pathlib import Path

import pytest

from noria import NativeExecutor
from noria._core import MachineFailure
from noria.jail.gpus.builds import check_builds
from noria.jail.gpus.devices import Gpu
from tests.native.jails import require_jail

torch = pytest.importorskip("torch")


@pytest.mark.skipif(torch.version.cuda is None, reason="it needs a build for CUDA")
def test_the_files_of_a_build_tell_its_cuda_and_its_oldest_architecture(tmp_path):
    (tmp_path / "torch").symlink_to(Path(torch.__file__).parent)
    oldest = int(torch._C._cuda_getArchFlags().split()[0].removeprefix("sm_"))
    cuda = int(torch.version.cuda.partition(".")[0])
    gpu = Gpu("NVIDIA", "", "", 0, "", "", cuda_major=cuda, capability=oldest)
    check_builds(tmp_path, [gpu])
    with pytest.raises(MachineFailure, match="the driver has only"):
        check_builds(tmp_path, [replace(gpu, cuda_major=cuda - 1)])
    with pytest.raises(MachineFailure, match="no code for its architecture"):
        check_builds(tmp_path, [replace(gpu, capability=oldest - 1)])


def waiting_seed(_):
    """Return the seed that PyTorch would give to each GPU at CUDA's start."""
    callback, _ = torch.cuda._lazy_seed_tracker.manual_seed_all_cb
    return inspect.getclosurevars(callback).nonlocals["seed"]


@pytest.mark.filterwarnings("ignore:the initializer's seed")
def test_each_call_gives_its_gpus_a_new_seed():
    require_jail()
    with NativeExecutor.local(1, initializer=torch.manual_seed, initargs=(0,)) as executor:
        assert len({0, *executor.map(waiting_seed, range(2), chunksize=1)}) == 3
