"""Size, speed and running cost of the web pages in Chromium.

    python -m benchmarks.pages [--made FOLDER] [--seconds 20] [--record]

`--made` reuses the long chain of `benchmarks.fast_sync`. Without it, the chain has 200 blocks.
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
from contextlib import ExitStack
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Final
from unittest import mock

import uvloop
from websockets.sync.client import connect

from benchmarks.fast_sync import make_chain
from benchmarks.report import publish
from benchmarks.sync import wall_after
from benchmarks.targets import Row, take_turns, target_table, verdict
from noria.node.logs import configure_logging
from noria.node.node_folder import NodeFolder
from tests.cli.command import noria
from tests.node.served import served, solo_miner
from tests.pages.browser import CHROMIUM, LOADED, Browser, Tab, chromium
from tests.pages.journals import waiting_job
from tests.pages.scene import noria_web
from tests.virtual_time import run_virtually

UNITS: Final = 100_000
STOPWATCH: Final = f"""
window.shown = {{}};
new MutationObserver(() => {{
  const [isLoaded, top] = [{LOADED}, document.querySelector('tbody a')?.textContent];
  requestAnimationFrame(() => setTimeout(() => {{
    if (isLoaded) window.loadedMs ??= performance.now();
    shown[top] ??= Date.now();
  }}));
}}).observe(document, {{subtree: true, childList: true, attributes: true}});
"""
"""Notes the end of the first frame with the whole page, and of the first with each block."""


def serve(made: Path, folder: Path, pipe: Connection) -> None:
    """Continue to mine a copy of the chain. Send the URL, then the CPU time on each request."""
    configure_logging("error")
    data = NodeFolder(folder / "node")
    shutil.copytree(made / "node0", data.path)
    shutil.copy(made / "chain.json", data.path)
    (data.path / "engine").rename(data.engine)

    async def run() -> None:
        async with served(solo_miner(folder, data.path)) as (_, url):
            pipe.send(url)
            while await asyncio.to_thread(pipe.recv):
                pipe.send(time.process_time())

    with mock.patch("time.time", wall_after(made)):
        uvloop.run(run())


def row(name: str, value: float, limit: float, unit: str, baseline: str = "", its_value: str = "") -> Row:
    return Row(name, f"{value:,.1f} {unit}", baseline, its_value, "", f"≤ {limit} {unit}", value <= limit)


def load_ms(tab: Tab, url: str) -> float:
    """Return the median time from navigation to the complete page, with an empty cache."""
    tab.send("Page.enable")
    tab.send("Page.addScriptToEvaluateOnNewDocument", source=STOPWATCH)
    times = []
    for attempt in range(5):
        tab.send("Network.clearBrowserCache")
        tab.open(url.replace("#", f"?{attempt}#"))
        tab.until("window.loadedMs")
        times.append(tab.run("loadedMs"))
    return statistics.median(times)


def overview(tab: Tab, url: str, blocks: int) -> list[Row]:
    loaded = load_ms(tab, f"{url}/#/")
    assert len(tab.table("Latest blocks")) == 20
    files = tab.run("performance.getEntries().filter(e => 'transferSize' in e).map(e => e.toJSON())")
    assert all(each["name"].startswith(url) for each in files)
    with connect(url.replace("http", "ws"), proxy=None) as socket:
        socket.send(
            json.dumps({"jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": ["newHeads"]})
        )
        socket.recv(60)
        heard = [(json.loads(socket.recv(60))["params"]["result"]["number"], time.time()) for _ in range(12)]
    shown = tab.run("shown")
    delay = statistics.median(shown[f"{int(number, 16):,}"] - 1000 * at for number, at in heard[:-1])
    return [
        row(
            "files of the first view, uncompressed", sum(f["decodedBodySize"] for f in files) / 1e3, 100, "kB"
        ),
        row(f"overview of {blocks:,} blocks", loaded, 300, "ms"),
        row("new block visible, after a plain WebSocket client hears of it", delay, 50, "ms"),
    ]


def heap_mb(tab: Tab) -> float:
    tab.send("HeapProfiler.collectGarbage")
    usage = tab.send("Runtime.getHeapUsage")
    return (usage["usedSize"] + usage["embedderHeapUsedSize"]) / 1e6


def private_mb(pid: int) -> float:
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("Private_Dirty")) * 1024 / 1e6


def open_tabs(browser: Browser, url: str, pipe: Connection, seconds: int) -> list[Row]:
    def node_percent() -> float:
        pipe.send(True)
        before = pipe.recv()
        time.sleep(seconds)
        pipe.send(True)
        return 100 * (pipe.recv() - before) / seconds

    def renderers() -> dict[int, float]:
        found = browser.send("SystemInfo.getProcessInfo")["processInfo"]
        return {each["id"]: each["cpuTime"] for each in found if each["type"] == "renderer"}

    alone = node_percent()
    with ExitStack() as stack:
        tabs = [stack.enter_context(browser.tab()) for _ in range(3)]
        for tab, path in zip(tabs, ("", "network", "miner"), strict=True):
            tab.open(f"{url}/#/{path}")
            assert not tab.run("document.hidden")
        time.sleep(seconds / 2)  # Let the browser compile the code.
        heaps, before = sum(map(heap_mb, tabs)), renderers()
        watched = node_percent()
        after = renderers()
        drawing = 100 * sum(after[pid] - before.get(pid, 0) for pid in after) / seconds
        memory, growth = max(map(private_mb, after)), sum(map(heap_mb, tabs)) - heaps
    name = f"three tabs for {seconds} s"
    return [
        row(f"{name}: the node's extra CPU", watched - alone, 1, "%", "the node alone", f"{alone:.1f} %"),
        Row(f"{name}: the renderers' CPU", f"{drawing:.1f} %", "", "", "", "", True),
        row(f"{name}: private memory of the largest renderer", memory, 60, "MB"),
        Row(f"{name}: growth of the heaps", f"{growth:+.1f} MB", "", "", "", "none", growth < 0.05),
    ]


def large_job(tab: Tab, url: str, journal: Path) -> Row:
    waiting_job(journal, UNITS)
    environment = {"NORIA_JOBS": str(journal), "NORIA_NODE": url}
    with noria_web(environment) as web:
        loaded = load_ms(tab, f"{web}#/mine/1")
        assert len(tab.table("Units")) == 200
    # With input, the command starts in a new interpreter, as it does for a user.
    [command] = take_turns(
        3, lambda: noria("job", "show", "--node", url, stdin="\n", environment=environment).check_returncode()
    )
    return row(
        f"job of {UNITS:,} units, 200 rows", loaded, 500, "ms", "`noria job show`", f"{command:.0f} ms"
    )


def measure(made: Path, folder: Path, seconds: int) -> list[Row]:
    pipe, other_end = multiprocessing.Pipe()
    node = multiprocessing.get_context("spawn").Process(target=serve, args=(made, folder, other_end))
    node.start()
    other_end.close()
    try:
        url = pipe.recv()
        with chromium(folder / "profile") as browser:
            with browser.tab() as tab:
                rows = overview(tab, url, int((made / "slot").read_text()))
            rows += open_tabs(browser, url, pipe, seconds)
            with browser.tab() as tab:
                return [*rows, large_job(tab, url, folder / "jobs.sqlite")]
    finally:
        node.kill()
        node.join()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--made", type=Path, help="folder of a chain from benchmarks.fast_sync")
    parser.add_argument("--seconds", type=int, default=20, help="time for which the three tabs are measured")
    parser.add_argument(
        "--quick", action="store_const", const=4, dest="seconds", help="the same as --seconds 4"
    )
    parser.add_argument("--record", action="store_true", help="write the table to docs/benchmarks.md")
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
        rows = measure(made, Path(temporary), options.seconds)
    publish("pages", [target_table("Pages in Chromium", rows)], [verdict(rows)], record=options.record)


if __name__ == "__main__":
    main()
