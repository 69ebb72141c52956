"""Launcher that imports the node's modules once and then forks each node of a local network.

Imports take most of a node's start-up time. Forked nodes share that cost and the modules' memory::

    python -P -m noria.cli.network.launcher < orders.json

Standard input holds one line of JSON: a list of launch orders from `noria.node.devnet.processes`.

macOS's libraries may crash in a fork, so there each node is a new interpreter, with its order as argument.
"""

from __future__ import annotations

import gc
import importlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

from noria.cli.main import main
from noria.node.devnet.processes import write_pid_file
from noria.primitives.concurrency.collector import collector_paused
from noria.primitives.system import is_linux

MODULES: Final = (
    "cryptography.hazmat.primitives.ciphers",
    "noria.cli.node.command",
    "noria.node.services.hosting",
    "noria.operate.servers.full_node",
    "typer._adapters",
    "uvicorn.protocols.websockets.websockets_sansio_impl",
)
"""Modules that a node imports at start-up. None may start a thread, because a fork keeps only one."""


def preload() -> None:
    """Import what the nodes share."""
    with collector_paused():
        for name in MODULES:
            importlib.import_module(name)


def _spawn_nodes() -> None:
    """Start one interpreter per order."""
    orders = _read_orders()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for order in orders:
        node = subprocess.Popen(
            [sys.executable, "-P", "-m", "noria.cli.network.launcher", json.dumps(order)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        write_pid_file(Path(order["pid_file"]), node.pid)


def _read_orders() -> list[dict[str, Any]]:
    orders: list[dict[str, Any]] = json.loads(sys.stdin.readline() or "[]")
    return orders


def _fork_nodes() -> None:
    """Fork one process per order. Return in each child; exit in the parent."""
    preload()
    orders = _read_orders()
    # Exempt existing objects from garbage collection, which would copy their pages into every child.
    gc.collect()
    gc.freeze()
    # An interrupt between the fork and the pid file would leave an untracked node.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for order in orders:
        pid = os.fork()
        if pid == 0:
            os.setsid()
            _detach(order)
            return
        write_pid_file(Path(order["pid_file"]), pid)
    sys.exit(0)


def _detach(order: dict[str, Any]) -> None:
    os.chdir(order["folder"])
    for name in order["unset"]:
        os.environ.pop(name, None)
    log = os.open(order["log"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    nothing = os.open(os.devnull, os.O_RDONLY)
    for descriptor, source in enumerate((nothing, log, log)):
        os.dup2(source, descriptor)
    os.close(nothing)
    os.close(log)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    sys.argv[1:] = order["arguments"]


if __name__ == "__main__":
    if sys.argv[1:]:
        _detach(json.loads(sys.argv[1]))
        main()
    elif is_linux():
        _fork_nodes()
        main()
    else:
        _spawn_nodes()
