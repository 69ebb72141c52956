"""A user's script that prints the last snapshot of each executor. It can kill itself at a journal write."""

import itertools
import json
import os
import signal
import sys
import time

import msgspec

from noria import Executor
from noria.client.linger.lingering import Lingering
from noria.market.requester.journal import JobJournal
from tests.market.client_process import hurry_guard


def work(number):
    return number + sum(0 for _ in range(300_000))


def die_at(point):
    """Die before the write with this number, or else after the last one."""
    writes = itertools.count()
    start = JobJournal.__init__

    def die(*_):
        os.kill(os.getpid(), signal.SIGKILL)

    def trace(statement):
        if statement.startswith(("update", "insert into", "COMMIT")) and next(writes) == point:
            die()

    def open_traced(journal):
        start(journal)
        journal._database.set_trace_callback(trace)

    JobJournal.__init__ = open_traced
    Lingering.close = die


def main(executors=1, dies_at=None, starts_at=0, **options):
    hurry_guard(0.5)
    if dies_at is not None:
        die_at(dies_at)
    for _ in range(executors):
        with Executor(miners=1, replicas=1, **options) as executor:
            time.sleep(max(0, starts_at - time.time()))
            assert list(executor.map(work, range(2), chunksize=1)) == [0, 1]
        print(msgspec.json.encode(executor.stats()).decode())


if __name__ == "__main__":
    main(**json.loads(sys.argv[1]))
