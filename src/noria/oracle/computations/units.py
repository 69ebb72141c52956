"""The unit that a computation runs for an input, and the answer in its outcome.

The unit's input is the record. It has no salt, and its time is the request's, so all reporters agree on it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from noria.functions.capture import archive, values
from noria.functions.capture.recipes import StepRef, encode_with_refs
from noria.functions.preludes.clock import CLOCK_FUEL, may_read_clock, with_clock
from noria.functions.preludes.patch_code import patch_steps
from noria.inference.engine.answer import Answer
from noria.inference.engine.errors import InvalidRequest
from noria.inference.engine.formats import SALT_BYTES, Kind, encode_input
from noria.oracle.extract import BAD_ARGUMENTS, BAD_RESULT, FUNCTION_FAILED, OUT_OF_FUEL
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.sources.document import Computation
from noria.oracle.terms import TEXT_BYTES_MAX
from noria.work.guest.container import ATTRIBUTE, CALL, IMPORT, MODULE, OUTPUT_MAGIC, Step, parse_raised
from noria.work.runtimes import SCIENCE
from noria.work.science_patches.notices import MARK
from noria.work.units.receipts import Status
from noria.work.workers import InvalidProgram, Outcome

OUTPUT_BYTES_MAX: Final = 1 << 17
"""Covers an exception with its traceback. Nothing longer is decoded."""


@dataclass(frozen=True, slots=True)
class Result:
    """An answer, or one of `noria.oracle.extract.REASONS` with an explanation that nobody signs."""

    record: bytes
    value: bytes | str
    detail: str = ""
    fuel: int = 0


async def compute(
    computation: Computation, data: bytes, fuel: int, sandbox: FunctionSandbox, time: int | None = None
) -> Result:
    """Run a computation on any input, or raise `CannotObserve`. A function's clock starts at `time`."""
    record = data
    limit = fuel
    answer = None
    if computation.function is not None:
        record = function_record(computation, data)
        if time is not None and needs_clock(computation):
            record = with_clock(record, time * 10**9)
            limit += CLOCK_FUEL
    elif computation.runtime == "model":
        try:
            answer = await asyncio.to_thread(_empty_answer, computation, data, sandbox)
        except (UnicodeError, InvalidRequest) as error:
            return Result(data, BAD_ARGUMENTS, f"the input is no prompt: {error}")
        record = encode_input(Kind.ANSWER, answer.request, ())
    try:
        outcome = await (
            sandbox.run_module(computation.code, record, fuel)
            if computation.program is None
            else sandbox.run(record, limit, computation.program)
        )
    except InvalidProgram as error:
        return Result(record, FUNCTION_FAILED, f"the sandbox refuses the module: {error.args[-1]}")
    value, detail = _failure(outcome, fuel) or (outcome.output, "")
    if isinstance(value, bytes) and computation.function is not None:
        value, detail = _returned(value)
    elif isinstance(value, bytes) and answer is not None:
        value = answer.read(value).text.encode()
    if isinstance(value, bytes) and len(value) > TEXT_BYTES_MAX:
        value, detail = BAD_RESULT, f"the answer has {len(value):,} bytes, but the limit is 1,024"
    return Result(record, value, detail, outcome.fuel)


def needs_clock(computation: Computation) -> bool:
    """Return whether a computation's records hold the time of their requests."""
    return computation.function is not None and may_read_clock(computation.code)


def function_record(computation: Computation, data: bytes) -> bytes:
    """Return the archive that runs the code as a module and calls its function. These bytes never change."""
    code = computation.code.decode()
    steps: tuple[Step, ...] = patch_steps() if computation.runtime == SCIENCE else ()
    first = len(steps)
    steps += (
        (MODULE, "noria_source", "<source>"),
        (ATTRIBUTE, first, "__dict__"),
        (IMPORT, "builtins", "compile"),
        (CALL, encode_with_refs((StepRef(first + 2), (code, "<source>", "exec"), {"dont_inherit": True}))),
        (IMPORT, "builtins", "exec"),
        (CALL, encode_with_refs((StepRef(first + 4), (StepRef(first + 3), StepRef(first + 1)), {}))),
        (ATTRIBUTE, first, computation.function),
    )
    program = archive.pack_function(steps, encode_with_refs(StepRef(first + 6)))
    return archive.join(program, archive.pack_arguments((), values.encode(((data,), {}))))


def _empty_answer(computation: Computation, data: bytes, sandbox: FunctionSandbox) -> Answer:
    assert computation.program is not None
    model = sandbox.model(computation.program)
    text = data.decode()
    system = computation.system
    if model.has_chat:
        prompt = model.chat_prompt([*([("system", system)] if system else ()), ("user", text)])
    else:
        prompt = model.text_prompt(system + text)
    salt = bytes(SALT_BYTES)
    return Answer(model, model.request(prompt, max_tokens=computation.max_tokens, temperature=0, salt=salt))


def _failure(outcome: Outcome, fuel: int) -> tuple[bytes | str, str] | None:
    if outcome.status == Status.OK:
        return None
    if outcome.status == Status.OUT_OF_FUEL:
        return OUT_OF_FUEL, f"its limit is {fuel:,}"
    log = outcome.log[-200:].decode(errors="replace")
    return FUNCTION_FAILED, f"it ended with the status {outcome.status.name}" + (log and f": {log}")


def _returned(output: bytes) -> tuple[bytes | str, str]:
    """Read a Python unit's output. The function can write any bytes in its place."""
    if len(output) > OUTPUT_BYTES_MAX:
        return BAD_RESULT, "the result is too long"
    start = len(OUTPUT_MAGIC) + 1
    head = output[:start]
    body = output[start:]
    with suppress(values.MalformedValue):
        if head == OUTPUT_MAGIC + b"X":
            raised = parse_raised(body)
            _, found, frame = raised.traceback.rpartition('File "<source>", ')
            place = frame.partition("\n")[0] + ": " if found else ""
            return FUNCTION_FAILED, f"{place}{raised.kind.rpartition(':')[2]}: {raised.message}"
        if body.startswith(MARK):  # A contract cannot see a warning, so the doubtful value must not reach it.
            return BAD_RESULT, body[5 : 5 + int.from_bytes(body[1:5])].decode(errors="replace")
        match values.decode(body) if head == OUTPUT_MAGIC + b"V" else None:
            case bytes(answer):
                return answer, ""
            case tuple(("input" | "result" as part, str(detail))):  # A huge range has no length.
                return BAD_ARGUMENTS if part == "input" else BAD_RESULT, detail
    return BAD_RESULT, "a function without annotations must return bytes"
