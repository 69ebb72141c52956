"""The result thread of a pool."""

import warnings
from unittest.mock import Mock

from noria import SandboxWarning
from noria.functions.capture.pickled import Pickled
from noria.pool.delivery import PoolTask, ResultDelivery


def test_a_warning_that_a_filter_turns_into_an_error_stops_a_paid_map():
    delivery = ResultDelivery()
    task = PoolTask(None, "running", Mock(), Mock(), calls=3, stops_at_error=True)
    stops_before_the_end = []
    with warnings.catch_warnings():
        warnings.simplefilter("error", SandboxWarning)
        delivery.add(task)
        delivery.deliver(task, range(1), ([1], None))
        delivery.deliver(task, range(1, 2), ([Pickled()], None))
        delivery.thread.post(lambda: stops_before_the_end.append(task.stop.call_count))
        delivery.terminate()
    _, (values, error) = task.receiver.receive.call_args.args
    assert values == []
    assert isinstance(error, SandboxWarning)
    assert stops_before_the_end == [1]
