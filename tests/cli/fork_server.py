"""Runs each ``noria`` command in a forked process, so that the imports are paid for once.

Each input line is a JSON request: arguments, environment, working directory, the paths of the three standard
streams, and a time limit in seconds. The reply is a line with the exit code.
"""

import atexit
import gc
import importlib
import json
import os
import pkgutil
import signal
import sys
import threading

from noria import cli
from noria.cli.main import main
from noria.execution.accounts import load_eth_account

PRELOADED = ("eth_abi", "rich.markdown", "structlog", "uvicorn", "uvloop", "websockets.asyncio.client")
NOT_PRELOADED = "noria.cli.data"
"""These commands import NumPy, which starts a thread. The guides' tests start all commands without a fork."""


def serve() -> None:
    """Answer requests until standard input closes."""
    commands = [each.name for each in pkgutil.walk_packages(cli.__path__, "noria.cli.")]
    for name in (*PRELOADED, *commands):
        if not name.startswith(NOT_PRELOADED):
            importlib.import_module(name)
    load_eth_account()
    gc.freeze()
    for line in sys.stdin:
        if child := os.fork():
            print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
        else:
            _run(*json.loads(line))


def _run(arguments: list[str], environment: dict[str, str], cwd: str, streams: list[str], limit: int) -> None:
    """Run one command and exit."""
    signal.alarm(limit)
    for number, path in enumerate(streams):
        opened = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        os.dup2(opened, number)
        os.close(opened)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv[1:] = arguments
    try:
        main()
    except SystemExit as ended:
        _exit(ended.code or 0)


def _exit(code: int) -> None:
    """End as the interpreter does, but free no modules, which would take as long as most commands."""
    threading._shutdown()
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)


if __name__ == "__main__":
    serve()
