"""Time and memory of a process that downloads a state from another process.

    python -m benchmarks.networks.state_download [--quick] [--record]

The server gets its accounts from a genesis block, which is much faster than executing transfers. The
downloader's genesis block lacks them. The engines compare their genesis blocks only within 257 blocks.

The process runs only the engine, the transport and the downloader, over loopback and with a durable store.
"""

from __future__ import annotations

import argparse
import asyncio
import secrets
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path
from typing import Final

from benchmarks.baselines.peers import ROOT
from benchmarks.report import Table, publish
from noria._core import Engine
from noria.network.config import TransportConfig
from noria.network.state.download import StateDownload
from noria.network.state.messages import protocol_specs
from noria.network.transport import Transport
from noria.node.sync.state.server import StateServer
from noria.primitives.types import Hash32
from tests.execution.transfers import genesis, grow, open_engine, payload

BLOCKS: Final = 300
SLOTS: Final = 20_000
CHAIN: Final = Hash32(bytes(32))
CONFIG: Final = TransportConfig(
    "state", "benchmark", protocols=protocol_specs(CHAIN), listen=("/ip4/127.0.0.1/tcp/0",)
)


async def download(folder: Path, address: str) -> None:
    """Fill a durable store, and print the cells of the table's row."""
    with closing(Engine(str(folder / "new"), genesis())) as engine:
        async with await Transport.start(secrets.token_bytes(32), CONFIG) as transport:
            await transport.dial(address)
            began, cpu = time.monotonic(), time.process_time()
            download = StateDownload(
                engine, transport, CHAIN, peers=lambda: [info.peer for info in transport.peers()]
            )
            await download.run((folder / "payload").read_bytes())
            print(f"{time.monotonic() - began:.1f} {time.process_time() - cpu:.1f}")
            print(peak_mebibytes(), engine.used_bytes() >> 20)


def peak_mebibytes() -> int:
    """Return the peak resident memory. Unlike ``getrusage``, this excludes the parent's before ``exec``."""
    return int(Path("/proc/self/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


async def measure(folder: Path, accounts: int) -> list[str]:
    """Serve a state to a new process, and return the table's row."""
    with closing(open_engine(folder / "server", genesis(accounts, SLOTS))) as engine:
        grow(engine, BLOCKS, every=50)
        (folder / "payload").write_bytes(payload(engine, BLOCKS))
        async with await Transport.start(secrets.token_bytes(32), CONFIG) as transport:
            StateServer(engine, CHAIN).serve(transport)
            command = (
                "-m",
                "benchmarks.networks.state_download",
                "--download",
                str(folder),
                transport.addresses[0],
            )
            child = await asyncio.create_subprocess_exec(
                sys.executable, *command, cwd=ROOT, stdout=asyncio.subprocess.PIPE
            )
            output, _ = await child.communicate()
    if child.returncode:
        raise SystemExit("the download failed")
    return [f"{accounts:,}", *output.decode().split()[-4:]]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="only 100,000 accounts")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    parser.add_argument("--download", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.download:
        asyncio.run(download(Path(options.download[0]), options.download[1]))
        return
    rows = []
    for accounts in (100_000,) if options.quick else (100_000, 1_000_000):
        with tempfile.TemporaryDirectory() as folder:
            rows.append(asyncio.run(measure(Path(folder), accounts)))
    table = Table(
        "State from one peer", ("accounts", "seconds", "CPU seconds", "peak memory, MiB", "store, MiB"), rows
    )
    publish(
        "state_download",
        [table],
        [f"Each state also has {2 * SLOTS:,} storage slots."],
        record=options.record,
    )


if __name__ == "__main__":
    main()
