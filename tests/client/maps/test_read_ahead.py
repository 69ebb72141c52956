"""An iterator's items are grouped without waiting for it, and keep the values that they had when read."""

import itertools
import threading
from functools import partial

import pytest

from noria.client.maps.item_copies import SMALL_BYTES, small_copy
from noria.client.maps.reading import read_ahead

HELD = [1]
COPY = partial(small_copy, held={id(HELD)})


def test_the_items_before_a_blocked_one_do_not_wait():
    may_end = threading.Event()

    def items():
        yield from zip(range(3))
        assert may_end.wait(60)

    chunks = read_ahead(COPY, items(), lambda: 100)
    assert list(itertools.islice(itertools.chain.from_iterable(chunks), 3)) == [(0,), (1,), (2,)]
    may_end.set()
    assert list(chunks) == []


def test_an_endless_iterator_is_read_only_for_one_list():
    numbers = itertools.count()
    threads = set(threading.enumerate())
    chunks = read_ahead(COPY, zip(numbers), lambda: 5)
    next(chunks)
    (reader,) = (one for one in set(threading.enumerate()) - threads if one.name == "noria-pool-items")
    chunks.close()
    reader.join(60)
    assert next(numbers) == 5


@pytest.mark.parametrize("value", [[HELD], [0] * SMALL_BYTES, iter([])], ids=["held", "large", "opaque"])
def test_an_item_without_a_copy_is_alone_and_pauses_the_iterator(value):
    items = iter([(1,), (value,), (2,)])
    chunks = read_ahead(COPY, items, lambda: 100)
    assert next(chunks) == [(1,)]
    ((alone,),) = next(chunks)
    assert alone is value
    assert list(items) == [(2,)]
