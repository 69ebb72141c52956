"""A model of a service's jail, its server and its commands. They all keep rows in ``/data/rows``."""

import asyncio
import json
import math
import signal
import socket
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from noria.jail.connections.traffic import TrafficReport
from noria.jail.exchange import LimitReached
from noria.jail.process import JailBroken
from noria.work.units.receipts import Status
from tests.simulation.kernel.processes import current
from tests.simulation.kernel.trace import now, say

PORT = 8000
ROWS = "rows"
BROKEN = "broken"
"""A server whose code has this word ends at once."""
START_SECONDS = 0.2
COMMAND_SECONDS = 0.5
IDLE_CORES = 0.01
DATABASE = "db.noria.test:5432"
WRITE_SECONDS = 0.25
READING_SECONDS_MAX = 0.5
"""Readings of the CPU time are further apart only if the whole computer has stalled, with the server."""


class Program:
    """A process in the jail."""

    def __init__(self) -> None:
        self.exit_code: int | None = None
        self.ended_at = math.inf
        self._has_ended = asyncio.Event()

    def end(self, exit_code: int) -> None:
        if self.exit_code is None:
            self.exit_code = exit_code
            self.ended_at = now()
            self._has_ended.set()

    async def wait(self) -> int:
        await self._has_ended.wait()
        return self.exit_code

    async def stop(self, grace_seconds: float) -> None:
        await asyncio.sleep(min(grace_seconds, START_SECONDS))
        self.end(-signal.SIGTERM)


class Jail:
    """Stands in for `ServerJail`. Like that, it dies with its host's process.

    The server adds the row of ``POST /ROW``, and answers each request with its code and all rows.
    The command ``add ROW`` adds one too.

    Attributes
    ----------
    cores
        How much processor time the server uses in a second.
    is_too_large, is_stuck
        Whether it exceeds its disk space, and whether a process outlives its closing.
    supervisor
        What has opened it. A host makes a new one at its restart, and when a full disk has closed its store.
    commands
        The rows of the commands that have started.
    """

    def __init__(self, number: int, host: int, lease: bytes, data: Path) -> None:
        self.number = number
        self.host = host
        self.lease = lease
        self.cores = IDLE_CORES
        self.used_seconds = 0.0
        self.is_too_large = False
        self.is_stuck = False
        self.commands: list[str] = []
        self.server: Program | None = None
        self.process = current()
        self.supervisor: object = None
        self._data = data
        self._code = ""
        self._programs: list[Program] = []
        self._is_awake = asyncio.Event()
        self._is_awake.set()
        self._read_at = now()
        self._send: Callable[[], None] = lambda: None
        self._is_closed = False
        self.process.on_death.append(self._kill_all)

    def relay(self, gate: Callable[[], bool], on_write: Callable[["Jail"], None]) -> None:
        """Write to a database outside whenever the gate allows it, until the jail closes.

        A pause changes nothing, because a real relay may hold bytes from before it.
        """

        def send() -> None:
            if not self._is_closed and gate():
                on_write(self)

        async def keep_sending() -> None:
            while not self._is_closed:
                await asyncio.sleep(WRITE_SECONDS)
                send()

        self._send = send
        self.process.serve(keep_sending())

    def take_report(self) -> TrafficReport:
        return TrafficReport()

    async def flush(self) -> None:
        self._send()

    @property
    def has_server(self) -> bool:
        return self.server is not None and self.server.exit_code is None

    def has_served_since(self, time: float) -> bool:
        return self.server is not None and self.server.ended_at > time

    @property
    def deployed_code(self) -> str:
        return (self._data / "app.py").read_text().strip("'")

    async def spawn(self, command, on_output) -> Program:
        program = Program()
        self._programs.append(program)
        if command[0] == "add":
            self.commands.append(command[1])
            self.process.serve(self._run_command(program, command[1]))
        else:
            self.server = program
            self._code = self.deployed_code
            say(f"jail {self.number} starts the server {self._code}")
            if BROKEN in self._code:
                program.end(1)
        return program

    async def ports(self, program: Program) -> list[int]:
        return [PORT] if program.exit_code is None else []

    async def connect(self, port: int) -> socket.socket:
        if not self.has_server:
            raise ConnectionRefusedError
        near, far = socket.socketpair()
        near.setblocking(False)
        far.setblocking(False)
        self.process.serve(self._answer(self.server, far))
        return near

    async def pause(self) -> None:
        self.cpu_seconds()
        self._is_awake.clear()

    async def resume(self) -> None:
        self.cpu_seconds()
        self._is_awake.set()

    async def check(self) -> None:
        if self.is_too_large:
            raise LimitReached(Status.OUTPUT_LIMIT, "it has filled its disk")

    def cpu_seconds(self) -> float:
        if self.has_server and self._is_awake.is_set():
            self.used_seconds += self.cores * min(now() - self._read_at, READING_SECONDS_MAX)
        self._read_at = now()
        return self.used_seconds

    async def close(self) -> None:
        say("closes jail", self.number)
        self._is_closed = True
        self._kill_all()
        if self.is_stuck:
            raise JailBroken("a process has survived SIGKILL")

    def _kill_all(self) -> None:
        self.cpu_seconds()
        for program in self._programs:
            program.end(-signal.SIGKILL)
        self._is_awake.set()

    async def _run_command(self, program: Program, row: str) -> None:
        await asyncio.sleep(COMMAND_SECONDS)
        await self._is_awake.wait()
        if program.exit_code is None:
            try:
                self._add(row)
            except OSError:
                program.end(1)
            program.end(0)

    async def _answer(self, server: Program, link: socket.socket) -> None:
        with link, suppress(OSError):
            request = await asyncio.get_running_loop().sock_recv(link, 1_000)
            await self._is_awake.wait()
            if not request or server.exit_code is not None:
                return
            method, path, _ = request.decode().split(" ", 2)
            if method == "POST":
                self._add(path.removeprefix("/"))
            body = json.dumps({"jail": self.number, "code": self._code, "rows": self._rows()})
            link.send(f"HTTP/1.1 200 OK\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())

    def _add(self, row: str) -> None:
        with (self._data / ROWS).open("a") as file:
            file.write(f"{row}\n")

    def _rows(self) -> list[str]:
        path = self._data / ROWS
        return path.read_text().split() if path.exists() else []
