"""Identify the process that owns a job, and tell whether it still exists."""

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

RECENT_SECONDS: Final = 900.0
"""A process that cannot be looked up counts as alive if it updated its job within this time.

A process updates its job every few seconds. The margin allows for clock skew and suspended machines.
"""
HOST_NAMESPACE: Final = "pid:[4026531836]"
"""Linux's fixed name for the host's PID namespace, outside containers."""


def is_alive(pid: int, process_start: int, *, machine: str | None, noted: float) -> bool:
    """Return whether a process exists. `noted` is the Unix time at which it last updated its job."""
    if process_start == 0:
        return False
    here = this_machine()
    if start_of(pid) == process_start and machine in (None, here):
        return True
    if machine == here or (machine is not None and _is_before_reboot(machine, here)):
        return False
    # A process can be looked up only from its own machine and container.
    return time.time() - noted < RECENT_SECONDS


def _is_before_reboot(machine: str, here: str) -> bool:
    """Return whether a process ran on this host, outside containers, before the last reboot."""
    is_same_host = machine.partition(" ")[0] == here.partition(" ")[0]
    return is_same_host and machine.endswith(HOST_NAMESPACE) and here.endswith(HOST_NAMESPACE)


def start_of(pid: int) -> int:
    """Return a process's start time in clock ticks, or 0 if it is gone. This detects reused PIDs."""
    try:
        status = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        return 0 if status[0] == "Z" else int(status[19])
    except (OSError, ValueError, IndexError):
        return 0


def this_machine() -> str:
    """Identify the host, boot and PID namespace in which this process's id is valid."""
    boot = namespace = "unknown"
    with suppress(OSError):
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        namespace = str(Path("/proc/self/ns/pid").readlink())
    # A host without a machine id counts as a new host after each boot.
    host = boot
    with suppress(OSError):
        host = Path("/etc/machine-id").read_text().strip() or boot
    return f"{os.uname().nodename}/{host} {boot} {namespace}"
