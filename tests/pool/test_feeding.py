"""When a chunk of `imap` counts as overdue."""

from concurrent.futures import Future
from unittest.mock import Mock

from noria.pool.feeding import MapFeeder, _GroupState


def test_only_the_end_of_an_earlier_chunk_restarts_the_clock_of_a_chunk():
    feeder = MapFeeder(Mock(), Mock(), None, is_chunked=True)
    states = [
        _GroupState(range(first, first + 2), Mock(), [(), ()], running_since=1.0) for first in (0, 2, 4)
    ]
    futures = [Future() for _ in states]
    for future, state in zip(futures, states, strict=True):
        feeder._start(lambda future=future: future, state)
    futures[1].set_result((["c", "d"], None))
    states[1].on_outcome.assert_called_once_with(range(2, 4), (["c", "d"], None))
    assert (states[0].running_since, states[2].running_since) == (1.0, None)
