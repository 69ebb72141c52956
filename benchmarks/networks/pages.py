"""Size, speed and running cost of the web pages in Chromium.

    python -m benchmarks.networks.pages [--made FOLDER] [--only PART] [--seconds 20] [--otterscan FOLDER]
        [--record]

`--made` reuses the long chain of `benchmarks.networks.fast_sync`. Without it, the chain has 200 blocks.

The chain goes on with one block per second. Headless Chromium shares the machine with the node and has no
GPU. Load times are medians of five, with an empty cache, up to the first complete frame.

`--otterscan FOLDER` adds the home page of Otterscan, from a production build. That page shows a search box
and the newest block's number, whereas the overview shows 20 blocks. It needs two methods of Erigon, so a
script in the browser replaces them with `eth_*` calls.

`--only tabs` keeps the overview, the network and the miner visible, after a warm-up. An equal node without
tabs runs at the same time. Memory is a renderer's private dirty pages, sampled every 2 s, without Chromium's
shared processes. The heaps are measured after garbage collection.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import multiprocessing
import shutil
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final, NamedTuple
from unittest import mock

import uvloop
from websockets.sync.client import connect

from benchmarks.networks import otterscan
from benchmarks.networks.fast_sync import make_chain
from benchmarks.networks.sync import wall_after
from benchmarks.report import publish
from benchmarks.targets import Row, take_turns, target_table, verdict
from noria.execution.accounts import Keystore, dev_accounts
from noria.node.logs import configure_logging
from noria.node.storage.node_folder import NodeFolder
from tests.cli.command import noria, rpc
from tests.node.served import PASSWORD, served, solo_miner
from tests.pages.browser import CHROMIUM, LOADED, Browser, Tab, chromium
from tests.pages.journals import waiting_job
from tests.pages.scene import noria_web
from tests.virtual_time import run_virtually

UNITS: Final = 100_000
WARM_UP_MAX_SECONDS: Final = 120
SAMPLE_SECONDS: Final = 2
HEAD: Final = "document.querySelector('tbody a')?.textContent"


class Node(NamedTuple):
    url: str
    cpu_seconds: Callable[[], float]


class FirstView(NamedTuple):
    files_kb: float
    load_ms: float
    new_block_ms: float


def stopwatch(loaded: str, head: str) -> str:
    """Return a script that notes the end of the first frame with the whole page, and with each block."""
    return f"""
    window.shown = {{}};
    new MutationObserver(() => {{
      const [isLoaded, top] = [{loaded}, {head}];
      requestAnimationFrame(() => setTimeout(() => {{
        if (isLoaded) window.loadedMs ??= performance.now();
        shown[top] ??= Date.now();
      }}));
    }}).observe(document, {{subtree: true, childList: true, attributes: true, characterData: true}});
    """


def serve(made: Path, folder: Path, pipe: Connection) -> None:
    """Continue to mine a copy of the chain. Send the URL, then the CPU time on each request."""
    configure_logging("error")
    data = NodeFolder(folder / "node")
    shutil.copytree(made / "node0", data.path)
    shutil.copy(made / "chain.json", data.path)
    (data.path / "engine").rename(data.engine)
    # With its account's key, the miner takes jobs, so its page also requests the earnings.
    Keystore(folder / "accounts", scrypt_n=1 << 12).import_key(dev_accounts()[0].private_key, PASSWORD)
    config = replace(solo_miner(folder, data.path), miner_account_keystore=folder / "accounts")

    async def run() -> None:
        async with served(config) as (_, url):
            pipe.send(url)
            while await asyncio.to_thread(pipe.recv):
                pipe.send(time.process_time())

    with mock.patch("time.time", wall_after(made)):
        uvloop.run(run())


@contextmanager
def mining_node(made: Path, folder: Path) -> Iterator[Node]:
    pipe, other_end = multiprocessing.Pipe()
    process = multiprocessing.get_context("spawn").Process(target=serve, args=(made, folder, other_end))
    process.start()
    other_end.close()

    def cpu_seconds() -> float:
        pipe.send(True)
        return pipe.recv()

    try:
        yield Node(pipe.recv(), cpu_seconds)
    finally:
        process.kill()
        process.join()


def row(name: str, value: float, limit: float, unit: str, baseline: str = "", its_value: str = "") -> Row:
    digits = 2 if unit == "%" else 1
    return Row(
        name, f"{value:,.{digits}f} {unit}", baseline, its_value, "", f"≤ {limit} {unit}", value <= limit
    )


def load_ms(tab: Tab, url: str, script: str) -> float:
    """Return the median time from navigation to the complete page, with an empty cache."""
    tab.send("Page.enable")
    tab.send("Page.addScriptToEvaluateOnNewDocument", source=script)
    page, mark, fragment = url.partition("#")
    times = []
    for attempt in range(5):
        tab.send("Network.clearBrowserCache")
        tab.send("Page.navigate", url=f"{page}?{attempt}{mark}{fragment}")
        tab.until(f"location.search === '?{attempt}' && window.loadedMs")
        times.append(tab.run("loadedMs"))
    return statistics.median(times)


def first_view(tab: Tab, url: str, script: str, node_url: str) -> FirstView:
    loaded = load_ms(tab, url, script)
    files = tab.run("performance.getEntries().filter(e => 'transferSize' in e).map(e => e.toJSON())")
    assert all(each["name"].startswith(url) for each in files)
    with connect(node_url.replace("http", "ws"), proxy=None) as socket:
        socket.send(
            json.dumps({"jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": ["newHeads"]})
        )
        socket.recv(60)
        heard = [(json.loads(socket.recv(60))["params"]["result"]["number"], time.time()) for _ in range(12)]
    shown = tab.run("shown")
    delay = statistics.median(shown[f"{int(number, 16):,}"] - 1000 * at for number, at in heard[:-1])
    return FirstView(sum(each["decodedBodySize"] for each in files) / 1e3, loaded, delay)


def overview(browser: Browser, url: str, blocks: int, otterscan_folder: Path | None) -> list[Row]:
    with browser.tab() as tab:
        own = first_view(tab, f"{url}/", stopwatch(LOADED, HEAD), url)
        assert len(tab.table("Latest blocks")) == 20
    rows = [
        row("files of the first view, uncompressed", own.files_kb, 100, "kB"),
        row(f"overview of {blocks:,} blocks", own.load_ms, 300, "ms"),
        row("new block visible, after a plain WebSocket client hears of it", own.new_block_ms, 50, "ms"),
    ]
    if otterscan_folder is None:
        return rows
    with otterscan.otterscan(otterscan_folder, url) as home, browser.tab() as tab:
        peer = first_view(tab, home, otterscan.ADAPTER + stopwatch(otterscan.HEAD, otterscan.HEAD), url)
    return [
        each._replace(baseline="Otterscan", baseline_value=f"{value:,.1f} {unit}")
        for each, value, unit in zip(rows, peer, ("kB", "ms", "ms"), strict=True)
    ]


def heap_mb(tab: Tab) -> float:
    """Return the live size. Take the least reading, because an update may follow a collection."""
    sizes = []
    for _ in range(5):
        tab.send("HeapProfiler.collectGarbage")
        usage = tab.send("Runtime.getHeapUsage")
        sizes.append(usage["usedSize"] + usage["embedderHeapUsedSize"])
    return min(sizes) / 1e6


def private_mb(pid: int) -> float:
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("Private_Dirty")) * 1024 / 1e6


def draws_pages(process: dict[str, Any]) -> bool:
    """Even headless Chromium has a large renderer for its own address bar, which is not a tab."""
    if process["type"] != "renderer":
        return False
    return b"--top-chrome-webui" not in Path(f"/proc/{process['id']}/cmdline").read_bytes()


def open_tabs(browser: Browser, watched: Node, alone: Node, seconds: int) -> list[Row]:
    """Compare two equal nodes over the same period, so that the machine's other work affects both."""

    def renderers() -> dict[int, float]:
        found = browser.send("SystemInfo.getProcessInfo")["processInfo"]
        return {each["id"]: each["cpuTime"] for each in found if draws_pages(each)}

    def cpu_seconds() -> tuple[float, float, float]:
        return watched.cpu_seconds(), alone.cpu_seconds(), sum(renderers().values())

    with ExitStack() as stack:
        tabs = [stack.enter_context(browser.tab()) for _ in range(3)]
        for tab, path in zip(tabs, ("", "network", "miner"), strict=True):
            tab.open(f"{watched.url}/#/{path}")
            assert not tab.run("document.hidden")
        tabs[2].sees("Earnings by day")
        time.sleep(min(seconds / 2, WARM_UP_MAX_SECONDS))  # Let the browser compile the code.
        heaps, memory, pids = [sum(map(heap_mb, tabs))], [], list(renderers())
        before, begun = cpu_seconds(), time.monotonic()
        for end in (begun + seconds / 2, begun + seconds):
            while time.monotonic() < end:
                time.sleep(SAMPLE_SECONDS)
                memory.append(max(map(private_mb, pids)))
            heaps.append(sum(map(heap_mb, tabs)))
        elapsed = time.monotonic() - begun
        node, control, drawing = (100 * (b - a) / elapsed for a, b in zip(before, cpu_seconds(), strict=True))
        # A page that has stopped updating would cost nothing.
        head = int(rpc(watched.url, "eth_blockNumber"), 16)
        tabs[0].until(f"{HEAD}.replaceAll(',', '') > {head}")
        assert not any(tab.text("#connection") for tab in tabs)
    growth = heaps[2] - heaps[0]
    return [
        row("the node's extra CPU", node - control, 1, "%", "a node without tabs", f"{control:.2f} %"),
        Row("the three renderers' CPU", f"{drawing:.1f} %", "", "", "", "", True),
        row("private memory of the largest renderer, peak", max(memory), 60, "MB"),
        Row("the same, median", f"{statistics.median(memory):.1f} MB", "", "", "", "", True),
        Row(
            "growth of the three heaps",
            f"{growth:+.2f} MB",
            "at the start",
            f"{heaps[0]:.2f} MB",
            "",
            "none",
            growth < 0.05,
        ),
        Row("the same, in the second half", f"{heaps[2] - heaps[1]:+.2f} MB", "", "", "", "", True),
    ]


def large_job(tab: Tab, url: str, journal: Path) -> Row:
    waiting_job(journal, UNITS)
    environment = {"NORIA_JOBS": str(journal), "NORIA_NODE": url}
    with noria_web(environment) as web:
        loaded = load_ms(tab, f"{web}#/mine/1", stopwatch(LOADED, HEAD))
        assert len(tab.table("Units")) == 200
    # With input, the command starts in a new interpreter, as it does for a user.
    [command] = take_turns(
        3, lambda: noria("job", "show", "--node", url, stdin="\n", environment=environment).check_returncode()
    )
    return row(
        f"job of {UNITS:,} units, 200 rows", loaded, 500, "ms", "`noria job show`", f"{command:.0f} ms"
    )


def measure_loading(made: Path, folder: Path, otterscan_folder: Path | None) -> list[Row]:
    with mining_node(made, folder / "watched") as node, chromium(folder / "profile") as browser:
        rows = overview(browser, node.url, int((made / "slot").read_text()), otterscan_folder)
        with browser.tab() as tab:
            return [*rows, large_job(tab, node.url, folder / "jobs.sqlite")]


def measure_tabs(made: Path, folder: Path, seconds: int) -> list[Row]:
    with (
        mining_node(made, folder / "watched") as watched,
        mining_node(made, folder / "alone") as alone,
        chromium(folder / "profile") as browser,
    ):
        return open_tabs(browser, watched, alone, seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--made", type=Path, help="folder of a chain from benchmarks.networks.fast_sync")
    parser.add_argument("--only", choices=("loading", "tabs"), help="measure only this part")
    parser.add_argument("--seconds", type=int, default=20, help="time for which the three tabs are measured")
    parser.add_argument(
        "--quick", action="store_const", const=4, dest="seconds", help="the same as --seconds 4"
    )
    parser.add_argument("--otterscan", type=Path, help="folder of a built Otterscan, to compare with")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    if CHROMIUM is None:
        print("skipped: Chromium is not installed")
        return
    configure_logging("error")
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        made = options.made or Path(temporary, "made")
        if options.made is None:
            made.mkdir()
            run_virtually(make_chain(made, 200))
        if options.only != "tabs":
            rows = measure_loading(made, Path(temporary, "loading"), options.otterscan)
            publish("pages", [target_table("Loading", rows)], [verdict(rows)], record=options.record)
        if options.only != "loading":
            rows = measure_tabs(made, Path(temporary, "tabs"), options.seconds)
            table = target_table(f"Three tabs for {options.seconds:,} s", rows)
            publish("pages-tabs", [table], [verdict(rows)], record=options.record)


if __name__ == "__main__":
    main()
