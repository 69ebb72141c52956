"""A call is never answered with a result that it computed from another order of a set."""

import itertools
import os
import pickle
import string
import subprocess
import sys
from dataclasses import dataclass
from fractions import Fraction
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria import NativeExecutor, RunChanged
from noria.client.resume.symbols import SymbolTable
from noria.functions.preludes.call_setup import call_setup
from noria.native.backend import NativeCalls
from noria.native.image.origins import ModuleTransferPolicy
from noria.native.limits import NativeCallOptions
from noria.native.resume.tier import NativeTier
from tests.calls.identity.probe import identities
from tests.native.jails import require_jail


@dataclass(frozen=True)
class Cell:
    number: int


@dataclass(frozen=True)
class Named:
    number: int
    name: str = "a text that the hash ignores"

    def __hash__(self):
        return self.number


class Colliding:
    def __init__(self, number):
        self.number = number

    def __hash__(self):
        return 0

    def __eq__(self, other):
        return self.number == other.number


MEMBERS = set()
KINDS = [int, float, complex, np.int64, Fraction, Cell, Named, Colliding, lambda number: (number, None)]
ORDERS = st.lists(st.integers(0, 5).map(lambda n: 8 * n), min_size=2, unique=True).flatmap(
    lambda numbers: st.tuples(st.just(numbers), st.permutations(numbers))
)


def listed(members=None):
    return list(members or MEMBERS)


def native_tier(env=None):
    setup = call_setup(env, None, ())
    return NativeTier(
        NativeCalls(NativeCallOptions(), ModuleTransferPolicy(), setup, None, None, None, False), Path()
    )


def describe(tier, members, *, is_global=False):
    globals()["MEMBERS"] = members if is_global else set()
    values = [] if is_global else [members]
    return tier.identity(listed).call(values, {}), tier.symbols(tier.encoder(listed)(values, ""))


def is_reused(old, new):
    return old[0] == new[0] and not old[1].is_reordered(new[1])


@pytest.mark.soak
@given(ORDERS, st.sampled_from(KINDS), st.sampled_from([set, frozenset]), st.booleans())
def test_a_reused_native_result_has_seen_the_order_that_a_new_call_would(orders, kind, table, is_global):
    tier = native_tier()
    old, new = (table(map(kind, numbers)) for numbers in orders)
    described = [describe(tier, members, is_global=is_global) for members in (old, new)]
    if is_reused(*described):
        assert list(pickle.loads(pickle.dumps(old))) == list(pickle.loads(pickle.dumps(new)))
    else:
        assert list(old) != list(new)


@pytest.mark.long
@given(ORDERS, st.sampled_from([int, float, str, Cell]))
def test_the_sandbox_gets_one_order_for_equal_sets(orders, kind):
    captured = identities("sandbox").of(listed)._captured
    old, new = (captured.call([set(map(kind, numbers))]).pieces for numbers in orders)
    assert old == new


def test_texts_have_an_order_only_if_the_jail_has_a_hash_seed():
    pairs = itertools.combinations(string.ascii_letters, 2)
    one, other = next((one, other) for one, other in pairs if [*{one, other}] != [*{other, one}])
    for env, expected in ((None, True), ({"PYTHONHASHSEED": "1"}, False)):
        tier = native_tier(env)
        assert is_reused(describe(tier, {one, other}), describe(tier, {other, one})) == expected


LEGENDS = """
import pathlib, pickle, sys
from noria.native.identity.set_orders import orders_in
from noria.native.image.origins import ModuleTransferPolicy
def orders(members):
    pickler = pickle.Pickler(sys.stderr.buffer)
    pickler.dump(members)
    return tuple(orders_in([pickler], ModuleTransferPolicy(), has_hash_seed=False))
numbers = [int(word) for word in sys.argv[1:]]
texts = list("abcdef")
sets = [{*texts, None, 1, 2}, set(zip(texts, range(6))), set(map(pathlib.Path, texts)), {*numbers, "a"}]
sets.append({*map(complex, numbers), "a"})
sys.stdout.buffer.write(pickle.dumps(list(map(orders, sets))))
"""


@pytest.mark.long
def test_another_hash_seed_is_no_change_but_another_order_of_numbers_among_texts_is():
    def legends(seed, *numbers):
        env = os.environ | {"PYTHONHASHSEED": seed}
        command = [sys.executable, "-c", LEGENDS, *numbers]
        done = subprocess.run(command, env=env, capture_output=True, check=True)
        return [SymbolTable({}, sets=sets) for sets in pickle.loads(done.stdout)]

    found = map(SymbolTable.is_reordered, legends("1", "0", "8"), legends("2", "8", "0"))
    assert list(found) == [False, False, False, True, True]


@pytest.mark.long
def test_only_the_calls_whose_set_has_another_order_run_again(capsys):
    require_jail()

    def run(*numbers):
        items = [set(map(Named, numbers)), {Named(1), Named(2)}]
        with NativeExecutor.local(1, resume="run") as executor:
            return [[one.number for one in found] for found in executor.map(listed, items, chunksize=1)]

    assert run(0, 8) == [[0, 8], [1, 2]]
    assert run(8, 0) == [[8, 0], [1, 2]]
    assert (
        "reused 1 result from 'run'; 1 result ran again because of another order" in capsys.readouterr().err
    )


def add_the_next(members):
    done = Path("state").read_text().split() if Path("state").exists() else []
    Path("new").write_text(" ".join([*done, str(list(members)[len(done)].number)]))
    Path("new").rename("state")
    raise InterruptedError


@pytest.mark.long
def test_a_checkpoint_goes_to_another_order_only_on_request():
    require_jail()

    def run(*numbers, **options):
        with NativeExecutor.local(1, resume="run", checkpoint="state", **options) as executor:
            future = executor.submit(add_the_next, set(map(Named, numbers)))
        return future.checkpoint.read_text()

    assert run(0, 8, 7) == "0"
    with NativeExecutor.local(1, resume="run", checkpoint="state") as executor:
        for _ in range(2):
            with pytest.raises(RunChanged, match="another order"):
                executor.submit(add_the_next, set(map(Named, (8, 0, 7))))
    assert run(0, 8, 7) == "0 8"
    assert run(8, 0, 7, changed="rerun") == "8"
    assert run(8, 0, 7) == "8 0"
    assert run(0, 8, 7, changed="keep") == "8 0 7"
