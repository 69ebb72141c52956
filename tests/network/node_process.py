"""A node in a separate process, controlled through stdin.

Usage: ``python -m tests.network.node_process NUMBER [BOOTSTRAP …] [listen=ADDRESS]``. Each input line is a
JSON list of a command and its arguments. Each output line is a JSON list of an event name and its details.
The node rejects messages that begin with ``bad``, ignores those with ``skip`` and accepts all others.
It reports a message ``probe NAME …`` as an event of its own, and does not forward it.
"""

from __future__ import annotations

import asyncio
import json
import sys
from typing import Any

import structlog

from noria.network.peers import PeerEvent
from noria.network.transport import Message, Request, Transport, Verdict
from noria.primitives.concurrency.subscriptions import Subscription
from tests.network.settings import ECHO, SLOW, config, seed

VERDICTS = {b"bad": Verdict.REJECT, b"skip": Verdict.IGNORE}


def emit(*words: Any) -> None:
    print(json.dumps(words), flush=True)


def validate(message: Message) -> Verdict:
    if message.data.startswith(b"probe"):
        emit("probe", message.source, message.data.split()[1].decode())
        return Verdict.IGNORE
    emit("message", message.topic, message.source, len(message.data), message.data[:24].decode("latin-1"))
    return next((VERDICTS[start] for start in VERDICTS if message.data.startswith(start)), Verdict.ACCEPT)


async def echo(request: Request) -> bytes:
    return request.data


async def hang(_: Request) -> bytes:
    await asyncio.Event().wait()
    return b""


async def watch(events: Subscription[PeerEvent]) -> None:
    async with events:
        async for event in events:
            emit(event.kind.value, event.peer, event.reason)


async def run(number: int, bootstrap: list[str]) -> None:
    listen = [address for address in bootstrap if address.startswith("listen=")]
    own = config(*(address for address in bootstrap if address not in listen))
    if listen:
        own = config(*own.bootstrap, listen=(listen[0].removeprefix("listen="),))
    async with await Transport.start(seed(number), own) as node:
        watching = asyncio.create_task(watch(node.events()))
        for topic in own.topics:
            node.subscribe(topic.name, validate)
        node.serve(ECHO, echo)
        node.serve(SLOW, hang)
        emit("ready", node.peer_id, node.addresses[0])
        loop = asyncio.get_running_loop()
        reader = asyncio.StreamReader()
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
        while line := await reader.readline():
            match json.loads(line):
                case ["publish", topic, text, size]:
                    data = text.encode().ljust(size, b".")
                    emit("published", await node.publish(topic, data))
                case ["request", peer, protocol, text]:
                    try:
                        emit("answer", (await node.request(peer, protocol, text.encode())).decode())
                    except Exception as error:
                        emit("failed", type(error).__name__, str(error))
                case ["peers"]:
                    emit("peers", {peer.peer: peer.score for peer in node.peers()})
                case ["statistics"]:
                    emit("statistics", dict(node.statistics()))
                case ["bans"]:
                    emit("bans", [ban.peer for ban in node.bans()])
                case other:
                    raise ValueError(other)
        watching.cancel()


if __name__ == "__main__":
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    asyncio.run(run(int(sys.argv[1]), sys.argv[2:]))
