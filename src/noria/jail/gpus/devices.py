"""A machine's GPUs: which ones a call gets, and what its jail sees of them."""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal, TypeAlias

from noria.jail.protocol.calls import Call
from noria.primitives.errors import Error

Vendor: TypeAlias = Literal["NVIDIA", "AMD"]

ROOT: Final = Path("/")
SHARED_NODES: Final = {"NVIDIA": ("/dev/nvidiactl", "/dev/nvidia-uvm"), "AMD": ("/dev/kfd",)}
OPTIONAL_NODES: Final = {"NVIDIA": ("/dev/nvidia-uvm-tools",), "AMD": ()}
COMMON_FOLDERS: Final = ("/sys/devices/system/node", "/sys/bus/pci/devices", "/etc/OpenCL", "/etc/vulkan")
DRIVER_FOLDERS: Final = {
    "NVIDIA": ("/sys/module/nvidia", "/sys/module/nvidia_uvm", "/sys/devices/system/memory"),
    "AMD": (
        "/sys/module/amdgpu",
        "/sys/devices/virtual/kfd",
        "/sys/class/kfd",
        "/sys/class/drm",
        "/sys/dev/char",
    ),
}
"""What each driver's libraries read. In a jail, the links to other devices lead nowhere."""
BRIDGE_FILES: Final = (
    *("class", "vendor", "device", "subsystem_vendor", "subsystem_device"),
    *("max_link_speed", "max_link_width", "numa_node"),
)
"""What NCCL reads of each PCI bridge between a GPU and the processor."""


class GpuUnavailable(Error, ValueError):
    """The chosen GPUs cannot be used. The message names the remedy."""


@dataclass(frozen=True, slots=True)
class Gpu:
    """One whole GPU.

    Attributes
    ----------
    uuid
        Such as ``GPU-8932f937-…``; empty for an AMD model without one.
    node, folder
        Its device node, and its folder in ``/sys/devices``.
    is_split
        Whether it is in NVIDIA's MIG mode.
    is_integrated
        Whether it has as little memory of its own as the graphics inside an AMD processor.
    cuda_major, cuda_minor, capability
        The newest CUDA that its driver runs, such as 13 and 2, and its architecture, such as 86 for
        ``sm_86``. Each is 0 if it is unknown.
    """

    vendor: Vendor
    uuid: str
    name: str
    memory_bytes: int
    node: str
    folder: str
    has_display: bool = False
    is_split: bool = False
    is_integrated: bool = False
    cuda_major: int = 0
    cuda_minor: int = 0
    capability: int = 0

    def __str__(self) -> str:
        return f"{self.name} ({self.memory_bytes >> 20:,} MiB)"


def on_host(path: str) -> Path:
    """Return where this process finds a file of a driver."""
    return ROOT / path.lstrip("/")


def resolved(link: str) -> str:
    """Return the path to which a link of a driver leads."""
    return f"/{on_host(link).resolve().relative_to(ROOT)}"


def sizes_of(gpus: Sequence[Gpu]) -> tuple[int, ...]:
    """Return each GPU's memory in bytes."""
    return tuple(gpu.memory_bytes for gpu in gpus)


def choose_gpus(sizes: Sequence[int], taken: Container[int], call: Call) -> tuple[int, ...] | None:
    """Return the indices of the smallest free GPUs that suit a call, or None if there are too few."""
    free = [at for at, size in enumerate(sizes) if at not in taken and size >= call.gpu_memory_bytes]
    free.sort(key=sizes.__getitem__)
    return tuple(sorted(free[: call.gpus])) if len(free) >= call.gpus else None


def jail_options(gpus: Sequence[Gpu]) -> list[object]:
    """Return the options of bubblewrap that show these GPUs of one vendor.

    A call can change any variable, so it is the missing device nodes that keep it from the other GPUs.
    """
    if not gpus:
        return []
    vendor = gpus[0].vendor
    optional = [node for node in OPTIONAL_NODES[vendor] if on_host(node).exists()]
    words: list[object] = []
    for node in (*SHARED_NODES[vendor], *optional, *(gpu.node for gpu in gpus)):
        words += "--dev-bind", on_host(node), node
    for folder in (*COMMON_FOLDERS, *DRIVER_FOLDERS[vendor], *(gpu.folder for gpu in gpus)):
        if on_host(folder).is_dir():
            words += "--ro-bind", on_host(folder), folder
    words += _topology_options(gpus)
    # ROCm needs no variable: it skips each GPU whose render node is missing.
    if vendor == "NVIDIA":
        # As in a container, CUDA counts only the GPUs that have a node. vLLM would fail on UUIDs.
        words += "--setenv", "CUDA_VISIBLE_DEVICES", ",".join(map(str, range(len(gpus))))
    return words


def _topology_options(gpus: Sequence[Gpu]) -> list[object]:
    """Show where the GPUs sit, by which NCCL chooses its paths between them.

    A bridge's whole folder would include all devices behind it, such as disks and network cards. Of the
    driver's other GPUs, NCCL needs only the class: it takes an NVLink peer without one for an NVSwitch.
    """
    own = [Path(gpu.folder) for gpu in gpus]
    driver = f"{own[0]}/driver"
    peers = (Path(resolved(f"{driver}/{link.name}")) for link in on_host(driver).glob("*:*"))
    files: dict[Path, Sequence[str]] = dict.fromkeys(peers, ("class",))
    files |= {bridge: BRIDGE_FILES for folder in own for bridge in folder.parents if ":" in bridge.name}
    files |= dict.fromkeys(own, ())
    words: list[object] = []
    buses = set()
    for device, names in files.items():
        # NCCL finds the device 0000:01:00.0 as /sys/class/pci_bus/0000:01/../../0000:01:00.0.
        bus = device.parent / "pci_bus" / device.name.rpartition(":")[0]
        if on_host(str(bus)).is_dir():
            buses.add(bus)
            for name in names:
                if (file := on_host(f"{device}/{name}")).exists():
                    words += "--ro-bind", file, device / name
    for bus in sorted(buses):
        words += "--dir", bus, "--symlink", bus, f"/sys/class/pci_bus/{bus.name}"
    return words
