"""Add `print_guest` to the input of a Python unit, for ``logs="stdout"``.

Other units keep their ids and fuel. The steps follow those of a call's random stream, so the option does not
change its numbers.
"""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from itertools import product
from typing import Final

from noria.functions.capture import archive
from noria.functions.capture.recipes import StepRef, encode_with_refs
from noria.functions.captured import STANDARD, Call
from noria.functions.preludes.bytecode import call_steps, executing, module_steps
from noria.work.guest import container
from noria.work.guest.container import ARGUMENTS_TAG, FUNCTION_TAG, Step
from noria.work.science_guest import layout

HOME: Final = "noria_prints"
STREAM: Final = (container.IMPORT, "sys", "__stdout__")


def returning_prints(call: Call, *, is_batch: bool) -> Call:
    """Return a call or a group that returns its standard output, or raise `ArchiveTooLarge`.

    A call that `is_batch` gets joblib's tasks as its second argument.
    """
    head, *buffers, last = call.pieces
    head, earlier = _head(head, call.runtime)
    first = len(earlier)
    loop = 0 if call.has_columns else 1 if is_batch else None

    def part(arguments: bytes, position: int) -> bytes:
        steps, values = container.parse_part(arguments, ARGUMENTS_TAG, first)
        steps = _with_lasting_stream(steps, earlier) if steps else steps
        if position:
            steps += call_steps(first + len(steps), HOME, "next_part")
        else:
            steps += module_steps(first + len(steps), HOME, executing(HOME, "print_guest"))
            steps += call_steps(first + len(steps), HOME, "install", loop)
        return archive.pack_arguments(steps, values)

    if call.runtime == STANDARD.runtime:
        last = part(last, 0)
    else:
        tail = layout._parse_tail(last[:-4])
        parts = tuple(part(each, position) for position, each in enumerate(tail.calls))
        last = layout.pack_tail(tail._replace(calls=parts))
    pieces = (head, *buffers, last)
    archive.check_size(sum(map(len, pieces)))
    return replace(call, pieces=pieces)


@lru_cache(maxsize=4)
def _head(head: bytes, runtime: str) -> tuple[bytes, tuple[Step, ...]]:
    """Return the new first piece of a call, and the steps of its function."""
    steps, entry = container.parse_part(head[12 : 12 + int.from_bytes(head[8:12])], FUNCTION_TAG)
    function = archive.pack_function(_with_lasting_stream(steps), entry)
    head = archive.join(function, b"") if runtime == STANDARD.runtime else layout.pack_head(function)
    return head, steps


def _with_lasting_stream(steps: tuple[Step, ...], earlier: tuple[Step, ...] = ()) -> tuple[Step, ...]:
    """Let the steps that fetch ``sys.stdout`` get the stream that `print_guest` takes over after them.

    Until then, that name leads to the log. `earlier` are the steps before these.
    """
    lasting: dict[Step, Step] = {(container.IMPORT, "sys", "stdout"): STREAM}
    # If the script has replaced its own stream, the capture calls ``getattr(sys, "stdout")`` instead.
    numbered = list(enumerate((*earlier, *steps)))
    getters = [number for number, step in numbered if step == (container.IMPORT, "builtins", "getattr")]
    modules = [number for number, step in numbered if step == (container.IMPORT, "sys", "")]
    for getter, module in product(getters, modules):
        fetch = encode_with_refs((StepRef(getter), (StepRef(module), "stdout"), {}))
        lasting[container.CALL, fetch] = STREAM
    return tuple(lasting.get(step, step) for step in steps)
