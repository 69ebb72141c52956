"""A WebSocket server that answers like a node."""

import json
from contextlib import suppress
from typing import Any

from websockets.asyncio.server import Server, ServerConnection
from websockets.exceptions import ConnectionClosed

ROOT = "0x" + "11" * 32
HEADER = {"number": "0x5", "hash": "0x" + "22" * 32, "timestamp": "0x64", "baseFeePerGas": "0x7"}
FACTS = {
    "chainId": 31337,
    "genesisRoot": ROOT,
    "parameters": {"unit_fuel_max": 100},
    "programs": {"python": "0x" + "33" * 32},
}


class Node:
    """A node with scripted answers."""

    def __init__(self) -> None:
        self.answers: dict[str, Any] = {
            "noria_parameters": FACTS,
            "eth_getBlockByNumber": HEADER,
            "eth_subscribe": "0x1",
        }
        self.connections: list[ServerConnection] = []
        self.asked: list[tuple[str, list[Any]]] = []
        self.server: Server | None = None

    async def handle(self, connection: ServerConnection) -> None:
        self.connections.append(connection)
        with suppress(ConnectionClosed):
            await self._answer(connection)

    async def _answer(self, connection: ServerConnection) -> None:
        async for text in connection:
            request = json.loads(text)
            self.asked.append((request["method"], request["params"]))
            answer = self.answers.get(request["method"], Refusal(-32601, "no such method"))
            if callable(answer):
                answer = answer(*request["params"])
            if answer is SILENT:
                continue
            if answer is NONSENSE:
                await connection.send("[not json")
                continue
            message = {"jsonrpc": "2.0", "id": request["id"]}
            if isinstance(answer, Refusal):
                message["error"] = {"code": answer.code, "message": answer.message}
            else:
                message["result"] = answer
            await connection.send(json.dumps(message))

    async def tell_head(self, number: int) -> None:
        header = {**HEADER, "number": hex(number)}
        notice = {"method": "eth_subscription", "params": {"subscription": "0x1", "result": header}}
        await self.connections[-1].send(json.dumps(notice))

    @property
    def url(self) -> str:
        assert self.server is not None
        [socket] = self.server.sockets
        return f"http://127.0.0.1:{socket.getsockname()[1]}"


class Refusal:
    def __init__(self, code: int, message: str) -> None:
        self.code, self.message = code, message


SILENT, NONSENSE = object(), object()
