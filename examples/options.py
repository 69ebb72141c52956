"""Shared command-line options that run an example on miners or in the local sandbox."""

import argparse
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from noria import Executor, LocalExecutor, ProgramExecutor


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that select and configure the executor."""
    group = parser.add_argument_group("where the tasks run")
    group.add_argument("--local", action="store_true", help="run in the local sandbox, free of charge")
    group.add_argument("--workers", type=int, help="with --local: parallel tasks (default: one per core)")
    group.add_argument("--node", help="URL of a node, or folder of a network (default: the local network)")
    group.add_argument("--budget", default="2 NOR", help="spending limit for all tasks (default: 2 NOR)")
    group.add_argument("--replicas", type=int, help="miners that run each task and must agree (default: 2)")
    group.add_argument("--max-price", help="highest acceptable price per fuel, such as '0.01 gwei'")


def function_executor(options: argparse.Namespace) -> Executor | LocalExecutor:
    """Return the executor that the options select."""
    if options.local:
        return LocalExecutor(options.workers)
    return Executor(options.budget, node=options.node, replicas=options.replicas, max_price=options.max_price)


def program_executor(options: argparse.Namespace, module: Path, fuel_limit: int) -> ProgramExecutor:
    """Return an executor that runs a WebAssembly program on the selected network."""
    return ProgramExecutor(
        module,
        options.budget,
        node=options.node,
        replicas=options.replicas,
        max_price=options.max_price,
        fuel_limit=fuel_limit,
    )


@contextmanager
def stop_on_errors(*kinds: type[Exception]) -> Iterator[None]:
    """Exit with a one-line message on errors that a user can fix: `kinds`, file errors and Noria's errors."""
    try:
        yield
    except KeyboardInterrupt:
        sys.exit(130)
    except Exception as error:
        known = isinstance(error, (*kinds, OSError, UnicodeDecodeError, ValueError))
        if not known and not type(error).__module__.startswith("noria."):
            raise
        sys.exit(f"error: {error}")
