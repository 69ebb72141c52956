"""Keep the build of a runtime within this machine's memory."""

from __future__ import annotations

from noria.primitives.system.limits import total_memory_bytes
from noria.work.runtimes.catalogue import RuntimePin
from noria.work.runtimes.errors import InsufficientMemory


def require_memory(pin: RuntimePin) -> None:
    """Raise `InsufficientMemory` if the machine or its container is too small for the runtime."""
    total = total_memory_bytes()
    # The kernel reserves part of a machine's nominal memory.
    if total < 0.95 * pin.memory_bytes:
        raise InsufficientMemory(
            f"building {pin.name} needs {pin.memory_bytes / 1e9:g} GB of memory, but this machine has "
            f"{total / 1e9:.1f} GB; use a larger machine or raise the container's limit"
        )
