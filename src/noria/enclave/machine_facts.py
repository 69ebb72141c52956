"""Reads what Linux and Intel's services say about SGX on this machine. It contacts nothing."""

from __future__ import annotations

import grp
import json
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from noria.enclave.image import SIZES_GIB
from noria.enclave.image_tools import EnclaveUnavailable, run_tool
from noria.primitives.diagnostics.checks import CheckResult
from noria.primitives.system import require_linux
from noria.primitives.types import GIB, MIB

DEVICE: Final = "/dev/sgx_enclave"
AESM_SOCKET: Final = "/var/run/aesmd/aesm.socket"
QCNL_FILE: Final = "/etc/sgx_default_qcnl.conf"

_READ_BYTES_MAX: Final = 64 * 1024
_OTHER_MACHINE: Final = "use an Intel Xeon Scalable of the 3rd generation or later"
_STRING_OR_COMMENT: Final = re.compile(r'("(?:[^"\\]|\\.)*+"?)|//[^\n]*|/\*.*?(?:\*/|\Z)', re.DOTALL)


@dataclass(frozen=True, slots=True)
class Machine:
    """The SGX support of a machine.

    Attributes
    ----------
    root
        The folder that contains ``proc``, ``sys``, ``dev``, ``etc`` and ``var``.
    vendor, model, flags
        The first processor, as Linux describes it. Linux hides the flag ``sgx`` if the BIOS disables SGX.
    capable
        Whether Linux or Gramine reports that the processor has SGX, enabled or not.
    epc_bytes
        The size of the enclave page cache, the encrypted memory. 0 if it is unknown.
    """

    root: Path
    vendor: str
    model: str
    flags: frozenset[str]
    capable: bool
    epc_bytes: int

    @classmethod
    def read(cls, root: Path = Path("/")) -> Machine:
        """Inspect the machine. A file that cannot be read counts as empty."""
        require_linux("running an enclave")
        processor = _fields(_read(root / "proc/cpuinfo").split("\n\n")[0])
        flags = frozenset(processor.get("flags", "").split())
        cpuid: dict[str, str] = {}
        with suppress(EnclaveUnavailable):
            cpuid = _fields(run_tool("is-sgx-available", check=False))
        capable = "sgx" in flags or cpuid.get("SGX supported by CPU") == "true"
        nodes = root.glob("sys/devices/system/node/node*/x86/sgx_total_bytes")
        epc_bytes = sum(_number(_read(node)) for node in nodes) or _number(cpuid.get("EPC size", ""))
        model = processor.get("model name", "the processor")
        return cls(root, processor.get("vendor_id", ""), model, flags, capable, epc_bytes)

    def path(self, absolute: str) -> Path:
        """Return the location of one of the machine's files."""
        return self.root / absolute.lstrip("/")


def check_hardware(machine: Machine) -> Iterator[CheckResult]:
    """Check each layer from the processor upwards, until one fails."""
    for check in (_check_processor, _check_bios, _check_driver, _check_permissions, _check_epc):
        result = check(machine)
        yield result
        if result.status == "fail":
            return


def _check_processor(machine: Machine) -> CheckResult:
    if machine.capable:
        return CheckResult("processor", "ok", f"{machine.model} has SGX")
    if machine.vendor != "GenuineIntel":
        return CheckResult("processor", "fail", f"{machine.model} has no Intel SGX", _OTHER_MACHINE)
    if "hypervisor" in machine.flags:
        advice = "choose a machine type with SGX, or enable SGX for this guest in the hypervisor"
        return CheckResult("processor", "fail", "this virtual machine has no SGX", advice)
    advice = (
        f"enable SGX in the BIOS and use Linux 5.11 or later; if there is no such setting, {_OTHER_MACHINE}"
    )
    return CheckResult("processor", "fail", f"{machine.model} does not report SGX", advice)


def _check_bios(machine: Machine) -> CheckResult:
    if "sgx" not in machine.flags:
        advice = "enable SGX and memory encryption (TME) in the BIOS; boot Linux 5.11 or later without nosgx"
        return CheckResult("BIOS", "fail", "SGX is disabled", advice)
    if "sgx_lc" not in machine.flags:
        advice = f"unlock SGX launch control in the BIOS, or {_OTHER_MACHINE}"
        return CheckResult("BIOS", "fail", "flexible launch control is unavailable", advice)
    return CheckResult("BIOS", "ok", "SGX and flexible launch control are enabled")


def _check_driver(machine: Machine) -> CheckResult:
    if not machine.path(DEVICE).exists():
        advice = f"use Linux 5.11 or later with CONFIG_X86_SGX; give a container --device {DEVICE}"
        return CheckResult("driver", "fail", f"{DEVICE} does not exist", advice)
    if "fsgsbase" not in machine.flags:
        return CheckResult("driver", "fail", "FSGSBASE is disabled", "boot Linux without nofsgsbase")
    return CheckResult("driver", "ok", f"{DEVICE} exists")


def _check_permissions(machine: Machine) -> CheckResult:
    device = machine.path(DEVICE)
    if not os.access(device, os.R_OK | os.W_OK):
        advice = "give the device to a group such as sgx with a udev rule, and join that group"
        with suppress(KeyError):
            if (group := grp.getgrgid(device.stat().st_gid).gr_name) != "root":
                advice = f"run `sudo usermod -aG {group} $USER` and log in again"
        return CheckResult("permissions", "fail", f"this user may not open {DEVICE}", advice)
    mounts = re.findall(r"^\S+ /dev \S+ (\S+)", _read(machine.path("/proc/mounts")), re.MULTILINE)
    if mounts and "noexec" in mounts[-1].split(","):
        advice = "run `sudo mount -o remount,exec /dev`"
        return CheckResult("permissions", "fail", "/dev is mounted with noexec", advice)
    return CheckResult("permissions", "ok", f"this user may open {DEVICE}")


def _check_epc(machine: Machine) -> CheckResult:
    if not machine.epc_bytes:
        detail = "the size of the encrypted memory is unknown"
        return CheckResult("EPC", "warn", detail, "install Gramine, whose is-sgx-available reports it")
    detail = f"{machine.epc_bytes // MIB:,} MiB of encrypted memory"
    if machine.epc_bytes < SIZES_GIB[0] * GIB:
        advice = f"raise the PRMRR size in the BIOS above {SIZES_GIB[0]} GiB"
        return CheckResult("EPC", "warn", f"{detail}: the enclave will swap and be slow", advice)
    return CheckResult("EPC", "ok", detail)


def check_aesm(machine: Machine) -> CheckResult:
    """Check for the socket of Intel's service that signs quotes."""
    if os.access(machine.path(AESM_SOCKET), os.W_OK):
        return CheckResult("AESM", "ok", f"{AESM_SOCKET} exists")
    advice = "run `sudo systemctl restart aesmd`"
    if not machine.path("/etc/aesmd.conf").exists():
        advice = "install Intel's sgx-aesm-service, libsgx-aesm-ecdsa-plugin and libsgx-aesm-quote-ex-plugin"
    return CheckResult("AESM", "fail", f"the quote service has no usable socket at {AESM_SOCKET}", advice)


def check_pccs_setting(machine: Machine) -> CheckResult:
    """Check that AESM has a source for this machine's certificate.

    A problem is only a warning: AESM may run outside this container, or use a cloud's own library.
    """
    text = _read(machine.path(QCNL_FILE))
    advice = f"set pccs_url in {QCNL_FILE} to your provider's PCCS, and restart aesmd"
    if not text:
        advice = f"install Intel's libsgx-dcap-default-qpl, {advice}"
        return CheckResult("PCCS", "warn", f"{QCNL_FILE} is missing, empty or unreadable", advice)
    try:
        settings = _qcnl_settings(text)
        url = urlsplit(str(settings.get("pccs_url") or settings.get("local_pck_url") or ""))
        port = url.port or (443 if url.scheme == "https" else 80)
    except (ValueError, RecursionError):
        return CheckResult("PCCS", "warn", f"{QCNL_FILE} is malformed", advice)
    if settings.get("local_cache_only") is True:
        return CheckResult("PCCS", "ok", "AESM reads certificates only from its local cache")
    if url.scheme not in ("http", "https") or not url.hostname:
        return CheckResult("PCCS", "warn", f"{QCNL_FILE} names no PCCS", advice)
    if url.hostname in ("localhost", "127.0.0.1", "::1") and _is_unused(machine, port):
        detail = f"{QCNL_FILE} names a PCCS on this machine, but nothing listens on port {port}"
        return CheckResult("PCCS", "warn", detail, f"start that PCCS, or {advice}")
    # Users publish this report, and the rest of the URL may contain a password.
    return CheckResult("PCCS", "ok", f"AESM gets certificates from {url.hostname}")


def _is_unused(machine: Machine, port: int) -> bool:
    """Return whether Linux lists its TCP sockets, and none listens on `port`. Listeners come first."""
    sockets = _read(machine.path("/proc/net/tcp")) + _read(machine.path("/proc/net/tcp6"))
    return bool(sockets) and not re.search(rf":{port:04X} 0+:0000 0A ", sockets)


def _qcnl_settings(text: str) -> dict[str, object]:
    """Read either of Intel's formats: ``KEY=value`` lines, or JSON with comments."""
    if line := re.search(r"^[ \t]*PCCS_URL[ \t]*=[ \t]*(\S*)", text, re.MULTILINE):
        return {"pccs_url": line[1]}
    settings = json.loads(_STRING_OR_COMMENT.sub(lambda found: found[1] or "", text))
    if not isinstance(settings, dict):
        raise ValueError("the settings are not an object")
    return settings


def _read(path: Path) -> str:
    try:
        with path.open(encoding="utf-8-sig", errors="replace") as file:
            return file.read(_READ_BYTES_MAX)
    except OSError:
        return ""


def _fields(text: str) -> dict[str, str]:
    pairs = (line.partition(":") for line in text.splitlines())
    return {name.strip(): value.strip() for name, _, value in pairs}


def _number(text: str) -> int:
    try:
        return int(text, 0)
    except ValueError:
        return 0
