"""Run a job end to end on this machine, from the request to a block earned by its work.

    python -m examples.demo.demo --output build/noria.png

The demo starts four miners, each a process with its own keys and store. A separate requester process renders
a picture on them. The demo then waits for payment and for a final block whose work certificate is a unit of
this job, and re-executes that unit. It fails if any step times out.
"""

import argparse
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final
from urllib.request import ProxyHandler, Request, build_opener

import msgspec
from eth_utils import keccak
from rich.console import Console

from examples.options import stop_on_errors
from noria import find_nodes, format_amount

NODES: Final = 4
GENESIS_UNITS: Final = 8
"""Units that each miner runs before genesis, so that its first blocks also carry certificates."""
PAID_SECONDS: Final = 90.0
BLOCK_SECONDS: Final = 180.0
POLL_SECONDS: Final = 0.5
PAID_TOPIC: Final = "0x" + keccak(text="Paid(uint256,uint256,bytes32,uint256)").hex()

console = Console(highlight=False, soft_wrap=True)


class DemoFailed(Exception):
    """A step of the demo failed or timed out."""


def heading(text: str) -> None:
    console.print(f"\n[bold]{text}[/bold]")


def noria(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a ``noria`` command with its output on the terminal."""
    return subprocess.run([sys.executable, "-m", "noria.cli.main", *arguments], check=True, text=True)


def wait_for(
    meaning: str, describe: Callable[[], str], found: Callable[[], Any], limit_seconds: float
) -> Any:
    """Poll until there is a result, saying what for. Only a terminal also shows the changing details."""
    end = time.monotonic() + limit_seconds
    if not console.is_terminal:
        console.print(meaning)
    with console.status("") as status:
        while True:
            result = found()
            if result is not None:
                return result
            message = f"{meaning} ({describe()})"
            status.update(message)
            if time.monotonic() > end:
                raise DemoFailed(f"after {limit_seconds:.0f} s: {message}")
            time.sleep(POLL_SECONDS)


class Node:
    """A node's JSON-RPC."""

    def __init__(self, url: str) -> None:
        self.url = url

    def call(self, method: str, *params: object) -> Any:
        body = msgspec.json.encode({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        request = Request(self.url, body, {"content-type": "application/json"})
        with build_opener(ProxyHandler({})).open(request, timeout=30) as response:
            answer = msgspec.json.decode(response.read())
        if "error" in answer:
            raise DemoFailed(f"the node refused {method}: {answer['error']['message']}")
        return answer["result"]


class JobWatcher:
    """Follows one job's payments and certificates on chain."""

    def __init__(self, node: Node, job: int) -> None:
        self.node, self.job = node, job
        self.height = 0

    def paid(self) -> int:
        """Return the wei that the chain has paid for the job's batches."""
        topics = [PAID_TOPIC, f"0x{self.job:064x}"]
        found = self.node.call(
            "eth_getLogs", {"fromBlock": "earliest", "toBlock": "latest", "topics": topics}
        )
        # The batch's price is the last word of the log data.
        return sum(int(log["data"][-64:], 16) for log in found)

    def first_block(self) -> dict[str, Any] | None:
        """Return the first block whose certificate is a unit of the job."""
        head = self.node.call("noria_status")["headHeight"]
        while self.height < head:
            self.height += 1
            found = self.node.call("noria_getCertificate", hex(self.height))
            certificate = found["certificate"]
            if certificate is not None and int(certificate["receipt"]["job"]) == self.job:
                return {"height": self.height, **found}
        return None


def show_report(report: dict[str, Any], output: Path) -> None:
    """Print each miner's work, the cost, and how the results were verified."""
    console.print(f"job {report['job']}  {'miner':<42} {'units':>5} {'fuel':>15}  earned")
    for row in report["miners"]:
        earned = format_amount(int(row["wei"]))
        console.print(f"       {row['miner']} {row['units']:>5,} {row['fuel']:>15,}  {earned}")
    console.print(f"picture     {output}")
    console.print(f"cost        {format_amount(int(report['spent_wei']))}; the rest is refunded")
    console.print(
        f"verified    two independent miners agreed on each of {report['agreed']:,} of {report['units']:,} "
        f"tiles; {report['own']:,} were also re-executed locally"
    )


def run(folder: Path, output: Path) -> None:
    began = time.monotonic()
    heading(f"Start a network of {NODES} miners, one process each")
    up = ("network", "up", "--nodes", str(NODES), "--units", str(GENESIS_UNITS), "--dir", str(folder))
    noria(*up, "--until", "blocks")
    node = Node(find_nodes(str(folder))[0])

    heading("Render a picture in tiles on randomly drawn miners")
    report_file, receipt = folder / "report.json", output.with_suffix(".receipt.json")
    client = (
        "--node",
        str(folder),
        "--output",
        str(output),
        "--report",
        str(report_file),
        "--receipt",
        str(receipt),
    )
    subprocess.run([sys.executable, "-m", "examples.demo.client", *client], check=True)
    report = msgspec.json.decode(report_file.read_bytes())
    show_report(report, output)

    heading("Verify one tile's receipt offline")
    noria("receipt", "verify", str(receipt))

    heading("Wait for the chain to pay the miners")
    watch = JobWatcher(node, report["job"])
    spent = int(report["spent_wei"])
    wait_for(
        "waiting for the payments",
        lambda: f"paid so far: {format_amount(watch.paid())} of {format_amount(spent)}",
        lambda: True if watch.paid() == spent else None,
        PAID_SECONDS,
    )
    console.print(f"paid in full: {format_amount(spent)} (exactly {spent} wei)")

    heading("Wait for a block earned by this job")
    block = wait_for(
        "paid work enters the lottery two epochs after it is credited",
        lambda: f"block {watch.height}, epoch {node.call('noria_epoch')}",
        watch.first_block,
        BLOCK_SECONDS,
    )
    certificate = block["certificate"]["receipt"]
    console.print(
        f"block {block['height']} by {block['proposer']} certifies"
        f" unit {certificate['unit']} of job {report['job']}"
    )
    wait_for(
        "waiting for finality",
        lambda: f"finalised epoch: {node.call('noria_finality')['finalised']['epoch']}",
        lambda: node.call("noria_getBlock", hex(block["height"]))["final"] or None,
        BLOCK_SECONDS,
    )
    if (
        int(node.call("noria_getCertificate", hex(block["height"]))["certificate"]["receipt"]["job"])
        != report["job"]
    ):
        raise DemoFailed(f"block {block['height']} was replaced in a reorganisation: run the demo again")
    console.print("the block is final; re-executing its unit:")
    noria("chain", "verify", "--dir", str(folder), "--block", str(block["height"]))
    console.print(f"\nFinished in {time.monotonic() - began:.0f} s. The picture is in {output}.")


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="demo", description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--output", type=Path, default=Path("noria.png"))
    parser.add_argument("--dir", type=Path, default=Path("demo-network"), help="folder for the network")
    parser.add_argument("--keep", action="store_true", help="leave the network running")
    options = parser.parse_args(arguments)
    if (options.dir / "network.json").exists():
        noria("network", "down", "--dir", str(options.dir), "--remove", "--yes")
    try:
        run(options.dir, options.output)
    finally:
        if not options.keep and (options.dir / "network.json").exists():
            noria("network", "down", "--dir", str(options.dir))


if __name__ == "__main__":
    with stop_on_errors(DemoFailed, subprocess.CalledProcessError):
        main(sys.argv[1:])
