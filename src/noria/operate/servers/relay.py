"""Runs a relay for miners behind routers."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.network.peers import PeerId
from noria.node.config import NodeConfig
from noria.node.discovery.own_relay import own_relay
from noria.node.storage.node_folder import NodeFolder
from noria.operate.miner.events import Event, EventReporter
from noria.primitives.errors import BadArgument
from noria.primitives.formatting import count_of

REPORT_SECONDS: Final = 0.5


def serve_relay(
    folder: Path,
    genesis_root: bytes,
    miners: Sequence[str],
    config: NodeConfig,
    on_event: Callable[[Event], None],
) -> None:
    """Relay for the peer ids in `miners` until a signal arrives.

    `folder` keeps the relay's identity, and `config` gives its addresses.
    """
    home = NodeFolder(folder)
    home.lock()
    try:
        asyncio.run(_serve(home.seed(), genesis_root, miners, config, EventReporter(on_event)))
    finally:
        home.release()


async def _serve(
    seed: bytes, root: bytes, miners: Sequence[str], config: NodeConfig, reporter: EventReporter
) -> None:
    stopped = asyncio.Event()
    peers = list(map(PeerId, miners))
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    async with own_relay(seed, root, peers, config.listen, config.external) as (transport, addresses):
        if not addresses:
            raise BadArgument("this machine has no address for --listen: check its network")
        reporter.report("relay", f"start the miners with --relay {addresses[0]}")
        while not stopped.is_set():
            held = transport.statistics()["relay_reservations"]
            reporter.wait("miners", f"relaying for {held} of {count_of(len(peers), 'miner')}")
            with suppress(TimeoutError):
                await asyncio.wait_for(stopped.wait(), REPORT_SECONDS)
        circuits = count_of(transport.statistics()["circuits_relayed"], "circuit")
        reporter.report("ended", f"stopped after {circuits}")
