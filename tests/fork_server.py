"""Runs each ``noria`` or ``snakemake`` command in a forked process, so that the imports are paid for once.

Each input line of the server is a JSON request: arguments, environment, working directory, umask, the paths
of the three standard streams, and a time limit in seconds. The reply is a line with the exit code.
"""

import atexit
import gc
import importlib
import json
import os
import pkgutil
import runpy
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Mapping
from pathlib import Path

PRELOADED = ("eth_abi", "rich.markdown", "structlog", "uvicorn", "uvloop", "websockets.asyncio.client")
NOT_PRELOADED = "noria.cli.data"
"""These commands import NumPy, which starts a thread. The guides' tests start all commands without a fork."""
FOR_SNAKEMAKE = ("snakemake.cli", "snakemake.report", "noria.workflows.executor", "smart_open", "jinja2")


class ForkServer:
    """Runs one of the `PROGRAMS`. The server starts with the first request, and gets these `variables`."""

    def __init__(self, program: str, limit: int, variables: Mapping[str, str] | None = None) -> None:
        self._program = program
        self._limit = limit
        self._variables = variables
        self._server: subprocess.Popen[str] | None = None
        self._lock = threading.Lock()

    def run(
        self, words: list[str], env: Mapping[str, str], cwd: Path, *, is_merged: bool = False
    ) -> subprocess.CompletedProcess[str]:
        """Run a command to its end. If its output `is_merged`, all is in ``stdout``."""
        # The server answers one request at a time, and two threads would read each other's replies.
        with self._lock, tempfile.TemporaryDirectory() as folder:
            out = Path(folder, "out")
            err = out if is_merged else Path(folder, "err")
            server = self._server or self._start()
            request = [words, env, cwd, _umask(), [os.devnull, out, err], self._limit]
            # After an error, the next command would read this one's reply.
            self._server = None
            print(json.dumps(request, default=str), file=server.stdin, flush=True)
            code = int(server.stdout.readline())
            self._server = server
            if code == -signal.SIGALRM:
                raise subprocess.TimeoutExpired(words, self._limit, out.read_text(), err.read_text())
            errors = None if is_merged else err.read_text()
            return subprocess.CompletedProcess([self._program, *words], code, out.read_text(), errors)

    def _start(self) -> subprocess.Popen[str]:
        command = [sys.executable, "-P", __file__, self._program]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        server = subprocess.Popen(command, env=self._variables, text=True, **pipes)
        atexit.register(server.communicate, timeout=self._limit)
        return server


def _umask() -> int:
    umask = os.umask(0o022)
    os.umask(umask)
    return umask


def _load_noria() -> Callable[[], object]:
    from noria import cli
    from noria.cli.main import main
    from noria.execution.accounts import load_eth_account

    commands = [each.name for each in pkgutil.walk_packages(cli.__path__, "noria.cli.")]
    for name in (*PRELOADED, *commands):
        if not name.startswith(NOT_PRELOADED):
            importlib.import_module(name)
    load_eth_account()
    return main


def _load_snakemake() -> Callable[[], object]:
    for name in FOR_SNAKEMAKE:
        importlib.import_module(name)

    def main() -> None:
        # This is what ``python -m`` does.
        sys.path.insert(0, str(Path.cwd()))
        runpy.run_module("snakemake", run_name="__main__", alter_sys=True)

    return main


PROGRAMS = {"noria": _load_noria, "snakemake": _load_snakemake}


def serve(main: Callable[[], object]) -> None:
    """Answer requests until standard input closes."""
    gc.freeze()
    for line in sys.stdin:
        if child := os.fork():
            print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
        else:
            _prepare(*json.loads(line))
            try:
                main()
            except SystemExit as ended:
                _exit(ended.code or 0)


def _prepare(
    arguments: list[str], environment: dict[str, str], cwd: str, umask: int, streams: list[str], limit: int
) -> None:
    signal.alarm(limit)
    for number, path in enumerate(streams):
        opened = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        os.dup2(opened, number)
        os.close(opened)
    os.chdir(cwd)
    os.umask(umask)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv[1:] = arguments


def _exit(code: int) -> None:
    """End as the interpreter does, but free no modules, which would take as long as most commands."""
    threading._shutdown()
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)


if __name__ == "__main__":
    serve(PROGRAMS[sys.argv[1]]())
