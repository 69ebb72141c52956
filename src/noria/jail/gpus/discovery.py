"""Finds this machine's GPUs, and keeps those that both its owner and its batch system allow."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

from noria.jail.gpus.devices import SHARED_NODES, Gpu, GpuUnavailable, Vendor, on_host, resolved
from noria.jail.scopes import is_batch_job

SECONDS_MAX: Final = 60
GRANTS: Final = {"NVIDIA": ("CUDA_VISIBLE_DEVICES",), "AMD": ("ROCR_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES")}
"""The variables that select each vendor's GPUs. The first that is set counts."""
TOPOLOGY: Final = "/sys/devices/virtual/kfd/kfd/topology/nodes"
VIDEO_HEAPS: Final = (1, 2)
"""``HSA_MEM_HEAP_TYPE_FB_PUBLIC`` and ``FB_PRIVATE`` in the kernel's ``kfd_sysfs.h``."""
INTEGRATED_BYTES_MAX: Final = 2 << 30
"""Firmware usually gives integrated graphics 512 MiB to 2 GiB. Every card that ROCm supports has more."""


def find_gpus(choice: str | None, *, takes_displays: bool = False) -> tuple[Gpu, ...]:
    """Return the GPUs that ``all`` or numbers such as ``0,1`` select, or raise `GpuUnavailable`.

    ``all`` leaves out those that calls cannot use. Unless `takes_displays`, a display's GPU needs its number.
    So do integrated graphics beside a card, because a call gets the smallest GPU that is free.
    """
    if choice is None or choice == "none":
        return ()
    if not re.fullmatch(r"all|[0-9]{1,3}(,[0-9]{1,3})*", choice):
        raise GpuUnavailable(f"--gpus takes all, none, or numbers such as 0,1, not {choice!r:.40}")
    if not (installed := installed_gpus()):
        raise GpuUnavailable("no GPU was found: install NVIDIA's driver with nvidia-smi, or AMD's amdgpu")
    granted = _granted(installed)
    is_all = choice == "all"
    found = []
    problems = []
    for number in range(len(installed)) if is_all else sorted(set(map(int, choice.split(",")))):
        if number >= len(installed):
            raise GpuUnavailable(f"there is no GPU {number}: the highest number is {len(installed) - 1}")
        gpu = installed[number]
        if problem := _problem(gpu, granted):
            problems.append(f"GPU {number} {problem}")
        elif gpu.has_display and is_all and not takes_displays:
            problems.append(f"GPU {number} drives a display: to lend it anyway, use --gpus {number}")
        else:
            found.append(gpu)
    if problems and not (is_all and found):
        raise GpuUnavailable("; ".join(problems))
    cards = [gpu for gpu in found if not gpu.is_integrated]
    return tuple(cards if is_all and cards else found)


def installed_gpus() -> list[Gpu]:
    """Return the NVIDIA GPUs that this process sees, or else the AMD ones. May raise `GpuUnavailable`."""
    try:
        return _nvidia_gpus() or _amd_gpus()
    except (OSError, ValueError, LookupError, ElementTree.ParseError, subprocess.TimeoutExpired) as error:
        raise GpuUnavailable(f"the GPUs cannot be listed ({error!s:.200}): check their driver") from error


def _variable(vendor: Vendor) -> str:
    return next((name for name in GRANTS[vendor] if name in os.environ), GRANTS[vendor][0])


def _granted(installed: Sequence[Gpu]) -> list[Gpu]:
    """Return the GPUs that the vendor's variable names. Without it, a batch job has none."""
    variable = _variable(installed[0].vendor)
    if (text := os.environ.get(variable)) is None:
        return [] if is_batch_job() else list(installed)
    found = list[Gpu]()
    # ROCm ignores the case of a UUID.
    words = [word.strip() for word in text.upper().split(",")]
    for word in words:
        named = [
            gpu
            for number, gpu in enumerate(installed)
            if word == str(number) or (word.startswith("GPU-") and gpu.uuid.upper().startswith(word))
        ]
        if len(named) != 1 or (named[0] in found and named[0].vendor == "AMD"):
            break  # An invalid entry ends the list in CUDA and in ROCm, and so does a repeated one in ROCm.
        found += named
    # By default CUDA counts from the fastest model, but nvidia-smi counts along the bus.
    is_mixed = installed[0].vendor == "NVIDIA" and len({gpu.name for gpu in installed}) > 1
    is_guess = 0 < len(set(found)) < len(installed) and any(map(str.isdecimal, words))
    if is_mixed and is_guess and os.environ.get("CUDA_DEVICE_ORDER") != "PCI_BUS_ID":
        raise GpuUnavailable(
            f"numbers in {variable} are ambiguous among different models: set CUDA_DEVICE_ORDER=PCI_BUS_ID"
        )
    return found


def _problem(gpu: Gpu, granted: Sequence[Gpu]) -> str:
    if gpu not in granted:
        variable = _variable(gpu.vendor)
        if "MIG-" in os.environ.get(variable, ""):
            return f"is not in {variable}, which names a MIG instance, but calls get whole GPUs: request one"
        return f"is not in {variable}: request a GPU from the batch system, or correct the variable"
    if gpu.is_split:
        return "is in MIG mode, but calls get whole GPUs: turn that off"
    nodes = (*SHARED_NODES[gpu.vendor], gpu.node)
    if gpu.vendor == "NVIDIA" and not all(on_host(node).exists() for node in nodes):
        # The first CUDA program does this otherwise, but in a jail it cannot.
        with suppress(OSError, subprocess.TimeoutExpired):
            subprocess.run(["nvidia-modprobe", "-u", "-c=0"], capture_output=True, timeout=SECONDS_MAX)
    for node in nodes:
        if not on_host(node).is_char_device():
            return f"lacks {node}: load the driver, or give the container that device"
        if not _may_open(on_host(node)):
            return f"needs access to {node}: give it a group such as render, and add this user to that"
    return ""


def _may_open(node: Path) -> bool:
    """Whether a jail can. That of root runs as ``nobody``, with the node's group unless it is root's."""
    found = node.stat()
    mode = found.st_mode >> 3 if found.st_gid else found.st_mode
    return os.access(node, os.R_OK | os.W_OK) and (os.geteuid() != 0 or mode & 0o6 == 0o6)


def _nvidia_gpus() -> list[Gpu]:
    # A cluster's machines often all have the program, whatever their hardware.
    if shutil.which("nvidia-smi") is None or not on_host("/sys/module/nvidia").is_dir():
        return []
    report = subprocess.run(["nvidia-smi", "-q", "-x"], capture_output=True, timeout=SECONDS_MAX)
    if report.returncode:
        words = (report.stdout + report.stderr).decode(errors="replace").split()
        raise OSError(f"nvidia-smi says: {' '.join(words)}")
    root = ElementTree.fromstring(report.stdout)
    # Driver 610 deprecates the second name.
    versions = " ".join(root.findtext(name, "") for name in ("cuda_umd_version", "cuda_version"))
    found = re.search(r"([0-9]{1,3})\.([0-9]{1,3})", versions)
    cuda = (int(found[1]), int(found[2])) if found else (0, 0)
    capabilities = _capabilities()
    return [_nvidia_gpu(entry, cuda, capabilities) for entry in root.findall("gpu")]


def _capabilities() -> dict[str, int]:
    """Return the architecture for each UUID. The full report lacks it, and old drivers do not tell it."""
    command = ["nvidia-smi", "--query-gpu=uuid,compute_cap", "--format=csv,noheader"]
    try:
        report = subprocess.run(command, capture_output=True, errors="replace", timeout=SECONDS_MAX)
    except subprocess.TimeoutExpired:
        return {}
    rows = re.findall(r"^(\S+), ([0-9]{1,2})\.([0-9])$", report.stdout, re.MULTILINE)
    return {uuid: int(major + minor) for uuid, major, minor in rows}


def _nvidia_gpu(entry: ElementTree.Element, cuda: tuple[int, int], capabilities: dict[str, int]) -> Gpu:
    def field(path: str) -> str:
        return entry.findtext(path, "").strip()

    if not field("minor_number").isdecimal() or not field("uuid").startswith("GPU-"):
        raise ValueError("nvidia-smi names no device node or no UUID")
    # A GPU that shares the machine's memory reports none.
    memory = re.fullmatch(r"([0-9]{1,9}) MiB", field("fb_memory_usage/total"))
    domain, _, address = entry.attrib["id"].lower().partition(":")
    return Gpu(
        vendor="NVIDIA",
        uuid=field("uuid"),
        name=field("product_name"),
        memory_bytes=int(memory[1]) << 20 if memory else 0,
        node=f"/dev/nvidia{field('minor_number')}",
        folder=resolved(f"/sys/bus/pci/devices/{int(domain, 16):04x}:{address}"),
        has_display=field("display_active") == "Enabled",
        is_split=field("mig_mode/current_mig") == "Enabled",
        cuda_major=cuda[0],
        cuda_minor=cuda[1],
        capability=capabilities.get(field("uuid"), 0),
    )


def _amd_gpus() -> list[Gpu]:
    """Count as ROCm does: without processors, and without the GPUs that a cgroup or a container hides."""
    found = []
    for place in sorted(on_host(TOPOLOGY).glob("[0-9]*"), key=lambda place: int(place.name)):
        with suppress(PermissionError):
            facts = _properties(place)
            if facts["simd_count"] and on_host((gpu := _amd_gpu(place, facts)).node).exists():
                found.append(gpu)
    return found


def _amd_gpu(place: Path, facts: dict[str, int]) -> Gpu:
    render = f"renderD{facts['drm_render_minor']}"
    folder = resolved(f"/sys/class/drm/{render}/device")
    banks = map(_properties, place.glob("mem_banks/*"))
    connectors = on_host(folder).glob("drm/card*/card*/enabled")
    version = facts.get("gfx_target_version", 0)
    memory_bytes = sum(bank["size_in_bytes"] for bank in banks if bank["heap_type"] in VIDEO_HEAPS)
    # In newer kernels, the banks of integrated graphics include the main memory that they may borrow.
    own = on_host(folder) / "mem_info_vram_total"
    own_bytes = int(own.read_text()) if own.exists() else memory_bytes
    return Gpu(
        vendor="AMD",
        uuid=f"GPU-{facts['unique_id']:016x}" if facts.get("unique_id") else "",
        name=f"AMD gfx{version // 10_000}{version // 100 % 100:x}{version % 100:x}" if version else "AMD GPU",
        memory_bytes=memory_bytes,
        node=f"/dev/dri/{render}",
        folder=folder,
        has_display=any(file.read_text().strip() == "enabled" for file in connectors),
        is_integrated=own_bytes <= INTEGRATED_BYTES_MAX,
    )


def _properties(folder: Path) -> dict[str, int]:
    lines = re.findall(r"^(\w+) ([0-9]+)$", (folder / "properties").read_text(), re.MULTILINE)
    return {name: int(value) for name, value in lines}
