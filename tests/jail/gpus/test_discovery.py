"""Which GPUs a machine offers."""

import random

import pytest

from noria.jail.gpus.devices import GpuUnavailable
from noria.jail.gpus.discovery import find_gpus


def nodes(choice="all"):
    return [gpu.node.rpartition("/")[2] for gpu in find_gpus(choice)]


def test_a_number_is_that_of_nvidia_smi_and_not_of_the_node(hardware):
    hardware.nvidia(3)
    hardware.nvidia(0, mib=46068)
    (gpu,) = find_gpus("1")
    assert (gpu.node, gpu.uuid, str(gpu)) == ("/dev/nvidia0", "GPU-a1-0f", "A40 (46,068 MiB)")
    assert gpu.folder == "/sys/devices/pci0000:00/0000:a1:00.0"
    assert nodes() == nodes("1,0,1") == ["nvidia3", "nvidia0"]
    assert nodes(None) == nodes("none") == []
    for choice in "2", "", "0,", "-1", "yes":
        with pytest.raises(GpuUnavailable, match=r"no GPU 2|--gpus takes"):
            nodes(choice)


def test_amd_gpus_count_as_in_rocm(hardware, monkeypatch):
    hardware.amd(1)
    hardware.amd(2, display="enabled")
    hardware.amd(10, unique=0xABC)
    hardware.place("dev/dri/renderD128").unlink()
    assert list(map(str, find_gpus("all"))) == ["AMD gfx90a (65,536 MiB)"]
    assert nodes("0,1") == ["renderD129", "renderD137"]
    monkeypatch.setenv("HIP_VISIBLE_DEVICES", "0")
    with pytest.raises(GpuUnavailable, match="GPU 1 is not in HIP_VISIBLE_DEVICES"):
        nodes("1")
    for grant in "GPU-0000000000000abc", "GPU-0000000000000ABC", "1,1,0":
        monkeypatch.setenv("ROCR_VISIBLE_DEVICES", grant)
        assert nodes() == ["renderD137"]
    with pytest.raises(GpuUnavailable, match="GPU 0 is not in ROCR_VISIBLE_DEVICES"):
        nodes("0")


@pytest.mark.parametrize("grant", ["1", "GPU-a1", "GPU-a1-0f", "1,-1,0"])
def test_a_batch_job_offers_only_what_it_was_granted(hardware, monkeypatch, grant):
    hardware.nvidia(1)
    hardware.nvidia(0)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", grant)
    assert nodes() == ["nvidia0"]
    with pytest.raises(GpuUnavailable, match="GPU 0 is not in CUDA_VISIBLE_DEVICES"):
        nodes("0,1")


@pytest.mark.parametrize("grant", [None, "", "NoDevFiles", "10000", "GPU-a"])
def test_no_grant_means_no_gpu(hardware, monkeypatch, grant):
    hardware.nvidia(0)
    hardware.nvidia(1)
    monkeypatch.setenv("SLURM_JOB_ID", "7")
    if grant is not None:
        monkeypatch.setenv("CUDA_VISIBLE_DEVICES", grant)
    with pytest.raises(GpuUnavailable, match="request a GPU from the batch system"):
        nodes()


def test_a_grant_of_a_part_of_a_gpu_is_named(hardware, monkeypatch):
    hardware.nvidia(0, mig="Enabled")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "MIG-a0")
    with pytest.raises(GpuUnavailable, match="names a MIG instance, but calls get whole GPUs"):
        nodes()


@pytest.mark.parametrize("former", ["", "<cuda_version>Deprecated</cuda_version>"])
def test_a_new_driver_tells_its_cuda_under_another_name(hardware, former):
    hardware.nvidia(0)
    report = hardware.place("report")
    fields = f"{former}<cuda_umd_version>14.1</cuda_umd_version>"
    report.write_text(report.read_text().replace("<cuda_version>13.0</cuda_version>", fields))
    (gpu,) = find_gpus("all")
    assert (gpu.cuda_major, gpu.cuda_minor) == (14, 1)


def test_an_ambiguous_grant_is_refused(hardware, monkeypatch):
    hardware.nvidia(0)
    hardware.nvidia(1, name="H100")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "0")
    with pytest.raises(GpuUnavailable, match="ambiguous"):
        nodes()
    monkeypatch.setenv("CUDA_DEVICE_ORDER", "PCI_BUS_ID")
    assert nodes() == ["nvidia0"]


def test_a_split_gpu_is_refused_and_a_display_needs_its_number(hardware):
    hardware.nvidia(0, mig="Enabled")
    hardware.nvidia(1, display="Enabled")
    with pytest.raises(GpuUnavailable, match=r"GPU 0 is in MIG mode.*--gpus 1"):
        nodes()
    assert nodes("1") == ["nvidia1"]


def test_the_node_of_unified_memory_is_created_first(hardware):
    hardware.nvidia(0)
    hardware.place("dev/nvidia-uvm").unlink()
    with pytest.raises(GpuUnavailable, match="lacks /dev/nvidia-uvm"):
        nodes()
    hardware.program("nvidia-modprobe", f"ln -s /dev/zero {hardware.root}/dev/nvidia-uvm")
    assert nodes() == ["nvidia0"]


@pytest.mark.long
def test_a_missing_or_broken_driver_gives_a_named_error(hardware):
    with pytest.raises(GpuUnavailable, match="no GPU was found"):
        nodes()
    hardware.nvidia(0)
    report = hardware.place("report").read_bytes()
    source = random.Random(0)
    outcomes = set()
    for _ in range(60):
        at = source.randrange(len(report))
        hardware.place("report").write_bytes(report[:at] + source.randbytes(1) + report[at + 1 :])
        try:
            outcomes.update(nodes())
        except GpuUnavailable:
            outcomes.add("refused")
    assert outcomes == {"nvidia0", "refused"}
    hardware.program("nvidia-smi", "echo Driver/library version mismatch; exit 18")
    with pytest.raises(GpuUnavailable, match="version mismatch"):
        nodes()


def test_integrated_graphics_beside_a_card_need_their_number(hardware):
    hardware.amd(1, mib=512)
    assert nodes() == ["renderD128"]
    hardware.amd(2)
    hardware.amd(3)
    hardware.place("sys/class/drm/renderD130/device/mem_info_vram_total").write_text(f"{2 << 30}\n")
    assert nodes() == ["renderD129"]
    assert nodes("0,1") == ["renderD128", "renderD129"]
