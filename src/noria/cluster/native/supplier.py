"""The agent's side of packages: it gets each from the miner, because compute nodes often reach no server."""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import Callable
from concurrent.futures import wait
from functools import partial
from pathlib import Path

import msgspec
from packaging.tags import platform_tags

from noria._core import MachineFailure
from noria.cluster.agent.task import AgentTask
from noria.cluster.native.messages import ARCHIVE_QUERY, QUERY, WHEEL, ArchiveAnswer, WheelAnswer, WheelQuery
from noria.jail.interpreter import Interpreter
from noria.jail.packages import POLL_SECONDS, NoWheel


class MinerSupplier:
    """Fetches an agent's wheels and conda archives from its miner. The jails' threads call it.

    It implements `noria.jail.packages.WheelSupplier` and `noria.jail.conda.supplier.ArchiveSupplier`.

    Attributes
    ----------
    loop
        The agent's loop. Only it uses `tasks`.
    tasks
        The task of each running call, by the event that stops the call.
    """

    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None
        self.tasks: dict[threading.Event, AgentTask] = {}

    def fetch(
        self, stop: threading.Event, python: Interpreter, line: str, folder: Path, check: Callable[[], None]
    ) -> Path:
        """Put the miner's wheel for this machine into `folder`, or raise `NoWheel`."""
        get = partial(self._get, stop, check)
        version = re.split(r"[^\d.]", python.platform["python_full_version"])[0]
        query = QUERY + msgspec.msgpack.encode(WheelQuery(line, version, python.abi, tuple(platform_tags())))
        answer = WheelAnswer()
        while not answer.file:
            answer = msgspec.msgpack.decode(get(query, 0), type=WheelAnswer)
            if answer.problem:
                raise NoWheel(answer.problem)
        _receive(get, folder / answer.file, answer.size)
        return folder / answer.file

    def fetch_archive(self, stop: threading.Event, line: str, file: Path, check: Callable[[], None]) -> None:
        """Write the miner's conda archive to `file`. If the miner cannot get it, it ends the call itself."""
        get = partial(self._get, stop, check)
        size = None
        while size is None:
            size = msgspec.msgpack.decode(get(ARCHIVE_QUERY + line.encode(), 0), type=ArchiveAnswer).size
        _receive(get, file, size)

    def _get(self, stop: threading.Event, check: Callable[[], None], name: bytes, offset: int) -> bytes:
        async def get_on_loop() -> bytes:
            return await self.tasks[stop].get(name, offset)

        assert self.loop is not None
        check()
        request = asyncio.run_coroutine_threadsafe(get_on_loop(), self.loop)
        try:
            while not wait([request], POLL_SECONDS).done:
                check()
            return request.result()
        finally:
            request.cancel()


def _receive(get: Callable[[bytes, int], bytes], path: Path, size: int) -> None:
    """Store the file that the miner has offered last."""
    with path.open("xb") as file:
        while file.tell() < size:
            if not file.write(get(WHEEL, file.tell())):
                raise MachineFailure(f"the miner has sent only a part of {path.name}")
