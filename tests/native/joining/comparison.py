"""Compares a program's joined calls with its single ones."""

import re

from tests.native.joining.acts import FAILING
from tests.native.joining.programs import run, steady

STATE = ("left", "in_process", "in_jail")
FIRST_CASE = re.compile(
    r"'[^']*'(?= stays on this machine| are kept in)"
    r"|'[^']*'(?= may differ[^:]*: a call looked for it)|\d+(?= files may differ)"
)
"""A function tells once of kept files, and describes the call which has ended first.

A call that lists a folder has missed those files that others have returned before its own end.
"""


def compare(program, make_executor, folder, *, is_ordered):
    """Run a program both ways, assert that the runs agree, and return them.

    What a call finds in its process is compared only if the calls run in the order of their submission.
    """
    single = run(program, make_executor, folder, join=False)
    joined = run(program, make_executor, folder, join=True)
    _check(program, single)
    _check(program, joined)
    if is_ordered:
        _check_cancelled(program, single)
        _check_cancelled(program, joined)
    expected = _facts(program, single, is_ordered)
    found = _facts(program, joined, is_ordered)
    differences = [
        f"{key}: {_excerpt(expected.get(key), found.get(key))}"
        for key in expected | found
        if expected.get(key) != found.get(key)
    ]
    assert not differences, "\n".join(differences)
    assert single.shared_calls == 0
    return single, joined


def _check(program, seen):
    """Assert what holds for any run."""
    assert sorted(seen.callbacks) == sorted(seen.futures)
    for number, is_withdrawn in seen.withdrawn.items():
        future = seen.futures[number]
        assert future.cancelled() == is_withdrawn, number
        assert is_withdrawn or future.result()["value"] == number * number
    for step in program.steps:
        call = seen.calls.get(step.number, {})
        if call:
            assert ("value" not in call) == (step.kind in FAILING), (step, call)
        for name in ("in_process", "in_jail"):
            if earlier := call.get(name):
                assert len(set(earlier)) == len(earlier), f"a call has run twice: {earlier}"
                assert earlier[-1] == step.number
    drawn = [seen.calls[step.number]["value"] for step in program.steps if step.kind == "random"]
    assert len(set(drawn)) == len(drawn)


def _check_cancelled(program, seen):
    """Assert that no cancelled call has run. At a miner, a single one that is ordered ahead may have."""
    asked = {step.number for step in program.steps if step.withdrawal == "cancel"}
    have_run = {number for call in seen.calls.values() for number in call.get("in_jail", ())}
    assert not [number for number in asked & have_run if seen.withdrawn[number]]


def _facts(program, seen, is_ordered):
    facts = {f"file {name}": content for name, content in seen.files.items()}
    for step in program.steps:
        for name, value in seen.calls.get(step.number, {}).items():
            is_drawn = (step.kind, name) == ("random", "value") and "seed" not in program.options
            if is_drawn or (name in STATE and not is_ordered):
                continue
            if name in ("in_process", "in_jail"):
                # A withdrawal races with the call's start.
                value = [number for number in value if number not in seen.withdrawn]
            if (step.kind, name) == ("flood", "log"):
                # The guide says that a long log may lose more of its middle.
                value = value[:10_000], value[-10_000:]
            facts[f"{name} of {step}"] = value
    facts["warnings"] = [each if is_ordered else FIRST_CASE.sub("", each) for each in seen.warnings]
    for name in ("stdout", "stderr"):
        text = steady(getattr(seen, name))
        # A print without a line end runs into that of whichever call ends next.
        lines = (text if is_ordered else text.replace("has no end", "has no end\n")).splitlines()
        lines = [line if is_ordered else FIRST_CASE.sub("", line) for line in lines]
        # Which lines of a flood arrive from a miner is a matter of timing, for a single call too.
        facts[name] = sorted(line for line in lines if is_ordered or "'flood'" not in line)
    return facts


def _excerpt(single, joined):
    if (
        isinstance(single, list)
        and isinstance(joined, list)
        and sorted(map(str, single)) != sorted(map(str, joined))
    ):
        single, joined = [x for x in single if x not in joined], [x for x in joined if x not in single]
    return f"single {single!r:.600}, but joined {joined!r:.600}"
