"""Let a Python unit report a global that its call has changed, and that the next unit will not have."""

from __future__ import annotations

from typing import Final

from noria.work.capture.recipes import StepRef, encode_with_refs
from noria.work.guest import container
from noria.work.guest.container import Step
from noria.work.preludes.patch_code import GLOBALS_GUEST

HOME: Final = "noria_globals"


def installation(first: int) -> tuple[Step, ...]:
    """Return the steps that load `globals_guest`, numbered from `first`."""
    return (
        (container.MODULE, HOME, "<noria>"),
        (container.IMPORT, HOME, "__dict__"),
        *_call(first + 2, "zlib", "decompress", GLOBALS_GUEST.with_suffix(".z").read_bytes()),
        *_call(first + 4, "marshal", "loads", StepRef(first + 3)),
        *_call(first + 6, "builtins", "exec", StepRef(first + 5), StepRef(first + 1)),
    )


def watching(first: int, modules: frozenset[str], has_initializer: bool) -> tuple[Step, ...]:
    """Return the steps that begin to observe the globals of these modules."""
    return _call(first, HOME, "watch", sorted(modules), has_initializer)


def _call(first: int, module: str, name: str, *arguments: object) -> tuple[Step, ...]:
    return (container.IMPORT, module, name), (
        container.CALL,
        encode_with_refs((StepRef(first), arguments, {})),
    )
