"""``noria app run``: serve an application on this machine, as hosts would."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path
from typing import Annotated, Final

import typer
import uvloop

from noria.cli.run.display import show_log
from noria.cli.shared.help import examples
from noria.cli.shared.output import note
from noria.hosting.client.local import running
from noria.hosting.client.packing import Packed, pack
from noria.hosting.gateway.front import Front
from noria.hosting.gateway.settings import GatewaySettings
from noria.hosting.gateway.sites import Gateway
from noria.node.logs import configure_logging
from noria.rpc.config import RpcConfig
from noria.rpc.http.server import HttpServer

EXAMPLES: Final = examples("noria app run app.py", "noria app run mysite --env-file .env --port 9000")

TargetArgument = Annotated[
    str, typer.Argument(metavar="PATH", help="A Python script, a folder or a .wasm file.")
]
EntryOption = Annotated[
    str,
    typer.Option(
        metavar="MODULE:NAME", help="The application, if Noria does not find it.", show_default=False
    ),
]
EnvFileOption = Annotated[
    Path | None, typer.Option(metavar="FILE", help="Environment variables, as lines of NAME=value.")
]


def run(
    target: TargetArgument,
    entry: EntryOption = "",
    env_file: EnvFileOption = None,
    port: Annotated[
        int, typer.Option(min=0, max=65_535, help="Port on 127.0.0.1; 0 picks a free port.")
    ] = 8000,
    state: Annotated[
        Path | None,
        typer.Option(
            metavar="FOLDER", help="Keeps what the application writes.", show_default=".noria-state/NAME"
        ),
    ] = None,
) -> None:
    """Serve a web application on this machine, free of charge.

    It has the hosts' sandbox and limits, and never changes your files. Its log goes to standard error.
    Restart the command after you have changed the code. Press Ctrl-C to stop.
    """
    packed = pack(target, env_file, entry)
    for line in (*packed.lines, "starting"):
        note(line)
    configure_logging("error")
    uvloop.run(_serve(packed, port, state or state_folder(packed)))


def state_folder(packed: Packed) -> Path:
    """Return where an application keeps its state by default."""
    home = packed.path if packed.path.is_dir() else packed.path.parent
    name = packed.settings.entry.partition(":")[0] or packed.path.resolve().name
    return home / ".noria-state" / name


async def _serve(packed: Packed, port: int, state: Path) -> None:
    async with running(packed, state, show_log) as app:
        front = Front(Gateway(app).answer, GatewaySettings(rate=0))
        server = HttpServer(front, RpcConfig(host="127.0.0.1", port=port, shutdown_seconds=1.0))
        server.bind()
        await server.start()
        stop = asyncio.Event()
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, stop.set)
        try:
            print(f"http://app.localhost:{server.port}", flush=True)
            note(f"the state is in {state}; delete that folder to start afresh. Press Ctrl-C to stop")
            await stop.wait()
        finally:
            await server.stop()
