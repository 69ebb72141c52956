"""A run orders an unfinished call's unit again, although its sets now have another order."""

import sqlite3
from concurrent.futures import CancelledError
from contextlib import closing
from itertools import count, islice

import pytest

from noria import NativeExecutor
from noria.native.local import LocalJob
from tests.native.jails import require_jail

pytestmark = pytest.mark.long

WORDS = list(islice((word for word in map("word {}".format, count()) if hash(word) % 8 == 0), 50))
PAIR = next([a, b] for a in WORDS for b in WORDS if list({a, b}) != list({b, a}))
"""Two strings that compete for a slot, so that one process can give their set both orders."""
KNOWN = set()


def common(words):
    return len(KNOWN & words)


def query(statement):
    with closing(sqlite3.connect("run/.noria-resume/results")) as database, database:
        return database.execute(statement).fetchall()


@pytest.fixture
def run(monkeypatch):
    """Return a function that makes one call and returns its unit's id. Without a value, the call is lost."""
    require_jail()
    in_jail = LocalJob._run

    def run(known, words, value=None, secret=b"own"):
        ordered = []

        def note(job, unit, *rest):
            ordered.append(unit.unit_id)
            if value is None:
                raise CancelledError
            return in_jail(job, unit, *rest)

        monkeypatch.setattr(LocalJob, "_run", note)
        monkeypatch.setitem(globals(), "KNOWN", set(known))
        with NativeExecutor.local(1, resume="run") as executor:
            executor._backend._secret = secret
            future = executor.submit(common, set(words))
        assert value is None or future.result() == value
        return ordered[0]

    return run


@pytest.mark.parametrize(("known", "words"), [(PAIR, PAIR[:1]), (PAIR[:1], PAIR)], ids=["global", "argument"])
def test_a_reordered_set_gives_the_same_unit_whose_pickles_go_with_its_result(run, known, words):
    assert run(known, words) == run(known[::-1], words[::-1], 1)
    assert query("select * from pieces") == []


def test_other_members_give_their_own_result(run):
    assert run(PAIR, PAIR) != run([PAIR[0], "other"], PAIR, 1)


def test_pickles_from_a_stranger_are_not_sent(run):
    assert run(PAIR, PAIR, secret=b"other") != run(PAIR[::-1], PAIR)


@pytest.mark.parametrize(
    "damage", ["update pieces set data = 'text'", "delete from pieces", "update sent set sealed = 7"]
)
def test_changed_pickles_are_replaced(run, damage):
    first = run(PAIR, PAIR)
    query(damage)
    assert first != run(PAIR[::-1], PAIR) == run(PAIR, PAIR)


def test_a_call_without_such_a_set_stores_no_input(run):
    run([1, 2], [2, 3])
    assert query("select * from pieces") == []
