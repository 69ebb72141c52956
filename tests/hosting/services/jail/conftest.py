import asyncio
import sys
from functools import cache
from textwrap import dedent

import pytest

from noria.hosting.services.jail.server import ServerJail
from noria.hosting.services.settings import ServiceSettings
from noria.jail.mounts.view import View
from tests.native.jails import require_jail

PYTHON = f"3.{sys.version_info.minor}"


@cache
def view() -> View:
    return View((), (), ())


class Started:
    """A command with its output."""

    def __init__(self) -> None:
        self.output = {1: b"", 2: b""}
        self._changed = asyncio.Event()

    def on_output(self, stream: int, piece: bytes) -> None:
        self.output[stream] += piece
        self._changed.set()

    async def prints(self, text: str) -> str:
        async with asyncio.timeout(60):
            while text.encode() not in self.output[1]:
                assert b"Traceback" not in self.output[2], self.output[2].decode()
                self._changed.clear()
                await self._changed.wait()
        return self.output[1].decode()

    async def wait(self) -> int:
        return await asyncio.wait_for(self.process.wait(), 60)


class Service:
    """A jail that runs shell scripts and Python source."""

    def __init__(self, jail: ServerJail, folder) -> None:
        self.jail = jail
        self.data = folder

    async def start(self, *command: str) -> Started:
        started = Started()
        started.process = await self.jail.spawn(command, started.on_output)
        return started

    async def shell(self, script: str) -> Started:
        return await self.start("sh", "-c", script)

    async def python(self, source: str) -> Started:
        return await self.start("python", "-c", dedent(source))

    async def stdout(self, script: str) -> str:
        started = await self.shell(script)
        assert await started.wait() == 0, started.output
        return started.output[1].decode()


@pytest.fixture
async def new_service(tmp_path):
    require_jail()
    jails = []

    async def make(packages=(), variables=None, storage_bytes=1 << 30, **settings) -> Service:
        (folder := tmp_path / "data").mkdir(exist_ok=True)
        chosen = ServiceSettings(**{"command": ("true",), "python": PYTHON} | settings)
        arguments = tmp_path / "scratch", folder, view(), chosen, variables or {}, packages
        jails.append(await ServerJail.start(*arguments, niceness=0, storage_bytes=storage_bytes))
        return Service(jails[-1], folder)

    yield make
    for jail in jails:
        await jail.close()


@pytest.fixture
async def service(new_service):
    return await new_service()
