"""A script that uses executors, and fails if they change the state of its process.

Its arguments name the executors. They live in a second thread, while the main one draws random numbers and
looks at the state, so that it also notices changes that are undone later. Only a new process shows what
imports do.
"""

import asyncio
import builtins
import decimal
import gc
import locale
import logging
import multiprocessing
import os
import random
import re
import signal
import socket
import subprocess
import sys
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import joblib
import numpy as np

SECONDS = 300
PAUSE_SECONDS = 0.005


def shared_state():
    filters = [rule for rule in list(warnings.filters) if "parsed by noria" not in str(rule)]
    structlog = sys.modules.get("structlog")
    status = Path("/proc/self/status")
    return {
        "signal handlers": [signal.getsignal(number) for number in signal.valid_signals()],
        "warnings": (filters, warnings.showwarning, warnings.formatwarning),
        "root logger": (logging.root.level, list(logging.root.handlers), list(logging.root.filters)),
        "logging": (logging.getLoggerClass(), logging.getLogRecordFactory(), logging.root.manager.disable),
        "log levels": logging.getLevelNamesMapping(),
        # Another thread may be in the middle of its import.
        "structlog": getattr(structlog, "is_configured", bool)(),
        "environment": dict(os.environ),
        "folder": Path.cwd(),
        "umask": re.findall("Umask:.*", status.read_text()) if status.exists() else None,
        "limits": (sys.getrecursionlimit(), sys.get_int_max_str_digits(), sys.getswitchinterval()),
        "collector": gc.get_threshold(),
        "event loop policy": asyncio.get_event_loop_policy(),
        "paths": (list(sys.path), list(sys.path_hooks), list(sys.argv)),
        "hooks": (sys.excepthook, sys.displayhook, sys.unraisablehook, threading.excepthook),
        "import": builtins.__import__,
        "streams": (sys.stdin, sys.stdout, sys.stderr),
        "socket timeout": socket.getdefaulttimeout(),
        "locale": locale.setlocale(locale.LC_ALL),
        "NumPy's settings": (np.geterr(), np.get_printoptions()),
    }


def quiet_state():
    """Return the state of this thread, and the state that counts only between two executors."""
    return {
        "decimal": repr(decimal.getcontext()),
        "signal mask": signal.pthread_sigmask(signal.SIG_BLOCK, []),
        "start method": multiprocessing.get_start_method(allow_none=True),
        "tracing": (sys.gettrace(), sys.getprofile()),
        "collector": gc.isenabled(),
        "filters": list(warnings.filters),
        "functions of random": dict(vars(random)),
        # C code can change it without `os.environ`. A search of PATH would briefly change the filters.
        "children's environment": subprocess.check_output(["/usr/bin/env"]),
    }


def assert_same(before, now):
    changed = {name: (before[name], now[name]) for name in before if now[name] != before[name]}
    assert not changed, changed


def double(x):
    return 2 * x


def use(executor):
    with executor:
        assert executor.submit(double, executor.submit(double, 1)).result(SECONDS) == 4
        assert list(executor.map(double, range(9), timeout=SECONDS)) == list(range(0, 18, 2))
        assert isinstance(executor.submit(int, "x").exception(SECONDS), ValueError)


def use_pool(pool):
    with pool:
        assert pool.map(double, range(3)) == [0, 2, 4]


def use_program(executor):
    with executor:
        assert executor.submit_input(b"echo").result(SECONDS) == b"echo"


def use_joblib(**settings):
    import noria.joblib  # noqa: F401

    with joblib.parallel_config(backend="noria", **settings):
        assert joblib.Parallel()(joblib.delayed(double)(x) for x in range(3)) == [0, 2, 4]
    # `Parallel` itself fixes the start method, with any backend.
    multiprocessing.set_start_method(None, force=True)


def live(names):
    before = quiet_state()
    import noria
    from noria.account.providers import rpc_access
    from noria.primitives.diagnostics.lazy_log import LazyLogger

    # The usual interval is longer than a job here.
    rpc_access.PING_SECONDS = rpc_access.FAILOVER_PING_SECONDS = 3.0
    network = {"replicas": 1, "miners": 1, "patience": SECONDS}
    uses = {
        "log": lambda: LazyLogger(__name__).debug("a message"),
        "LocalExecutor": lambda: use(noria.LocalExecutor(1, progress=True)),
        "Executor.local": lambda: use(noria.Executor.local(1)),
        "NativeExecutor.local": lambda: use(noria.NativeExecutor.local(1)),
        "Pool.local": lambda: use_pool(noria.Pool(1, local=True, native=True)),
        "joblib.local": lambda: use_joblib(local=True, max_workers=1),
        "Executor": lambda: use(noria.Executor(**network)),
        "NativeExecutor": lambda: use(noria.NativeExecutor(time_limit=60, **network)),
        "ProgramExecutor": lambda: use_program(noria.ProgramExecutor(Path("echo.wasm"), **network)),
        "joblib": lambda: use_joblib(native=True, time_limit=60, **network),
    }
    for name in names:
        uses[name]()
        assert_same(before, quiet_state())


def main(names):
    random.seed(1)
    np.random.seed(1)
    twin, numpy_twin = random.Random(1), np.random.RandomState(1)
    before = shared_state()
    with ThreadPoolExecutor(1) as thread:
        life = thread.submit(live, names)
        is_over = False
        while not is_over:
            is_over = bool(wait([life], PAUSE_SECONDS).done)
            assert random.random() == twin.random(), "random has changed"
            assert np.random.random() == numpy_twin.random(), "NumPy's generator has changed"
            assert_same(before, shared_state())
    life.result()


if __name__ == "__main__":
    main(sys.argv[1:])
