"""The fuel of every streamed part is a limit at which the same input ends with status 2 and no output."""

import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import accumulate, product, takewhile

import pytest

from noria.inference.local_prompt import LocalPrompt
from noria.work.pool.process import STACK_BYTES
from tests.work.model_modules import RANDOM, TOKENS, model_command, transfer
from tests.work.modules import ECHO, FLOOD, const

ACTIONS = {
    "write": transfer(1, TOKENS, const(3)),
    "empty write": transfer(1, TOKENS, const(0)),
    "failed write": transfer(1, -1, const(3)),
    "log": transfer(2, TOKENS, const(1)),
    "random": RANDOM,
    "trap": b"\0",
}


def ending(outcome):
    return outcome.status, outcome.output, outcome.fuel


def checked_parts(program, given):
    parts = []
    whole = program.run(given, 1 << 40, on_output=lambda *part: parts.append(part))
    assert ending(whole) == ending(program.run(given, 1 << 40))
    offsets, pieces, fuels = ([part[index] for part in parts] for index in range(3))
    assert offsets == list(accumulate(map(len, pieces), initial=0))[:-1]
    assert [*fuels, whole.fuel] == sorted({*fuels, whole.fuel})
    assert whole.status != 0 or whole.output.startswith(b"".join(pieces))
    for fuel in fuels:
        assert ending(program.run(given, fuel)) == (2, b"", fuel)
    return tuple(parts)


@pytest.mark.long
def test_every_sequence_of_three_actions(sandboxes):
    for actions in product(ACTIONS, repeat=3):
        program = sandboxes[0].load(model_command(b"".join(ACTIONS[action] for action in actions)))
        streamed = list(takewhile(lambda action: "write" in action, actions))
        assert len(checked_parts(program, b"")) == streamed.count("write"), actions


@pytest.mark.long
def test_an_answer_can_be_cancelled_after_each_token_on_every_engine(sandboxes, tiny_model):
    given = LocalPrompt("tiny", "Hello", max_tokens=4).unit.input
    programs = [sandbox.load(tiny_model.module(), blobs=tiny_model.folder) for sandbox in sandboxes]
    (parts,) = {checked_parts(program, given) for program in programs}
    assert len(parts) == 4


def test_the_fuel_is_exactly_that_on_entering_the_write(sandboxes):
    program = sandboxes[0].load(model_command(ACTIONS["write"]))
    ((_, _, fuel),) = checked_parts(program, b"")
    parts, write_price = [], 40 + 4 + 1
    program.run(b"", fuel + write_price - 1, on_output=lambda *part: parts.append(part))
    assert parts == []
    program.run(b"", fuel + write_price, on_output=lambda *part: parts.append(part))
    assert parts == [(0, bytes(3), fuel)]


@pytest.mark.long
def test_the_number_of_parts_is_limited(sandboxes):
    program, offsets = sandboxes[0].load(FLOOD), []
    # With a worker's stack, the calls need no new Python thread state each, and are much faster.
    usual = threading.stack_size(STACK_BYTES)
    with ThreadPoolExecutor(1) as thread:
        thread.submit(program.run, b"x", 3 * 10**7, on_output=lambda offset, *_: offsets.append(offset))
        threading.stack_size(usual)
    assert len(offsets) == 1 << 18


def test_an_error_of_the_listener_is_no_result(sandboxes):
    for sandbox in sandboxes:
        with pytest.raises(ZeroDivisionError):
            sandbox.load(ECHO).run(b"x", 10**6, on_output=lambda *_: 1 / 0)
