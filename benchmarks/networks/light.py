"""The time and the bytes that a light client needs to open a job after a day offline, beside RPC.

python -m benchmarks.networks.light [--quick] [--record]

The client connects, reads the floor price and opens a job. The chain has the main network's slots and epochs,
and four miners. Only its last three epochs contain blocks: one step skips the others, as it does whenever the
miners stay the same. A second process answers as three nodes, on loopback. A proxy counts the bytes in both
directions. The times exclude Python's start.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import secrets
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Final
from urllib.parse import urlsplit

from benchmarks.baselines.peers import ROOT
from benchmarks.report import Table, publish
from noria.account.providers.light.folder import write_folder
from noria.bindings.sending import TransactionSender
from noria.chain.certificates.work_archive import WorkArchive
from noria.chain.validator.duties import ValidatorDuties
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.client.job.setup import connect
from noria.execution.accounts import dev_accounts
from noria.execution.spec.chain_spec import ChainSpec
from noria.market.requester.job_contract import JobContract
from noria.network.config import TransportConfig
from noria.network.discovery.peer_lists import socket_of
from noria.network.joining.steps import steps_protocol
from noria.network.light import light_protocol
from noria.network.transport import Transport
from noria.node.logs import configure_logging
from noria.node.services.market_access import NodeAccess
from noria.node.sync.light_server import LightServer
from noria.node.sync.step_service import StepService
from noria.node.view import NodeView
from noria.primitives.keys import PrivateKey
from noria.rpc.backend import Backend
from noria.rpc.config import RpcConfig
from noria.rpc.server import RpcServer
from tests.account.providers.light.world import PLAN, SESSION
from tests.chain.harness import PARAMETERS, Network, Node, address, key
from tests.virtual_time import run_virtually

MINERS: Final = 4
EMPTY_EPOCHS: Final = 40
EPOCHS: Final = 42.75
"""The final checkpoint is then 1.75 epochs old, which is the average."""


async def start_miners(network: Network) -> Node:
    """Run all miners on one node, which then imports each block only once."""
    node = await network.add(0, mines=False)
    chain = node.chain
    for number in range(MINERS):
        work = WorkArchive(node.folder / f"work{number}", durable=False)
        if not work.roots():
            network.batches[number].keep(work)
        journal = SlashingProtection(
            node.folder / f"journal{number}",
            chain.rules.genesis_root,
            address(number),
        )
        chain.spawn(
            ValidatorDuties(chain, node.operations, address(number), key(number), journal, work=work).run()
        )
    return node


def serve(folder: Path, epoch_slots: int) -> None:
    """Build the chain in virtual time, then mine and serve it in real time until stdin closes."""
    parameters = replace(
        PARAMETERS,
        slot_seconds=2,
        win_numerator=1,
        epoch_slots=epoch_slots,
        window_epochs=384,
        leak_epochs=96,
    )
    genesis = int(time.time() - EPOCHS * 2 * epoch_slots)
    network = Network(folder, MINERS, parameters=parameters, genesis_seconds=genesis)
    (folder / "chain.json").write_bytes(network.spec.to_json())

    async def build() -> None:
        await asyncio.sleep(EMPTY_EPOCHS * 2 * epoch_slots)
        await start_miners(network)
        while network.wall() < time.time():
            await asyncio.sleep(1)
        await network.stop()

    async def answer() -> None:
        node = await start_miners(network)
        chain, root = node.chain, node.chain.rules.genesis_root
        protocols = (light_protocol(root), steps_protocol(root))
        config = TransportConfig(
            root.hex(), "benchmark", protocols=protocols, listen=("/ip4/127.0.0.1/tcp/0",)
        )
        transports = [await Transport.start(secrets.token_bytes(32), config) for _ in range(3)]
        steps = StepService(chain, transports[0])
        steps.start()
        for transport in transports:
            transport.serve(protocols[1].name, steps.answer)
            LightServer(chain, NodeAccess(chain, transport)).serve(transport)
        view = NodeView(SimpleNamespace(spec=network.spec, chain=chain, execution=node.execution))
        view.explorer = None  # The web pages need a full node.
        async with RpcServer(
            Backend(node.execution, "benchmark", consensus=view), RpcConfig(port=0)
        ) as server:
            await asyncio.sleep(2)  # The node records its steps.
            peers = {each.peer_id: socket_of(each.addresses[0]).port for each in transports}
            print(json.dumps([urlsplit(server.http_url).port, peers]), flush=True)
            await asyncio.to_thread(sys.stdin.read)
        await asyncio.gather(*(transport.close() for transport in transports))
        await network.stop()

    run_virtually(build())
    network.wall = time.time
    asyncio.run(answer())


class Meter:
    """Forwards local ports and counts the bytes in both directions."""

    def __init__(self, stack: AsyncExitStack) -> None:
        self._stack, self.bytes = stack, 0

    async def forward(self, port: int) -> int:
        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
            with suppress(asyncio.CancelledError):
                await asyncio.gather(self._copy(reader, far_writer), self._copy(far_reader, writer))

        server = await asyncio.start_server(accept, "127.0.0.1", 0)
        self._stack.callback(server.close)
        return server.sockets[0].getsockname()[1]

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                self.bytes += len(data)
                writer.write(data)
        writer.close()


async def open_job(node: str, meter: Meter, account: int, sent: asyncio.Event) -> list[float]:
    """Return the seconds and kilobytes until the opening is sent, and until the job's number is known."""
    begun, marks = time.monotonic(), []
    connected = await connect(node)
    access, send = connected.access, connected.access.send

    async def timed_send(raw: bytes) -> bytes:
        name = await send(raw)
        if not sent.is_set():
            marks.extend((time.monotonic() - begun, meter.bytes / 1e3))
            sent.set()
        return name

    try:
        access.send = timed_send
        await connected.floor_price()
        sender = TransactionSender(access, PrivateKey(dev_accounts()[account].private_key))
        await JobContract(access, sender).open(PLAN, SESSION.address)
        marks.extend((time.monotonic() - begun, meter.bytes / 1e3))
        assert await access.finalised_number() > 0
        return [*marks, (await access.head()).number - await access.finalised_number()]
    finally:
        await access.close()


async def measure(folder: Path, rpc_port: int, peers: dict[str, int]) -> list[list[float]]:
    """Alternate the two kinds of client. Each starts when the previous one has sent its transaction."""
    spec, runs = ChainSpec.load(folder / "chain.json"), []
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        for number in range(6):
            meter, sent, home = Meter(stack), asyncio.Event(), folder / f"laptop{number}"
            os.environ["XDG_STATE_HOME"] = node = str(home)
            if number % 2:
                node = f"http://127.0.0.1:{await meter.forward(rpc_port)}"
            else:
                lines = [
                    f"/ip4/127.0.0.1/tcp/{await meter.forward(port)}/p2p/{peer}"
                    for peer, port in peers.items()
                ]
                write_folder(home, spec, lines)
            runs.append(group.create_task(open_job(node, meter, MINERS + number, sent)))
            await sent.wait()
    return [run.result() for run in runs]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="epochs of 64 slots")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    parser.add_argument("--serve", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    configure_logging("error")
    if options.serve is not None:
        serve(options.serve, 64 if options.quick else 1_024)
        return
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "benchmarks.networks.light", "--serve", folder, *sys.argv[1:]]
        with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
            runs = asyncio.run(measure(Path(folder), *json.loads(server.stdout.readline())))
    light, rpc = ([statistics.median(each) for each in zip(*runs[kind::2], strict=True)] for kind in (0, 1))
    rows = (
        ("seconds until the opening is sent", ".2f", "≤ 2"),
        ("kB until then", ".0f", ""),
        ("seconds until the job's number is known", ".1f", ""),
        ("kB until then", ".0f", "≤ 2000"),
    )
    cells = [
        (name, f"{light[at]:{form}}", f"{rpc[at]:{form}}", aim) for at, (name, form, aim) in enumerate(rows)
    ]
    table = Table("Opening a job after 42 epochs offline", ("", "light client", "RPC", "target"), cells)
    notes = [
        f"Medians of three runs. The light client verified {light[-1]} headers after the final checkpoint."
    ]
    publish("light", [table], notes, record=options.record)


if __name__ == "__main__":
    main()
