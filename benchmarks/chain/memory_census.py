"""Runs a node that counts its own memory on request. It needs glibc 2.33 or later."""

from __future__ import annotations

import _sqlite3
import ctypes
import dataclasses
import gc
import json
import signal
import sqlite3
import sys
from collections import Counter, deque
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from noria.chain import recovery, slasher
from noria.chain.certificates import checker as certificate_checker
from noria.cli.main import main
from noria.market.miner import service
from noria.market.miner.scheduling import turns
from noria.network.discovery import peer_exchange
from noria.node import gossip

LIMITS: Final = {
    "CertificateChecker._states": (certificate_checker, "STATES_MAX"),
    "FairShare._accounts": (turns, "ACCOUNTS_MAX"),
    "Gossip._received": (gossip, "RECEIVED_MAX"),
    "MinerService._assigned": (service, "ASSIGNED_MAX"),
    "PeerExchange._sources": (peer_exchange, "TRACKED_MAX"),
    "ConsensusState._closed": (recovery, "CLOSED_MAX"),
}
"""The tables that take longer than a run to fill, and the constants that limit them."""
SMALL: Final = 32
CONTAINERS: Final = (dict, list, set, deque)
VALUES: Final = (*CONTAINERS, tuple, frozenset, bytes, str, int, float, msgspec.Struct)


class MallocCounts(ctypes.Structure):
    """The result of mallinfo2(3)."""

    _fields_ = tuple(
        (name, ctypes.c_size_t)
        for name in "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost".split()  # noqa: SIM905
    )


def native_bytes() -> dict[str, int]:
    """Return the bytes in use from ``malloc``, and SQLite's share of them."""
    mallinfo = ctypes.CDLL(None).mallinfo2
    mallinfo.restype = MallocCounts
    sqlite_bytes = ctypes.CDLL(getattr(_sqlite3, "__file__", None)).sqlite3_memory_used
    sqlite_bytes.restype = ctypes.c_int64
    counts = mallinfo()
    return {"malloc": counts.uordblks + counts.hblkhd, "sqlite": sqlite_bytes()}


def tables() -> Iterator[tuple[str, object]]:
    """Yield each container that one of Noria's objects holds, as ``Class.attribute``."""
    for owner in gc.get_objects():
        kind = type(owner)
        if str(kind.__module__).startswith("noria."):
            for name in (*getattr(owner, "__dict__", ()), *getattr(kind, "__slots__", ())):
                if isinstance(value := getattr(owner, name, None), CONTAINERS):
                    yield f"{kind.__name__}.{name}", value


def deep_bytes(table: object, seen: set[int]) -> int:
    """Return the size of a container with the plain data in it that is not in `seen`."""
    total = 0
    waiting = [table]
    while waiting:
        each = waiting.pop()
        if id(each) not in seen and (isinstance(each, VALUES) or dataclasses.is_dataclass(type(each))):
            seen.add(id(each))
            total += -(-sys.getsizeof(each) // 16) * 16
            waiting += gc.get_referents(each)
            if isinstance(each, dict):
                waiting += list(each)  # The collector skips keys that are strings.
    return total


def count(path: Path) -> None:
    """Write a census to `path`, and the statistics of Python's allocator to standard error."""
    gc.collect()
    sys._debugmallocstats()
    native = native_bytes()
    entries: Counter[str] = Counter()
    sizes: Counter[str] = Counter()
    seen: set[int] = set()
    for name, table in sorted(tables(), key=lambda pair: pair[0]):
        if id(table) not in seen:
            entries[name] += len(table)
            sizes[name] += deep_bytes(table, seen)
    native["connections"] = sum(isinstance(each, sqlite3.Connection) for each in gc.get_objects())
    partial = path.with_suffix(".partial")
    partial.write_text(json.dumps({**native, "entries": entries, "sizes": sizes}))
    partial.replace(path)


def shrink_caches() -> None:
    """Let the slow tables and SQLite's page caches fill within minutes, so that only a leak still grows."""
    for module, constant in (*LIMITS.values(), (slasher, "VOTES_PER_VOTER")):
        setattr(module, constant, SMALL)
    connect = sqlite3.connect

    def connect_small(*arguments, **options) -> sqlite3.Connection:
        connection = connect(*arguments, **options)
        connection.execute("PRAGMA cache_size = 10")
        return connection

    sqlite3.connect = connect_small


def run_node(census: str, is_small: bool) -> None:
    """Run the command of this process's arguments, and write a census at each SIGUSR1."""
    if is_small:
        shrink_caches()
    signal.signal(signal.SIGUSR1, lambda *_: count(Path(census)))
    main()
