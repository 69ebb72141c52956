"""Names the host, the boot and the namespace in which a process id is valid. Journals store these names."""

from __future__ import annotations

import math
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.primitives.system import is_macos
from noria.primitives.system.commands import output_of

HOST_NAMESPACE: Final = "pid:[4026531836]"
"""Linux's fixed name for the host's PID namespace, outside containers. A Mac has no other."""
UNKNOWN: Final = "unknown"
_HARDWARE_ID: Final = re.compile(r'"IOPlatformUUID" = "([\w-]+)"')


def this_machine() -> str:
    """Return ``HOST BOOT NAMESPACE``. It ends in `UNKNOWN` if the system does not tell."""
    return _this_mac() if is_macos() else _this_linux()


def _this_linux() -> str:
    boot = namespace = UNKNOWN
    with suppress(OSError):
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        namespace = str(Path("/proc/self/ns/pid").readlink())
    # A host without a machine id counts as a new host after each boot.
    host = boot
    with suppress(OSError):
        host = Path("/etc/machine-id").read_text().strip() or boot
    return f"{os.uname().nodename}/{host} {boot} {namespace}"


def _this_mac() -> str:
    """Leave out the host name, which changes with the network."""
    boot = (output_of("sysctl", "-n", "kern.bootsessionuuid", keep_seconds=math.inf) or "").strip()
    if not boot:
        return f"mac/{UNKNOWN} {UNKNOWN} {UNKNOWN}"
    device = output_of("ioreg", "-rd1", "-c", "IOPlatformExpertDevice", keep_seconds=math.inf)
    found = _HARDWARE_ID.search(device or "")
    return f"mac/{found[1] if found else boot} {boot} {HOST_NAMESPACE}"
