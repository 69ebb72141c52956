"""The processes of a scenario. Each actor has a machine of its own: a key and a home folder."""

import asyncio
import os
import signal
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from noria.primitives.keys import PrivateKey
from tests.cli.command import NORIA, READY
from tests.forked import Forked

LIMIT_SECONDS = 200


async def until(what: str, check: Callable[[], Awaitable[Any]], seconds: float = LIMIT_SECONDS) -> Any:
    """Poll until a check returns a true value."""
    loop, pause = asyncio.get_running_loop(), 0.02
    end = loop.time() + seconds
    while not (found := await check()):
        assert loop.time() < end, f"not within {seconds} s: {what}"
        await asyncio.sleep(pause)
        pause = min(1.3 * pause, 0.3)
    return found


class Process:
    """A program whose output goes to two files."""

    def __init__(self, words: list[Any], home: Path, name: str) -> None:
        self.out, self.err = home / f"{name}.out", home / f"{name}.err"
        folders = {"XDG_DATA_HOME": str(home / "data"), "XDG_STATE_HOME": str(home / "state")}
        if words[: len(NORIA)] == NORIA:
            self.popen = Forked(words, self.out, self.err, cwd=home, env=os.environ | folders)
            return
        with self.out.open("w") as out, self.err.open("w") as err:
            self.popen = subprocess.Popen(
                [str(word) for word in words],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                cwd=home,
                env=os.environ | folders,
            )

    @property
    def is_running(self) -> bool:
        return self.popen.poll() is None

    def assert_running(self) -> None:
        assert self.is_running, self.err.read_text()

    async def url(self) -> str:
        """Wait until a server listens."""

        async def listens() -> str | None:
            self.assert_running()
            found = READY.search(self.out.read_text())
            return found and found[1]

        return await until(f"{self.out} names a URL", listens)

    async def output(self) -> str:
        """Wait for a successful end."""

        async def has_ended() -> bool:
            return not self.is_running

        await until(f"the process of {self.err} ends", has_ended)
        assert self.popen.returncode == 0, self.err.read_text()
        return self.out.read_text().strip()

    @contextmanager
    def frozen(self) -> Iterator[None]:
        self.popen.send_signal(signal.SIGSTOP)
        yield
        self.popen.send_signal(signal.SIGCONT)

    def kill(self) -> None:
        self.popen.kill()
        self.popen.wait()


class Actor:
    """An account and its machine, which runs the Noria in the folder `source` if there is one."""

    def __init__(self, secret: bytes, home: Path, source: Path | None = None) -> None:
        self.source = source
        self.secret, self.key, self.home = secret, PrivateKey(secret), home
        self.address = self.key.address
        self.hex = "0x" + self.address.hex()
        self.processes: list[Process] = []
        home.mkdir()
        self.key_file = home / "key.txt"
        self.key_file.touch(0o600)
        self.key_file.write_text(secret.hex())

    def run(self, *words: Any) -> Process:
        self.processes.append(Process(list(words), self.home, str(len(self.processes))))
        return self.processes[-1]

    def noria(self, *words: Any) -> Process:
        choice = ("env", f"PYTHONPATH={self.source}") if self.source else ()
        return self.run(*choice, *NORIA, *words)
