"""Watches when the nodes of a local network get their blocks and cast their votes."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection
from typing import Any, Final

from noria.node.devnet.layout import NodeEntry

PAUSE_SECONDS: Final = 0.05


@dataclass
class Sightings:
    """What all nodes have shown.

    Attributes
    ----------
    block_delays
        For each block and node, the seconds from the start of the block's slot until the node showed it.
    vote_slots
        The slot in which each vote appeared.
    """

    block_delays: list[float] = field(default_factory=list)
    vote_slots: list[int] = field(default_factory=list)


def ask(node: NodeEntry, method: str, *params: object) -> Any:
    request = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
    with closing(HTTPConnection(node.rpc_host, node.rpc_port, timeout=120)) as connection:
        connection.request("POST", "/", request, {"Content-Type": "application/json"})
        return json.load(connection.getresponse())["result"]


@contextmanager
def watching(nodes: Sequence[NodeEntry]) -> Iterator[Sightings]:
    seen = Sightings()
    ended = threading.Event()

    def watch(node: NodeEntry) -> None:
        height = int(ask(node, "eth_blockNumber"), 16)
        votes = ask(node, "noria_status")["miner"]["votes"]
        while not ended.wait(PAUSE_SECONDS):
            while block := ask(node, "eth_getBlockByNumber", hex(height + 1), False):
                seen.block_delays.append(time.time() - int(block["timestamp"], 16))
                height += 1
            status = ask(node, "noria_status")
            if status["miner"]["votes"] > votes:
                votes = status["miner"]["votes"]
                seen.vote_slots.append(status["slot"])

    with ThreadPoolExecutor(len(nodes)) as threads:
        watchers = [threads.submit(watch, node) for node in nodes]
        try:
            yield seen
        finally:
            ended.set()
        for watcher in watchers:
            watcher.result()
