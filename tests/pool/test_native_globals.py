"""A native pool's worker keeps the script's globals, and any worker that drops a change says so."""

import pytest

from tests.native.image_fixtures import script  # noqa: F401

pytestmark = pytest.mark.long

SCRIPT = """
import dataclasses
SEEN = []
STEP = 1

@dataclasses.dataclass
class Item:
    number: int

def is_new(item):
    if item in SEEN:
        return False
    SEEN.append(item)
    return bool(STEP / item.number)

def load():
    global MODEL
    MODEL = len(SEEN)

def use():
    return MODEL

shown = []
warnings.showwarning = lambda message, *_: shown.append(str(message))
"""


def test_globals_last_across_a_pools_functions_but_not_across_pools(script):  # noqa: F811
    script(
        SCRIPT
        + """
with NativeExecutor.local(1) as executor:
    for _ in range(2):
        with noria.Pool(executor=executor) as pool:
            assert list(pool.imap(is_new, map(Item, [1, 2, 1]))) == [True, True, False]
            pool.apply(load)
            assert pool.apply(abs, [-1]) == 1
            assert pool.apply(use) == 2
            assert pool.map(is_new, [Item(2), Item(3)]) == [False, True]
    assert not shown, shown
    with noria.Pool(executor=executor) as pool, pytest.raises(ZeroDivisionError):
        # A call that fails within a chunk runs again, and must not find its own item then.
        pool.map(is_new, map(Item, range(-50, 50)))
"""
    )


def test_an_executor_warns_once_unless_the_initializer_keeps_the_global(script):  # noqa: F811
    script(
        SCRIPT
        + """
run = runner(initializer=load)
assert [run(is_new, Item(1)), run(lambda: len(SEEN))] == [True, 1]
assert not shown, shown
run = runner()
assert [run(is_new, Item(1)) for _ in range(3)] == [True] * 3
(message,) = shown
assert "global SEEN" in message and "initializer=" in message
"""
    )
