"""Dask as a baseline. As a program, it runs a part of a cluster on a machine of the lab.

dask_peer.py OWN_ADDRESS SCHEDULER_ADDRESS WORKERS THREADS
"""

import asyncio
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

PORT: Final = 8786
WITHOUT_DASHBOARD: Final = {"dashboard": False, "dashboard_address": "127.0.0.1:0"}
MALLOC_THRESHOLDS: Final = {"MALLOC_MMAP_THRESHOLD_": str(32 << 20), "MALLOC_TRIM_THRESHOLD_": str(64 << 20)}
"""Those of Noria's workers with a model. Importing them would add Noria's imports to a cluster's start."""


def stay_local() -> None:
    """Keep Dask from looking up its route to a public address, by which it guesses its own."""
    import distributed.utils

    distributed.utils._get_ip = lambda *_, **__: "127.0.0.1"


@contextmanager
def local_client(workers: int, *, has_tls: bool = False) -> Iterator[Any]:
    """Run a cluster on loopback. Its workers import the main module, which must call `stay_local` there."""
    import dask
    from distributed import Client, LocalCluster

    stay_local()
    # By default, workers give freed memory back at once, so that each large array costs page faults.
    for name, value in MALLOC_THRESHOLDS.items():
        dask.config.set({f"distributed.nanny.pre-spawn-environ.{name}": value})
    environment = dict(os.environ)
    cluster = LocalCluster(
        n_workers=workers,
        threads_per_worker=1,
        host="127.0.0.1",
        dashboard_address=None,
        scheduler_kwargs=WITHOUT_DASHBOARD,
        silence_logs=50,
        security=has_tls or None,
    )
    # Dask sets its workers' variables in this process, from which Noria's nodes would inherit them.
    for name in os.environ.keys() - environment.keys():
        del os.environ[name]
    os.environ.update(environment)
    with cluster, Client(cluster) as client:
        yield client


async def serve(own: str, scheduler: str, workers: int, threads: int) -> None:
    from distributed import Scheduler, Worker

    stay_local()
    servers = [await Scheduler(host=own, port=PORT, **WITHOUT_DASHBOARD)] if own == scheduler else []
    options = {"host": own, "nthreads": threads, "memory_limit": 0, "local_directory": "."}
    for _ in range(workers):
        servers.append(await Worker(f"tcp://{scheduler}:{PORT}", **options, **WITHOUT_DASHBOARD))
    print("Dask is ready", flush=True)
    await servers[0].finished()


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:3], *map(int, sys.argv[3:])))
