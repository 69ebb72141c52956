"""A change to an item after ``map`` never reaches its call."""

import sys
import threading
import tracemalloc

import numpy as np
import pytest

from noria import LocalExecutor, NativeExecutor, Pool
from noria.client.maps import item_copies
from noria.client.maps.item_copies import copied_items
from noria.functions.capture.large.stored import ValueNotStored
from noria.work.science_forms import shared_form
from tests.native.jails import require_jail

STUDY = """
import argparse, collections, dataclasses, functools
class Box:
    def __init__(self, part): self.part = part
@dataclasses.dataclass(slots=True)
class Slotted:
    part: list
class Genes(list): pass
class Node:
    def __init__(self, part): self.name, self.part, self.links = "a", part, set()
    def __hash__(self): return len(self.name)
class Hooked(Box):
    def __getstate__(self): raise AssertionError
class Closing(Box):
    def __del__(self): pass
def ring(part):
    node = Node(part)
    node.links.add(node)
    return node
def enclose(part): return lambda: part
Pair = collections.namedtuple("Pair", "part other")
RATES = [1]
NESTED = [[1]]
def read(item): return item.part[0]
def first(item): return item[0] * len(NESTED)
BOXES = [Box(1)]
def is_shared(item): return item is RATES or item in BOXES
"""


@pytest.mark.parametrize(
    ("item", "part"),
    [
        ("Box(RATES)", "copy.part"),
        ("Hooked(RATES)", "copy.part"),
        ("Slotted(RATES)", "copy.part"),
        ("Pair(RATES, {1})", "copy.part"),
        ("argparse.Namespace(part=RATES)", "copy.part"),
        ("Genes([RATES])", "copy[0]"),
        ("ring(RATES)", "copy.links.pop().part"),
        ("enclose(RATES)", "copy()"),
        ("functools.partial(list, RATES)", "copy()"),
        ("collections.defaultdict(list, a=RATES)", "copy['a']"),
        ("np.array([RATES, None], object)", "copy[0]"),
        ("pd.DataFrame({'a': [RATES, None]})", "copy.a[0]"),
    ],
)
def test_a_copy_keeps_what_its_original_held(item, part, load):
    names = vars(load(STUDY)) | {"np": np, "pd": pytest.importorskip("pandas")}
    original = eval(item, names)
    [(copy, again)] = copied_items([(original, original)], ())
    names["RATES"][0] = 5
    assert (type(copy), copy is again, eval(part, {"copy": copy})) == (type(original), True, [1])


def test_only_an_item_that_has_no_safe_copy_stays_as_it_is(load):
    study = load(STUDY)
    constants = [np.random.mtrand._rand, sys, study.read, np.dtype("f4")]
    items = [([study.RATES, study.Closing([])],), (study.RATES, *constants)]
    kept, (rates, *others) = copied_items(items, ())
    assert (kept is items[0], rates is study.RATES, others) == (True, False, constants)


def test_a_set_of_strings_keeps_its_order():
    sets = [set(map(str, range(size))) for size in range(2, 200)]
    copies = [copy for (copy,) in copied_items(list(zip(sets)), ())]
    assert list(map(list, copies)) == list(map(list, sets))
    assert copies[0] is not sets[0]


ARRAYS = {
    "rows": list,
    "columns": lambda data: list(data.T),
    "fortran": lambda data: [data.T],
    "windows": lambda data: [data[start:] for start in range(100)],
    "reversed windows": lambda data: [data[:start:-1, ::2] for start in range(20)],
    "dates": lambda data: [data.view("M8[s]")],
}


@pytest.mark.parametrize("make", ARRAYS.values(), ids=ARRAYS)
def test_large_arrays_take_little_memory(make, monkeypatch):
    monkeypatch.setattr(item_copies, "MEMORY_BYTES_MAX", 1 << 16)
    monkeypatch.setattr(item_copies, "FILE_BYTES", 1 << 20)
    data = np.arange(1 << 19).reshape(512, 1024).copy()
    tracemalloc.start()
    copies = [copy for (copy,) in copied_items(list(zip(make(data))), ())]
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    expected = make(data.copy())
    data[:] = 0
    assert size < data.nbytes // 4
    assert all(map(np.array_equal, copies, expected))
    assert (np.isfortran(copies[-1]), shared_form(copies[-1])) == (np.isfortran(expected[-1]), None)


def test_a_disk_without_room_refuses_the_map(monkeypatch, tmp_path):
    monkeypatch.setattr(item_copies, "MEMORY_BYTES_MAX", 0)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "absent"))
    with pytest.raises(ValueNotStored, match="TMPDIR"):
        copied_items([(np.zeros(1000),)], ())


def local(is_native, **options):
    if is_native:
        require_jail()
    return (NativeExecutor.local if is_native else LocalExecutor)(1, **options)


@pytest.mark.slow
@pytest.mark.parametrize("is_native", [False, True])
def test_a_resumed_map_runs_and_saves_its_items_as_they_were(is_native, load, tmp_path, monkeypatch):
    study = load(STUDY)
    items = [study.Box([number]) for number in range(6)]
    with local(is_native, resume=tmp_path / "saved") as executor:
        monkeypatch.setattr(executor._dispatcher.calls, "window", lambda _: 1)
        results = executor.map(study.read, items, chunksize=1)
        items[-1].part[0] = 0
        assert list(results) == list(range(6))
    with local(is_native, resume=tmp_path / "saved") as executor:
        again = executor.submit(study.read, study.Box([5]))
    assert (again.is_reused, again.result()) == (True, 5)


@pytest.mark.slow
@pytest.mark.parametrize("is_native", [False, True])
def test_a_pool_has_the_items_and_globals_of_the_moment_of_its_map(is_native, load):
    study = load(STUDY)
    has_changed = threading.Event()
    with local(is_native) as executor, Pool(executor=executor) as pool:
        pool._task_thread.post(lambda: has_changed.wait(60))
        results = pool.imap(study.first, iter(study.NESTED))
        study.NESTED[0][0] = 5
        study.NESTED.append([])
        has_changed.set()
        assert list(results) == [1]


@pytest.mark.slow
def test_an_item_that_is_a_global_stays_that_global(load, monkeypatch):
    study = load(STUDY)
    with LocalExecutor(1) as executor:
        monkeypatch.setattr(executor._dispatcher.calls, "window", lambda _: 1)
        results = executor.map(study.is_shared, [[1], study.RATES, *study.BOXES], chunksize=1)
        study.BOXES[0].part = 5
        assert list(results) == [False, True, True]
