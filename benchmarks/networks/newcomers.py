"""The time until newcomers get addresses from a full seed, during a flood and a job on that seed's miner.

python -m benchmarks.networks.newcomers [--quick] [--record]

The seed is the only node of a local network, with the default `max_peers` of 64. Its 48 inbound places are
taken by peers that redial whenever they are dropped. One address holds up to 16 more connections, and renews
each under a new peer id half a second after it is dropped. Newcomers arrive one a second, ask for a peer
list, and stay until they are dropped. Halfway through, `noria job run` sends 20 calls to the seed's miner.

The other peers are real transports without a chain, and each has its own source address in 127.0.0.0/8, which
needs Linux. Loopback adds no latency.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from benchmarks.report import Table, publish
from noria.account.providers.light.folder import genesis_root_of
from noria.execution.spec.chain_spec import ChainSpec
from noria.node.devnet.layout import load_network
from noria.node.logs import configure_logging
from noria.primitives.system.limits import allow_open_files
from tests.network.crowd import PeerCrowd

NORIA: Final = str(Path(sys.executable).with_name("noria"))
RESIDENTS: Final = 48
FLOOD: Final = 16
LIMIT_SECONDS: Final = 30.0
LINES: Final = 20


async def run_job(network: Path, delay_seconds: float) -> tuple[int, float]:
    """Run a map on the network's only miner, and return the number of right results and the seconds."""
    await asyncio.sleep(delay_seconds)
    program = network.with_name("square.py")
    program.write_text("def main(n):\n    return n * n\n")
    command = ("job", "run", str(program), "--map", "-", "--replicas", "1", "--node", str(network))
    begun = time.monotonic()
    job = await asyncio.create_subprocess_exec(NORIA, *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        lines = "".join(f"{number}\n" for number in range(1, LINES + 1))
        output, _ = await asyncio.wait_for(job.communicate(lines.encode()), 300)
    finally:
        if job.returncode is None:
            job.kill()
    results = [json.loads(line) for line in output.splitlines()]
    return sum(row.get("result") == row["line"] ** 2 for row in results), time.monotonic() - begun


async def measure(network: Path, count: int) -> list[tuple[str, str, str]]:
    """Fill the seed, start the flood, and let `count` newcomers arrive one a second."""
    spec = ChainSpec.load(network / "chain.json")
    seed = load_network(network).nodes[0]
    async with (
        PeerCrowd(seed.multiaddress, genesis_root_of(spec), spec.parameters) as crowd,
        asyncio.TaskGroup() as group,
    ):
        for number in range(RESIDENTS):
            await crowd.resident(f"127.1.{number}.1")
        flood = [group.create_task(crowd.keep_reconnecting("127.2.0.1")) for _ in range(FLOOD)]
        job = group.create_task(run_job(network, count / 2))
        arrivals = []
        for number in range(count):
            await asyncio.sleep(1)
            arrivals.append(group.create_task(crowd.newcomer(f"127.3.{number}.1", LIMIT_SECONDS)))
        served = [seconds for seconds in await asyncio.gather(*arrivals) if seconds is not None]
        right, job_seconds = await job
        for task in flood:
            task.cancel()
    return [
        ("newcomers with addresses", str(len(served)), str(count)),
        ("median seconds until then", f"{statistics.median(served):.2f}" if served else "none", ""),
        ("longest", f"{max(served):.2f}" if served else "none", f"≤ {LIMIT_SECONDS:g}"),
        ("right results of the job", str(right), str(LINES)),
        ("seconds of the job", f"{job_seconds:.1f}", ""),
        ("connections from the flooding address", f"{crowd.reconnections:,}", ""),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="20 newcomers")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    configure_logging("error")
    allow_open_files(8_192)
    with tempfile.TemporaryDirectory() as folder:
        network = Path(folder, "network")
        os.environ.update(XDG_DATA_HOME=f"{folder}/data", XDG_STATE_HOME=f"{folder}/state")
        try:
            subprocess.run([NORIA, "network", "up", "--nodes", "1", "--dir", network], check=True)
            rows = asyncio.run(measure(network, 20 if options.quick else 200))
        finally:
            subprocess.run([NORIA, "network", "down", "--dir", network], check=False)
    table = Table("Newcomers at a full seed", ("", "measured", "target"), rows)
    publish("newcomers", [table], [], record=options.record)


if __name__ == "__main__":
    main()
