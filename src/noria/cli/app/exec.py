"""``noria app exec``: run a command on an application's state."""

from __future__ import annotations

import asyncio
import getpass
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.cli.app.run import EntryOption, EnvFileOption, state_folder
from noria.cli.app.session import session, show_bytes, valid_name
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import NodeOption
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import note, warn
from noria.hosting.client.commands import Command, InvalidCommand, Report
from noria.hosting.client.local_commands import execute_locally
from noria.hosting.client.owner import Owner
from noria.hosting.client.packing import pack, read_variables
from noria.primitives.errors import BadArgument, bad_argument
from noria.primitives.keys import PrivateKey

PASSED: Final = "DJANGO_SUPERUSER_"
"""Variables with this prefix are meant for a command, wherever it runs."""

app = typer.Typer()


@app.command(
    epilog=examples(
        "noria app exec mysite -- python manage.py createsuperuser",
        "noria app exec blog -- flask db upgrade",
        "noria app exec notes -- python fix.py",
        "noria app exec --local app.py -- flask init-db",
    )
)
@with_groups
def exec_command(
    *,
    name: Annotated[str, typer.Argument(help="The application, or with --local its path.")],
    words: Annotated[
        list[str],
        typer.Argument(metavar="-- COMMAND…", help="python, flask, django-admin, alembic or the like."),
    ],
    env: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Pass this variable of your environment. May be repeated."),
    ] = None,
    env_file: EnvFileOption = None,
    local: Annotated[bool, typer.Option("--local", help="Use the state of `noria app run`.")] = False,
    entry: EntryOption = "",
    state: Annotated[
        Path | None, typer.Option(metavar="FOLDER", help="With --local, the state's folder.")
    ] = None,
    node: NodeOption = None,
    keys: KeyOptions,
) -> None:
    """Run a Python script or a framework's command on the hosted state.

    It runs once, and changes nothing unless its exit code is 0. Other writes wait meanwhile. A script in the
    current folder is sent along. The hosts can read the command, its input and its output.
    """
    if not local and (entry or state):
        raise BadArgument("--entry and --state need --local")
    if missing := [each.partition("=")[0] for each in env or () if each not in os.environ]:
        raise BadArgument(f"--env takes the name of a variable that is set, unlike {missing[0]}")
    variables = read_variables(env_file) if env_file else {}
    variables |= {
        key: value for key, value in os.environ.items() if key.startswith(PASSED) or key in (env or ())
    }
    with bad_argument(InvalidCommand):
        command = Command.parse(words, variables)
    if local:
        packed = pack(name, env_file, entry)
        code = asyncio.run(execute_locally(packed, state or state_folder(packed), command, _Terminal()))
    else:
        code = asyncio.run(_on_hosts(valid_name(name), node, keys.key(), command))
    if code:
        note(f"the command has ended with the exit code {code}, so it has changed nothing")
    raise typer.Exit(code)


async def _on_hosts(name: str, node: str | None, key: PrivateKey, command: Command) -> int:
    async with session(name, node, key) as now:
        return await Owner(now.links, await now.lease.read(), key).execute(command, _Terminal())


class _Terminal:
    """The standard streams of this process."""

    @property
    def is_interactive(self) -> bool:
        return bool(sys.stdin) and sys.stdin.isatty()

    def show(self, report: Report) -> None:
        if report.is_cut:
            warn("this is only the end of the output")
        for number, data in report.output:
            show_bytes(data, sys.stdout if number == 1 else sys.stderr)

    def warn(self, message: str) -> None:
        warn(message)

    def read_line(self, *, is_secret: bool) -> bytes:
        with _interruptible():
            if not is_secret:
                return sys.stdin.buffer.readline()
            try:
                return getpass.getpass("").encode(errors="surrogateescape") + b"\n"
            except EOFError:
                return b""

    def read(self, size: int) -> bytes:
        with _interruptible():
            return sys.stdin.buffer.read(size) if sys.stdin else b""


@contextmanager
def _interruptible() -> Iterator[None]:
    """Let Ctrl-C end a blocking read. The handler of asyncio would only cancel the next wait."""
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, handler)
