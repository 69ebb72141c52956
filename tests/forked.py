"""Python programs in the background, forked from a server that has imported most of Noria already.

Imports take over a second of each start. Tests of the start-up itself need `subprocess.Popen` instead.
"""

import multiprocessing
import os
import runpy
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

PRELOADED = [
    "noria.chain.recovery",
    "noria.chain.validator.duties",
    "noria.cli.child.money",
    "noria.cli.child.node_commands",
    "noria.operate.servers.child_server",
    "noria.operate.servers.child_roles",
    "noria.cli.node.dev",
    "noria.node.dev.node",
    "noria.rpc.backend",
    "noria.rpc.server",
    "typer._adapters",
    "uvicorn.protocols.websockets.websockets_sansio_impl",
    "uvloop",
    "websockets.asyncio.client",
]
"""None may start a thread or read the environment on import, because each fork has its own."""


class Forked:
    """A process like `subprocess.Popen` for ``[python, "-m", module, *arguments]``, with output in files."""

    def __init__(
        self, args: Sequence[object], out: Path, err: Path, *, cwd: Path, env: Mapping[str, str]
    ) -> None:
        self.args = [str(word) for word in args]
        assert self.args[:2] == [sys.executable, "-m"], self.args
        out.write_text("")
        err.write_text("")
        context = multiprocessing.get_context("forkserver")
        context.set_forkserver_preload(PRELOADED)
        self._process = context.Process(target=_run, args=(self.args[2:], out, err, cwd, dict(env)))
        self._process.start()
        self.pid = self._process.pid

    @property
    def returncode(self) -> int | None:
        return self._process.exitcode

    def poll(self) -> int | None:
        return self.returncode

    def wait(self, timeout: float = 60) -> int:
        self._process.join(timeout)
        if self.returncode is None:
            raise subprocess.TimeoutExpired(self.args, timeout)
        return self.returncode

    def send_signal(self, number: signal.Signals) -> None:
        if self.returncode is None:
            os.kill(self.pid, number)

    def kill(self) -> None:
        self._process.kill()


def _run(words: list[str], out: Path, err: Path, cwd: Path, env: dict[str, str]) -> None:
    for number, path in enumerate((os.devnull, out, err)):
        opened = os.open(path, os.O_RDWR | os.O_APPEND)
        os.dup2(opened, number)
        os.close(opened)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(env)
    sys.argv = words
    runpy.run_module(words[0], run_name="__main__", alter_sys=True)
