"""Add the steps that observe a call: they report changed globals, log records, and what `gaps` finds.

They follow the steps of a call's arguments and of its random stream, so they change neither its numbers nor
its identity in a resume folder.
"""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from typing import Final, NamedTuple

from noria.functions.capture import archive
from noria.functions.captured import STANDARD, Call
from noria.functions.preludes import gaps
from noria.functions.preludes.bytecode import call_steps, executing, module_steps
from noria.work.guest.container import MAX_ARCHIVE_BYTES, Step
from noria.work.science_guest import layout

DIAGNOSTICS: Final = "noria_diagnostics"


class _Observation(NamedTuple):
    """What one unit observes: the globals of `modules`, and the `subjects` of `gaps`."""

    modules: frozenset[str]
    has_initializer: bool
    subjects: frozenset[str]
    diagnostics: tuple[tuple[object, ...], tuple[object, ...]]
    """The loggers and the warning filters for `diagnostics_guest`."""


def observed(call: Call, subjects: frozenset[str], filters: tuple[object, ...] = ()) -> Call:
    """Return a call or a group that observes its changeable modules and `subjects`, if it has room."""
    if not (call.changeable or subjects or call.loggers or filters):
        return call
    observation = _Observation(
        call.changeable, call.setup.initializer is not None, subjects, (call.loggers, filters)
    )

    def extended(arguments: bytes, *, installs: bool) -> bytes:
        return archive.append_steps(
            arguments, call.code.steps, lambda first: _steps(observation, first, installs=installs)
        )

    if call.runtime == STANDARD.runtime:
        last = extended(call.pieces[-1], installs=True)
    else:
        tail = layout._parse_tail(call.pieces[-1][:-4])
        parts = tuple(extended(part, installs=not number) for number, part in enumerate(tail.calls))
        last = layout.pack_tail(tail._replace(calls=parts))
    pieces = (*call.pieces[:-1], last)
    return replace(call, pieces=pieces) if sum(map(len, pieces)) <= MAX_ARCHIVE_BYTES else call


@lru_cache(maxsize=64)
def _steps(observation: _Observation, first: int, *, installs: bool) -> tuple[Step, ...]:
    """Return one call's steps, numbered from `first`. Only a unit's first call `installs` the observers."""
    modules, has_initializer, subjects, diagnostics = observation
    steps: tuple[Step, ...] = ()
    if any(diagnostics) and installs:
        steps += module_steps(first, DIAGNOSTICS, executing(DIAGNOSTICS, "diagnostics_guest"))
        steps += call_steps(first + len(steps), DIAGNOSTICS, "install", *diagnostics)
    if modules and installs:
        steps += installation(first + len(steps))
    if modules:
        steps += watching(first + len(steps), modules, has_initializer)
    if subjects and installs:
        steps += gaps.installation(first + len(steps), " ".join(sorted(subjects)))
    return steps


# Let a Python unit report a global that its call has changed, and that the next unit will not have.


HOME: Final = "noria_globals"


def installation(first: int) -> tuple[Step, ...]:
    """Return the steps that load `globals_guest`, numbered from `first`."""
    return module_steps(first, HOME, executing(HOME, "globals_guest"))


def watching(first: int, modules: frozenset[str], has_initializer: bool) -> tuple[Step, ...]:
    """Return the steps that begin to observe the globals of these modules."""
    return call_steps(first, HOME, "watch", sorted(modules), has_initializer)
