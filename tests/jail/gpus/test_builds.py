"""Which builds of PyTorch a miner refuses for a GPU, and what it reads to decide that."""

import pytest

from noria._core import MachineFailure
from noria.jail.gpus.builds import LIBRARY_BYTES_MAX, check_builds, check_conda_builds
from noria.jail.gpus.discovery import find_gpus

LIBRARY = "site/torch/lib/libtorch_python.so"


def install(hardware, cuda, targets):
    version = f"cuda: Optional[str] = {cuda!r}\nraise SystemExit('the check ran a package')\n"
    hardware.place("site/torch/version.py").write_text(version)
    hardware.place(LIBRARY).write_text(f"\0sm_50\0not sm_50 sm_60\0{targets}\0")


def refusal(hardware):
    try:
        check_builds(hardware.root / "site", find_gpus("all"))
    except MachineFailure as error:
        return str(error)
    return "accepted"


@pytest.mark.parametrize(
    ("cuda", "targets", "driver", "capability", "words"),
    [
        (None, "", "13.0", "8.6", "was built without CUDA"),
        ("13.2", "sm_75 sm_80", "12.8", "8.6", "needs CUDA 13, but the driver has only CUDA 12"),
        ("13.2", "sm_75 compute_120", "13.0", "7.0", "no code for its architecture, sm_70"),
        ("12.6", "sm_50 sm_90a", "13.0", "12.0", "no code for its architecture, sm_120"),
        ("12.6", "sm_50 compute_90", "13.0", "12.0", "accepted"),
        ("13.2", "sm_75 sm_86", "13.0", "8.9", "accepted"),
        ("13.2", "sm_75 sm_86", "Not Found", "[N/A]", "accepted"),
        ("13.2", "", "13.0", "7.0", "accepted"),
    ],
)
def test_a_build_must_suit_the_driver_and_the_card(hardware, cuda, targets, driver, capability, words):
    hardware.nvidia(0, cuda=driver, capability=capability)
    install(hardware, cuda, targets)
    assert words in refusal(hardware)


def test_each_gpu_counts_unless_another_library_may_use_it(hardware):
    hardware.nvidia(0)
    hardware.nvidia(1, capability="6.1")
    install(hardware, "13.2", "sm_75 sm_86")
    assert "sm_61" in refusal(hardware)
    hardware.place("site/onnxruntime/capi/libonnxruntime_providers_cuda.so").touch()
    assert refusal(hardware) == "accepted"


def test_a_conda_environment_is_read_only_within_its_prefix(hardware):
    def is_refused(wheels=(), needs_cuda=False):
        try:
            check_conda_builds(hardware.root / "prefix", wheels, find_gpus("all"), needs_cuda=needs_cuda)
        except MachineFailure:
            return True
        return False

    hardware.nvidia(0)
    install(hardware, None, "")
    site = hardware.place("prefix/lib/python3.12/site-packages")
    site.symlink_to(hardware.root / "site")
    assert not is_refused()
    site.unlink()
    (site / "torch").mkdir(parents=True)
    (site / "torch/version.py").symlink_to(hardware.root / "site/torch/version.py")
    assert not is_refused()
    (hardware.root / "site/torch/version.py").replace(site / "torch/version.py")
    assert is_refused()
    assert not is_refused(needs_cuda=True)
    assert not is_refused([hardware.root / "site"])


def test_only_the_start_of_a_huge_library_is_read(hardware):
    hardware.nvidia(0)
    install(hardware, "13.2", "")
    with hardware.place(LIBRARY).open("wb") as file:
        file.seek(LIBRARY_BYTES_MAX)
        file.write(b"\0sm_50 sm_60\0")
    assert refusal(hardware) == "accepted"
