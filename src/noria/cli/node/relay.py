"""``noria relay``: relays for miners behind routers."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.account.providers.saved_network import load_network
from noria.cli.mining.events import print_event
from noria.cli.shared.command import command
from noria.cli.shared.node_options import ExternalOption
from noria.node.config import NodeConfig
from noria.node.discovery.own_relay import LIMITS
from noria.node.errors import InvalidSetting
from noria.node.logs import configure_logging
from noria.operate.servers.relay import serve_relay
from noria.primitives.errors import BadArgument

app = typer.Typer()
_PEER_ID: Final = "12D3KooW[1-9A-HJ-NP-Za-km-z]{44}"
_WHERE: Final = "`noria doctor` on the miner's machine prints the whole command"


@command(
    app,
    examples=[
        "noria relay --for 12D3KooW… --genesis 0x5c1e…",
        "noria relay --for 12D3KooW… --external /ip4/192.0.2.1/tcp/30400",
    ],
)
def relay(
    miners: Annotated[
        list[str], typer.Option("--for", metavar="PEER", help="A miner's peer id. May be repeated.")
    ],
    genesis: Annotated[
        str | None,
        typer.Option(
            metavar="ROOT", help="The network's genesis root.", show_default="from `noria network use`"
        ),
    ] = None,
    listen: Annotated[
        list[str] | None,
        typer.Option(
            metavar="ADDRESS",
            help="Listening address. May be repeated.",
            show_default="/ip4/0.0.0.0/tcp/30400",
        ),
    ] = None,
    external: ExternalOption = None,
    folder: Annotated[
        Path, typer.Option("--dir", help="Folder for the relay's identity; created if missing.")
    ] = Path("noria-relay"),
) -> None:
    """Relay for your miners behind routers.

    Run this on a machine with an open port. It stores no chain and cannot read the traffic. It prints the
    `--relay` option for the miners. Press Ctrl-C to stop it.
    """
    peers = list(dict.fromkeys(text.strip().rpartition("/p2p/")[2] for text in miners))
    for peer in peers:
        if not re.fullmatch(_PEER_ID, peer):
            raise BadArgument(f"--for {peer!r:.80} is not a peer id such as 12D3KooW…: {_WHERE}")
    if len(peers) > LIMITS.reservations:
        raise BadArgument(f"--for names more than {LIMITS.reservations} miners: run a second relay")
    root = _genesis_root(genesis)
    try:
        config = NodeConfig(listen=tuple(listen or NodeConfig().listen), external=tuple(external or ()))
    except InvalidSetting as error:
        raise BadArgument(error.for_flag()) from None
    configure_logging("warning")
    serve_relay(folder.expanduser(), root, peers, config, print_event)


def _genesis_root(text: str | None) -> bytes:
    if text is None:
        if (saved := load_network()) is None:
            raise BadArgument(f"--genesis is missing, and this machine uses no network: {_WHERE}")
        return saved.genesis_root
    if not (found := re.fullmatch("(?:0x)?([0-9a-f]{64})", text.strip().lower())):
        raise BadArgument(f"--genesis {text!r:.80} is not 64 hexadecimal digits: {_WHERE}")
    return bytes.fromhex(found[1])
