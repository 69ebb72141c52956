"""Makes a call in a forked process and through Noria, and appends both results to the file ``outcomes``.

Each generated program imports a copy of this file, so it imports nothing from the tests.
"""

import decimal
import json
import multiprocessing
import os
import sys
import warnings
from contextlib import ExitStack
from pathlib import Path

import noria

WAIT_SECONDS = 240
ITEMS = {"submit": 1, "map": 8, "chunksize": 4, "joblib": 4, "dask": 1}


class Probe:
    """Checks calls on one tier. Calls without options share an executor, as those of a real program do."""

    def __init__(self, tier):
        self._tier = tier
        self._shared = {}
        _reset_libraries()

    def check(self, number, way, function, item, **options):
        items = [item] * ITEMS[way]
        record = {"number": number, "forked": _forked(function, items, **options)}
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            try:
                record["results"] = self._results(way, function, items, options)
                own = [each for each in caught if each.category.__module__.startswith("noria")]
                record["messages"] = [str(each.message) for each in own]
            except (Exception, SystemExit) as error:
                text = " ".join([f"{type(error).__name__}: {error}", *getattr(error, "__notes__", ())])
                has_remedy = isinstance(error, ImportError) and "packages=" in text
                record["error"] = text
                record["messages"] = [text] if has_remedy or isinstance(error, noria.CannotTravel) else []
        with Path("outcomes").open("a") as file:
            print(json.dumps(record, default=repr), file=file)
        _reset_libraries()

    def close(self):
        for executor in self._shared.values():
            executor.shutdown()

    def _results(self, way, function, items, options):
        packages = ("dask",) if way == "dask" and self._tier == "sandbox" else ()
        make = noria.NativeExecutor.local if self._tier == "native" else noria.LocalExecutor
        with ExitStack() as stack:
            if options:
                executor = stack.enter_context(make(1, packages=packages, **options))
            elif packages in self._shared:
                executor = self._shared[packages]
            else:
                executor = self._shared[packages] = make(1, packages=packages)
            return _call(executor, way, function, items)


def _call(executor, way, function, items):
    if way == "submit":
        return [executor.submit(function, item).result(WAIT_SECONDS) for item in items]
    if way == "map":
        return list(executor.map(function, items, timeout=WAIT_SECONDS))
    if way == "chunksize":
        return list(executor.map(function, items, timeout=WAIT_SECONDS, chunksize=2))
    if way == "joblib":
        import joblib

        import noria.joblib  # noqa: F401

        with joblib.parallel_config(backend="noria", executor=executor):
            # Joblib submits all but the first tasks from another thread.
            parallel = joblib.Parallel(pre_dispatch=2, timeout=WAIT_SECONDS)
            return parallel(joblib.delayed(function)(item) for item in items)
    import dask

    return list(dask.compute(*map(dask.delayed(function), items), scheduler=executor))


def _forked(function, items, env=None, initializer=None, initargs=()):
    """Return what one forked worker computes for the items, in their order."""
    receiver, sender = multiprocessing.Pipe(duplex=False)

    def work():
        os.environ.update(env or {})
        if initializer:
            initializer(*initargs)
        sender.send([function(item) for item in items])

    worker = multiprocessing.get_context("fork").Process(target=work, daemon=True)
    with receiver:
        with sender, warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # The executors' threads are idle.
            worker.start()
        if not receiver.poll(WAIT_SECONDS):
            raise TimeoutError("the forked process gave no result")
        results = receiver.recv()
    worker.join()
    return results


def _reset_libraries():
    """Undo what a case has done to libraries, because the next one runs in the same process."""
    sys.argv = [sys.argv[0], "--rate", "7"]
    decimal.setcontext(decimal.Context())
    if "numpy" in sys.modules:
        sys.modules["numpy"].set_printoptions(precision=8)
