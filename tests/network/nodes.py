"""Test handles for nodes in separate processes."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

from tests.network.settings import BASE, wait
from tests.node.free_ports import free_port

REPOSITORY = Path(__file__).resolve().parents[2]


class Node:
    """A `tests.network.node_process` process. Its events are buffered until a test consumes them."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.peer_id = ""
        self.address = ""
        self.events: list[list[Any]] = []
        self._news = asyncio.Condition()
        self._reading: asyncio.Task[None] | None = None
        self.process: asyncio.subprocess.Process | None = None

    async def start(self, *arguments: str) -> None:
        self.events.clear()
        self.process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "tests.network.node_process", str(self.number), *arguments,
            cwd=REPOSITORY, stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE,
        )  # fmt: skip
        self._reading = asyncio.create_task(self._read(self.process))
        _, self.peer_id, self.address = await self.next("ready")

    async def _read(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdout is not None
        while line := await process.stdout.readline():
            async with self._news:
                self.events.append(json.loads(line))
                self._news.notify_all()

    async def next(self, *words: Any) -> list[Any]:
        """Wait for the first event that begins with these values, and consume it."""

        def take() -> list[Any] | None:
            for index, event in enumerate(self.events):
                if event[: len(words)] == list(words):
                    return self.events.pop(index)
            return None

        async def found() -> list[Any]:
            async with self._news:
                while (event := take()) is None:
                    await self._news.wait()
                return event

        return await wait(found())  # type: ignore[no-any-return]

    def send(self, *command: Any) -> None:
        assert self.process is not None
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps(command).encode() + b"\n")

    async def ask(self, *command: Any, answer: str) -> Any:
        self.send(*command)
        return (await self.next(answer))[1]

    async def publish(self, topic: str, text: str, size: int = 0) -> None:
        """Publish as soon as a peer has subscribed."""
        while not await self.ask("publish", topic, text, size, answer="published"):
            await asyncio.sleep(0.05)

    def heard(self, text: str) -> bool:
        return any(event[0] == "message" and event[4].startswith(text) for event in self.events)

    def signal(self, number: signal.Signals) -> None:
        assert self.process is not None
        os.kill(self.process.pid, number)

    async def kill(self) -> None:
        if self.process is None:
            return
        if self.process.returncode is None:
            self.process.kill()
        await self.process.wait()
        if self._reading is not None:
            await self._reading


async def gossiping(hub: Node, node: Node) -> None:
    """Wait until two nodes are connected and know each other's subscriptions.

    Subscriptions can arrive after the identification, and gossip does not repeat earlier messages for a new
    subscriber. Nodes subscribe to the probes' topic last.
    """
    for sender, receiver in ((hub, node), (node, hub)):
        await sender.next("identified", receiver.peer_id)
        name = uuid4().hex
        heard = asyncio.create_task(receiver.next("probe", sender.peer_id, name))
        while not heard.done():
            await sender.ask(
                "publish", BASE.topics[-1].name, f"probe {name} {uuid4()}", 0, answer="published"
            )
            await asyncio.wait([heard], timeout=0.05)
        await heard


@asynccontextmanager
async def nodes(count: int) -> AsyncIterator[list[Node]]:
    """Run `count` nodes that bootstrap from the first one, and wait until all gossip with it."""
    running = [Node(number) for number in range(1, count + 1)]
    try:
        await running[0].start(f"listen=/ip4/127.0.0.1/tcp/{free_port()}")
        await asyncio.gather(*(node.start(running[0].address) for node in running[1:]))
        for node in running[1:]:
            await gossiping(running[0], node)
        yield running
    finally:
        await asyncio.gather(*(node.kill() for node in running))
