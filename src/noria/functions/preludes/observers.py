"""Add the steps that observe a call: they report changed globals, draws, log records, and what `gaps` finds.

They follow the steps of a call's arguments and of its random stream, so they change neither its numbers nor
its identity in a resume folder. The order of a set of strings varies by process, so it travels here too.
"""

from __future__ import annotations

import re
from dataclasses import replace
from functools import lru_cache, partial
from typing import Final, NamedTuple

from noria.functions.capture import archive
from noria.functions.capture.analysis.edits import ERRNO
from noria.functions.capture.state.sent_globals import SentOrder
from noria.functions.capture.versions import VersionPair, changes_in
from noria.functions.captured import STANDARD, Call
from noria.functions.preludes import gaps
from noria.functions.preludes.bytecode import call_steps, executing, module_steps
from noria.functions.preludes.patch_code import packed_modules
from noria.work.guest.container import Step
from noria.work.science_guest import layout

DIAGNOSTICS: Final = "noria_diagnostics"
FLOAT_CHECKS: Final = ("errstate", "seterr", "simplefilter", "filterwarnings", "catch_warnings")
"""The words that bring `float_guest`. Without it, any check of floats fails its call."""
TODAY: Final = re.compile(rb"(?i)['\"\x05]today|['\"]now['\"]|s\x03now")
"""The texts that NumPy takes for the present, in source or as encoded values."""


class _Observation(NamedTuple):
    """What one unit observes. Each field that is not empty brings a guest."""

    modules: frozenset[str]
    subjects: frozenset[str]
    loggers: object
    filters: tuple[object, ...]
    drawing: frozenset[str]
    orders: tuple[SentOrder, ...]
    given: tuple[object, ...]
    reads_errors: bool
    checks_floats: bool
    corrections: tuple[str, ...]


def observed(
    call: Call,
    subjects: frozenset[str],
    filters: tuple[object, ...],
    drawing: frozenset[str],
    orders: tuple[SentOrder, ...],
    given: tuple[object, ...] = (),
) -> Call:
    """Return a call or a group that observes its changeable modules and `subjects`.

    `drawing` has the modules whose random generators it observes. `orders` are those of the global sets, and
    `given` those of the sets among the arguments. Raise `ArchiveTooLarge` if they do not fit.
    """
    words = _words_in_head(call.pieces[0]) | _words_in(call.pieces[-1] if any(call.code.arguments) else b"")
    checks_floats = call.runtime != STANDARD.runtime and not words.isdisjoint(FLOAT_CHECKS)
    wanted = _Observation(
        call.changeable,
        subjects,
        call.loggers,
        filters,
        drawing,
        orders,
        given,
        ERRNO in words,
        checks_floats,
        _corrections_of(call),
    )
    if not any(wanted):
        return call
    steps = partial(_steps, wanted, call.setup.initializer is not None)

    def extended(arguments: bytes, *, installs: bool) -> bytes:
        return archive.append_steps(arguments, call.code.steps, partial(steps, installs=installs))

    if call.runtime == STANDARD.runtime:
        last = extended(call.pieces[-1], installs=True)
    else:
        tail = layout._parse_tail(call.pieces[-1][:-4])
        parts = tuple(extended(part, installs=not number) for number, part in enumerate(tail.calls))
        last = layout.pack_tail(tail._replace(calls=parts))
    pieces = (*call.pieces[:-1], last)
    archive.check_size(sum(map(len, pieces)))
    return replace(call, pieces=pieces)


def corrections_for(versions: frozenset[VersionPair], code: bytes) -> frozenset[str]:
    """Return the corrections of `library_guest` that scientific code may need. Each costs some fuel."""
    code = code.replace(packed_modules(), b"")
    return frozenset(changes_in(versions, code) | ({"today"} if TODAY.search(code) else set()))


def _corrections_of(call: Call) -> tuple[str, ...]:
    if call.runtime == STANDARD.runtime:
        return ()
    head, *_, last = call.pieces
    versions = call.unsent.versions
    return tuple(sorted(_head_corrections(versions, head) | corrections_for(versions, last)))


_head_corrections: Final = lru_cache(maxsize=4)(corrections_for)


def _words_in(code: bytes) -> frozenset[str]:
    return frozenset(word for word in (ERRNO, *FLOAT_CHECKS) if word.encode() in code)


_words_in_head: Final = lru_cache(maxsize=4)(_words_in)


@lru_cache(maxsize=64)
def _steps(wanted: _Observation, has_initializer: bool, first: int, *, installs: bool) -> tuple[Step, ...]:
    """Return one call's steps, numbered from `first`. Only a unit's first call `installs` the observers."""
    modules, subjects, loggers, filters, drawing, orders, given, reads_errors, checks_floats, corrections = (
        wanted
    )
    steps: tuple[Step, ...] = ()
    if (loggers or filters) and installs:
        steps += module_steps(first, DIAGNOSTICS, executing(DIAGNOSTICS, "diagnostics_guest"))
        steps += call_steps(first + len(steps), DIAGNOSTICS, "install", loggers, filters)
    # The sets come first, or the observer of globals would take their replacement for a change.
    for is_needed, guest, name, arguments in (
        (orders or given, "set_guest", "install", [orders, given]),
        (drawing, "generator_guest", "watch", [sorted(drawing), has_initializer]),
        (reads_errors, "errno_guest", "translate", []),
        (checks_floats, "float_guest", "watch", []),
        (corrections, "library_guest", "correct", [corrections]),
    ):
        if is_needed:
            home = f"noria_{guest}"
            steps += module_steps(first + len(steps), home, executing(home, guest)) if installs else ()
            steps += call_steps(first + len(steps), home, name, *arguments)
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
