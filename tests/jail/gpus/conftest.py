"""Stand-ins for GPUs: a scripted nvidia-smi, a folder as sysfs, and links to /dev/zero as device nodes."""

import os
from pathlib import Path

import pytest

from noria.jail.gpus import devices
from noria.jail.gpus.discovery import GRANTS, TOPOLOGY
from noria.jail.scopes import BATCH_VARIABLES

ENTRY = """<gpu id="00000000:{bus:02X}:00.0">
    <product_name>{name}</product_name><display_active>{display}</display_active>
    <mig_mode><current_mig>{mig}</current_mig></mig_mode>
    <uuid>GPU-{bus:x}-0f</uuid><minor_number>{minor}</minor_number>
    <fb_memory_usage><total>{mib} MiB</total></fb_memory_usage>
    <bar1_memory_usage><total>256 MiB</total></bar1_memory_usage>
</gpu>"""


class Hardware:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.entries = []
        self.bridges = {}

    def place(self, path):
        place = self.root / path.lstrip("/")
        place.parent.mkdir(parents=True, exist_ok=True)
        return place

    def nodes(self, *names):
        for name in names:
            if not (node := self.place(f"dev/{name}")).exists():
                node.symlink_to("/dev/zero")

    def program(self, name, script):
        self.place(f"bin/{name}").write_text(f"#!/bin/sh\n{script}\n")
        self.place(f"bin/{name}").chmod(0o755)

    def card(self, bus):
        address = f"0000:{bus:02x}:00.0"
        folder = f"devices/pci0000:00/{self.bridges.get(bus, '')}{address}"
        self.place(f"sys/{folder}/label").write_text(f"card-{bus:x}\n")
        self.place(f"sys/bus/pci/devices/{address}").symlink_to(f"../../../{folder}")
        return f"sys/{folder}"

    def nvidia(
        self, minor, mib=8192, name="A40", display="Disabled", mig="N/A", cuda="13.0", capability="8.6"
    ):
        bus = 0xA0 + len(self.entries)
        self.card(bus)
        self.nodes("nvidiactl", "nvidia-uvm", f"nvidia{minor}")
        self.place("sys/module/nvidia/initstate").write_text("live\n")
        self.entries.append(ENTRY.format(bus=bus, name=name, display=display, mig=mig, minor=minor, mib=mib))
        self.place("report").write_text(
            '<?xml version="1.0" ?>\n<!DOCTYPE nvidia_smi_log SYSTEM "nvsmi_device_v12.dtd">\n'
            f"<nvidia_smi_log><cuda_version>{cuda}</cuda_version>{''.join(self.entries)}</nvidia_smi_log>"
        )
        with self.place("capabilities").open("a") as file:
            print(f"GPU-{bus:x}-0f, {capability}", file=file)
        self.program(
            "nvidia-smi",
            f'test "$*" = "-q -x" && exec cat {self.root}/report\n'
            f'test "$1" = --query-gpu=uuid,compute_cap && exec cat {self.root}/capabilities',
        )

    def amd(self, number, unique=0, display="disabled", mib=65536):
        minor = 127 + number
        folder = self.card(number)
        self.nodes("kfd", f"dri/renderD{minor}")
        self.place(f"sys/class/drm/renderD{minor}/device").symlink_to(f"../../../../{folder}")
        self.place(f"{folder}/drm/card0/card0-DP-1/enabled").write_text(f"{display}\n")
        self.place(f"{TOPOLOGY}/0/properties").write_text("cpu_cores_count 8\nsimd_count 0\n")
        self.place(f"{TOPOLOGY}/{number}/properties").write_text(
            f"simd_count 416\ngfx_target_version 90010\ndrm_render_minor {minor}\nunique_id {unique}\n"
        )
        bank = self.place(f"{TOPOLOGY}/{number}/mem_banks/0/properties")
        bank.write_text(f"heap_type 1\nsize_in_bytes {mib << 20}\n")


@pytest.fixture
def hardware(tmp_path, monkeypatch):
    made = Hardware(tmp_path.resolve() / "root")
    made.program("nvidia-modprobe", "exit 1")
    monkeypatch.setattr(devices, "ROOT", made.root)
    monkeypatch.setenv("PATH", f"{made.root}/bin:{os.environ['PATH']}")
    for name in (*GRANTS["NVIDIA"], *GRANTS["AMD"], *BATCH_VARIABLES, "CUDA_DEVICE_ORDER"):
        monkeypatch.delenv(name, raising=False)
    return made
