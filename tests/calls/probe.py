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
ITEMS_WITH_PATHS = 4


def _nothing():
    pass


class Probe:
    """Checks calls on one tier. Calls without options share an executor, as those of a real program do."""

    def __init__(self, tier):
        self._tier = tier
        self._shared = {}
        self._warnings = []
        self._library = None
        sys.path.append(str(Path("site-packages").absolute()))
        _reset_libraries()

    def call_first(self, way, function, item):
        """Make a call before the change, from which Noria may keep something. Only its warnings count."""
        self._answer(way, function, [item], _nothing, {})

    def check(self, number, way, function, item, meanwhile=_nothing, library=None, paths=None, **options):
        """Record a case. `meanwhile` runs between the submission and the wait for the results.

        The sandbox imports the installed package `library` afresh, as a jail does. With `paths`, each
        call also gets the paths for its number, and returns a pair of its result and what they gave.
        """
        self._library = library
        items = [(item, *paths(n)) for n in range(ITEMS_WITH_PATHS)] if paths else [item] * ITEMS[way]
        record = {"number": number, "forked": _forked(function, items, **options)}
        record |= self._answer(way, function, items, meanwhile, options)
        if paths:
            _split_pairs(record)
        with Path("outcomes").open("a") as file:
            print(json.dumps(record, default=repr), file=file)
        self._warnings.clear()
        self._library = None
        _reset_libraries()

    def close(self):
        for executor in self._shared.values():
            executor.shutdown()

    def _answer(self, way, function, items, meanwhile, options):
        """Return Noria's results or its error, and the messages that may name what stayed behind."""
        try:
            with warnings.catch_warnings(record=True, action="always") as caught, ExitStack() as stack:
                results = _call(self._executor(way, options, stack), way, function, items, meanwhile)
        except (Exception, SystemExit) as error:
            text = " ".join([f"{type(error).__name__}: {error}", *getattr(error, "__notes__", ())])
            has_remedy = isinstance(error, ImportError) and "packages=" in text
            is_refusal = has_remedy or isinstance(error, noria.CannotTravel) or "allow=[" in text
            return {"error": text, "messages": [text] if is_refusal else []}
        self._warnings += [
            str(each.message) for each in caught if each.category.__module__.startswith("noria")
        ]
        return {"results": results, "messages": self._warnings}

    def _executor(self, way, options, stack):
        packages = ("dask",) if way == "dask" and self._tier == "sandbox" else ()
        make = noria.NativeExecutor.local if self._tier == "native" else noria.LocalExecutor
        if self._library and self._tier == "sandbox":
            return stack.enter_context(make(1, packages=(*packages, self._library), **options))
        if options:
            return stack.enter_context(make(1, packages=packages, **options))
        if packages not in self._shared:
            self._shared[packages] = make(1, packages=packages)
        return self._shared[packages]


def _split_pairs(record):
    """Leave only the results in a record. What the paths gave must be equal call by call."""
    record["forked"], expected = zip(*record["forked"], strict=True)
    if "results" in record:
        record["results"], found = zip(*record["results"], strict=True)
        if found != expected:
            record["paths"] = f"forked {expected}, but {found}"


def _call(executor, way, function, items, meanwhile):
    if way == "submit":
        futures = [executor.submit(function, item) for item in items]
        meanwhile()
        return [future.result(WAIT_SECONDS) for future in futures]
    if way in ("map", "chunksize"):
        options = {"chunksize": 2} if way == "chunksize" else {}
        results = executor.map(function, items, timeout=WAIT_SECONDS, **options)
        meanwhile()
        return list(results)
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
