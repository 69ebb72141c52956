import math
import random
from itertools import combinations, permutations

import pytest

from tests.cases import CASES
from tests.hosting.linearizability import History, NotLinearizable, Operation, append, check, check_appends


def done(argument, start, end, result):
    return Operation(argument, start, end, tuple(result))


GOOD = {
    "nothing": [],
    "overlapping writes in either order": [done("a", 0, 3, "ba"), done("b", 1, 2, "b")],
    "an old read during a write": [done("a", 0, 3, "a"), done(None, 1, 2, "")],
    "a write without an answer that never happens": [Operation("a", 0), done("b", 1, 2, "b")],
    "a write without an answer that happens late": [
        Operation("a", 0),
        done("b", 1, 2, "b"),
        done(None, 3, 4, "ba"),
    ],
}
BAD = {
    "a lost write": [done("a", 0, 1, "a"), done("b", 2, 3, "b")],
    "a write applied twice": [done("a", 0, 1, "a"), done(None, 2, 3, "aa")],
    "a write without an answer applied twice": [Operation("a", 0), done(None, 2, 3, "aa")],
    "a stale read": [done("a", 0, 1, "a"), done(None, 2, 3, "")],
    "reads that go back during a write": [done("a", 0, 9, "a"), done(None, 1, 2, "a"), done(None, 3, 4, "")],
    "a read of the future": [done(None, 0, 1, "a"), done("a", 2, 3, "a")],
    "an invented value": [done(None, 0, 1, "x")],
    "two histories": [done("a", 0, 3, "a"), done("b", 1, 2, "b")],
    "writes against real time": [done("a", 0, 1, "ba"), done("b", 2, 3, "b")],
    "a refused write that happens": [Operation("a", 0, is_void=True), done(None, 2, 3, "a")],
}


@pytest.mark.parametrize("name", BAD)
def test_a_bad_history_is_rejected(name):
    with pytest.raises(NotLinearizable):
        check_appends(BAD[name])


@pytest.mark.parametrize("name", GOOD)
def test_a_good_history_is_accepted(name):
    assert is_accepted(check_appends, GOOD[name])


def is_accepted(checker, *arguments):
    try:
        checker(*arguments)
    except NotLinearizable:
        return False
    return True


def swap(state, value):
    return (state if value is None else value), state


def has_order(operations, initial, step):
    answered = [each for each in operations if each.end < math.inf]
    unanswered = [each for each in operations if each.end == math.inf]
    for count in range(len(unanswered) + 1):
        for some in combinations(unanswered, count):
            for order in permutations([*answered, *some]):
                state, fits = initial, all(a.start <= b.end for a, b in combinations(order, 2))
                for each in order if fits else ():
                    state, result = step(state, each.argument)
                    fits &= each.end == math.inf or result == each.result
                if fits:
                    return True
    return False


@pytest.mark.slow
@pytest.mark.parametrize(("initial", "step"), [(0, swap), ((), append)])
def test_the_search_agrees_with_trying_every_order(initial, step):
    rng, verdicts = random.Random(1), []
    for _ in range(400 * CASES):
        state, operations = initial, []
        for _ in range(rng.randint(2, 5)):
            argument, start = rng.choice([None, 1, 2]), rng.randrange(6)
            after, result = step(state, argument)
            state = after if rng.random() < 0.9 else state
            end = start + rng.choice([0, 2, 5, math.inf])
            operations.append(Operation(argument, start, end, result))
        verdicts.append(has_order(operations, initial, step))
        assert is_accepted(check, operations, initial, step) == verdicts[-1], operations
        assert step is swap or is_accepted(check_appends, operations) == verdicts[-1], operations
    assert 0.2 < sum(verdicts) / len(verdicts) < 0.9


def test_a_history_records_calls_with_its_clock():
    history = History(iter(range(9)).__next__)
    with history.call("a") as call:
        call.returns(("a",))
    with history.call(None) as call:
        call.returns(())

    assert [(each.start, each.end) for each in history.operations] == [(0, 1), (2, 3)]
    assert not is_accepted(check_appends, history.operations)
