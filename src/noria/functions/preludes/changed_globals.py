"""Let a Python unit report a global that its call has changed, and that the next unit will not have."""

from __future__ import annotations

from typing import Final

from noria.functions.preludes.bytecode import call_steps, executing, module_steps
from noria.work.guest.container import Step

HOME: Final = "noria_globals"


def installation(first: int) -> tuple[Step, ...]:
    """Return the steps that load `globals_guest`, numbered from `first`."""
    return module_steps(first, HOME, executing(HOME, "globals_guest"))


def watching(first: int, modules: frozenset[str], has_initializer: bool) -> tuple[Step, ...]:
    """Return the steps that begin to observe the globals of these modules."""
    return call_steps(first, HOME, "watch", sorted(modules), has_initializer)
