"""Jobs on slow and distant links, compared with Dask and with plain TCP.

Run as root: python -m benchmarks.networks.links [--quick] [--record] [--only ROW ...] [--links LINK ...]

It needs `pip install distributed` and `apt install bubblewrap iproute2`.

Four miners with four places for calls each, and a Dask cluster of the same size, share a fast switch. Each
row has its own laptop and link, which queues 200 ms of traffic. In `slow-miner`, a miner and one Dask worker
are behind the link instead. All machines are network namespaces on the same cores. The columns are:

- necessary: A shared input once for each miner that returned a result, or each result that crosses the link
  once. The data is random, so it does not compress.
- Noria's bytes: All that the link delivered in the data's direction, including headers and the chain's
  traffic. The target is 1.2 times the necessary bytes.
- Noria: The time of one `map` in an open, warm job. Verified calls have two replicas, and native calls one. A
  `patience` of an hour keeps the client from running calls itself. The target is 1.5 times TCP's time.
- TCP: The time of the necessary bytes on one plain connection over the same link.
- Dask: The same map with `scatter`. Dask sends one copy of an input, which its workers pass on. It neither
  encrypts nor repeats calls.
- at once: The number of rows that ran together (`--at-once`). They share the miners and the cores, which
  lengthens short rows most.

At full size, a run takes over an hour. `--only` and `--links` select rows. `--line-seconds 60` shrinks the
data of each row that would need its link for longer, and the row then names the smaller size. `--keep FILE`
collects the rows of several runs.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from importlib.metadata import version
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks import link_calls, link_client
from benchmarks.baselines import dask_peer
from benchmarks.baselines.peers import INSTALL_SECONDS, ROOT, PeerMissing
from benchmarks.compute.native import need_modules, need_program
from benchmarks.kept_rows import KeptRows
from benchmarks.report import Table, publish
from noria.work.folders import cache_folder
from noria.work.runtimes import install
from tests.lab.group import add_workstations, miner_of, start_founding
from tests.lab.links import LINKS, Link, tcp_seconds
from tests.lab.machines import Machine
from tests.lab.wiring import Lab, missing_requirement

MB: Final = 10**6
MINERS: Final = 4
CORES: Final = 4
FIRST: Final = "10.77.0.11"
LAST: Final = f"10.77.0.{10 + MINERS}"
DASK: Final = f"tcp://{FIRST}:{dask_peer.PORT}"
PYTHON_PATH: Final = os.pathsep.join(filter(None, [str(ROOT), os.environ.get("PYTHONPATH")]))
BYTES_TARGET: Final = 1.2
TIME_TARGET: Final = 1.5
QUICK_LINE_SECONDS: Final = 2
COLUMNS: Final = (
    *("", "necessary", "Noria's bytes", f"ratio (≤ {BYTES_TARGET})"),
    *("Noria", "TCP", f"ratio (≤ {TIME_TARGET})", "Dask", "Dask's bytes", "rounds", "at once"),
)


@dataclass(frozen=True)
class Case:
    """A map. `size` is the bytes of the input that its calls share, or of each result."""

    title: str
    tier: str
    kind: str
    size: int
    calls: int
    shapes_miner: bool = False

    @property
    def name(self) -> str:
        return self.title.format(size=f"{self.size / MB:.3g} MB", calls=self.calls)

    @property
    def goes_up(self) -> bool:
        """Whether the data leaves the machine with the shaped link."""
        return self.kind != "results" or self.shapes_miner

    def line_seconds(self, link: Link) -> float:
        """Estimate the data's time on a link, if two miners get a shared input."""
        results = self.calls / MINERS if self.shapes_miner else self.calls
        copies = results if self.kind == "results" else 2
        return copies * self.size * 8 / MB / (link.up_mbit if self.goes_up else link.down_mbit)

    def within(self, seconds: float, link: Link) -> Case:
        return replace(self, size=round(self.size * min(1, seconds / self.line_seconds(link))))


ROWS: Final = {
    "global": Case("a global of {size}, {calls} calls", "verified", "global", 5 * MB, 16),
    "file": Case("a file of {size}, {calls} calls", "verified", "file", 5 * MB, 16),
    "argument": Case("one argument of {size}, {calls} calls", "verified", "argument", 5 * MB, 16),
    "native-global": Case("a global of {size}, {calls} native calls", "native", "global", 5 * MB, 12),
    "native-array": Case("one array of {size}, {calls} native calls", "native", "array", 5 * MB, 12),
    "large-file": Case("a file of {size}, {calls} calls", "verified", "file", 30 * MB, 8),
    "results": Case("{calls} results of {size}", "verified", "results", 5 * MB, 8),
    "many-results": Case("{calls} results of {size}", "verified", "results", 2 * MB, 64),
    "large-result": Case("one result of {size}", "verified", "results", 30 * MB, 1),
    "slow-miner": Case(
        "{calls} native results of {size}, one miner on the link", "native", "results", 2 * MB, 16, True
    ),
}


class Transfer(NamedTuple):
    """One side's time, its bytes in the direction of the data, and the number of each miner's results."""

    seconds: float
    carried: int
    results: dict[str, int]


class Round(NamedTuple):
    necessary: float
    carried: float
    seconds: float
    tcp_seconds: float
    dask_seconds: float
    dask_carried: float


class Site:
    """A group of miners, with a Dask cluster on the same machines."""

    def __init__(self, lab: Lab, wheels: Path) -> None:
        self.lab = lab
        self.miners = add_workstations(lab, MINERS)
        self._adding = threading.Lock()
        for machine in self.miners:
            (machine.home / "bin").mkdir()
            (machine.home / "bin/bwrap").symlink_to(need_program("bwrap", "bubblewrap"))
            machine.environment["PYTHONPATH"] = PYTHON_PATH
            machine.environment |= {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(wheels)}
        self._invitation, commands = start_founding(self.miners, "--native", cores=CORES)
        for machine, address, workers in ((self.miners[0], FIRST, MINERS - 1), (self.miners[-1], LAST, 1)):
            words = (dask_peer.__file__, address, FIRST, str(workers), str(CORES))
            machine.start("dask", sys.executable, "-P", *words).line_with("Dask is ready")
        for command in commands:
            command.finish()

    def add_laptop(self) -> Machine:
        # One at a time, because one account pays them all.
        with self._adding:
            number = 20 + len(self.lab.machines)
            laptop = self.lab.add(f"laptop{number}", f"10.77.0.{number}")
            laptop.noria(f"network use {self._invitation}").finish()
        laptop.environment["PYTHONPATH"] = PYTHON_PATH
        shutil.copy(link_client.__file__, laptop.home / "script.py")
        return laptop


@contextmanager
def new_site(has_numpy: bool = False) -> Iterator[Site]:
    """Start a site. The lab reaches no index, so its miners install NumPy from a folder."""
    with tempfile.TemporaryDirectory(prefix="noria-lab-") as folder, Lab(Path(folder), cache_folder()) as lab:
        wheels = Path(folder, "wheels")
        if has_numpy:
            pip = [sys.executable, "-m", "pip", "download", "-q", "--only-binary=:all:", "--dest", wheels]
            subprocess.run([*pip, f"numpy=={version('numpy')}"], check=True, timeout=INSTALL_SECONDS)
        yield Site(lab, wheels)


def transfer(laptop: Machine, side: str, case: Case, link: Link, count: Callable[[], int]) -> Transfer:
    (laptop.home / "go").unlink(missing_ok=True)
    words = map(str, (side, case.kind, case.size, case.calls, MINERS))
    script = laptop.start(f"{side}: {case.name}", sys.executable, "script.py", *words)
    try:
        script.line_with("is warm")
        before = count()
        (laptop.home / "go").touch()
        # A copy for every miner takes twice the estimate, so this is twice the time of the slowest good run.
        report = json.loads(script.line_with('{"seconds"', seconds=120 + 4 * case.line_seconds(link)))
    except AssertionError as error:
        error.add_note(str(script))
        raise
    carried = count() - before
    script.finish()
    return Transfer(report["seconds"], carried, report["results"])


def necessary_bytes(site: Site, case: Case, results: dict[str, int]) -> int:
    if case.shapes_miner:
        assert sum(results.values()) >= case.calls, f"the map has grouped its calls: {results}"
        copies = results.get(miner_of(site.miners[-1]).lower(), 0)
    else:
        copies = case.calls if case.kind == "results" else len(results)
    assert copies, f"no data had to cross the link, because the results came from {results}"
    return copies * case.size


def measure_rounds(site: Site, case: Case, link: Link, rounds: int) -> Iterator[Round]:
    laptop = site.add_laptop()
    shaped = site.miners[-1] if case.shapes_miner else laptop
    direction = "up" if case.goes_up else "down"
    with site.lab.shaped(shaped, link) as meter:
        count = meter.up if case.goes_up else meter.down
        for _ in range(rounds):
            ours = transfer(laptop, case.tier, case, link, count)
            necessary = necessary_bytes(site, case, ours.results)
            tcp = tcp_seconds(shaped, site.miners[0], FIRST, **{direction: necessary})
            dask = transfer(laptop, DASK, case, link, count)
            yield Round(necessary, ours.carried, ours.seconds, tcp, dask.seconds, dask.carried)


def describe(case: Case, rounds: list[Round], at_once: int) -> tuple:
    median = Round(*map(statistics.median, zip(*rounds, strict=True)))
    # The necessary bytes can differ between rounds, so each round has its own ratios.
    waste = statistics.median(each.carried / each.necessary for each in rounds)
    delay = statistics.median(each.seconds / each.tcp_seconds for each in rounds)
    return (
        case.name,
        *(f"{median.necessary / MB:.1f} MB", f"{median.carried / MB:.1f} MB", f"{waste:.2f} ×"),
        *(f"{median.seconds:.1f} s", f"{median.tcp_seconds:.1f} s", f"{delay:.2f} ×"),
        *(f"{median.dask_seconds:.1f} s", f"{median.dask_carried / MB:.1f} MB"),
        *(str(len(rounds)), str(at_once)),
        waste <= BYTES_TARGET and delay <= TIME_TARGET,
    )


def measure_all(options: argparse.Namespace, kept: KeptRows) -> None:
    cells = [
        (f"{link} {row}", ROWS[row].within(options.line_seconds, LINKS[link]), LINKS[link])
        for link in options.links
        for row in options.only
        if row in ROWS
    ]
    # The longest begin first, so that the run does not end with one of them alone.
    cells.sort(key=lambda cell: -cell[1].line_seconds(cell[2]))
    at_once = min(options.at_once, len(cells))

    def measure(name: str, case: Case, link: Link) -> None:
        try:
            # A slow miner would slow the other rows, so it gets a group of its own.
            with new_site() if case.shapes_miner else nullcontext(shared) as site:
                row = describe(case, list(measure_rounds(site, case, link, options.rounds)), at_once)
        except (AssertionError, OSError, subprocess.SubprocessError):
            if is_ending:
                return
            traceback.print_exc()
            row = (case.name, "failed", *[""] * (len(COLUMNS) - 2), False)
        kept.add(name, [row])

    is_ending = False
    needs_shared = any(not case.shapes_miner for _, case, _ in cells)
    has_numpy = any(case.kind == "array" for _, case, _ in cells)
    shared_site = new_site(has_numpy) if needs_shared else nullcontext()
    with ThreadPoolExecutor(at_once) as threads, shared_site as shared:
        try:
            for future in [threads.submit(measure, *cell) for cell in cells]:
                future.result()
        finally:
            # After Ctrl-C, the running rows fail with their group, which says nothing about Noria.
            is_ending = True
            threads.shutdown(wait=False, cancel_futures=True)


def measure_short_calls(options: argparse.Namespace, kept: KeptRows) -> None:
    def measure(name: str) -> None:
        case = link_calls.ROWS[name]
        run = link_calls.ShortRun(case, site.lab, site.add_laptop(), MINERS, DASK, options.rounds)
        kept.add(name, run.rows())

    with ThreadPoolExecutor(options.at_once) as threads, new_site() as site:
        names = [name for name in options.only if name in link_calls.ROWS]
        # Generations need all the miners' places, so each runs alone. The other rows mostly wait.
        alone = [name for name in names if link_calls.ROWS[name].kind == "generations"]
        for name in alone:
            measure(name)
        list(threads.map(measure, [name for name in names if name not in alone]))


def verdict(missed: list[str]) -> str:
    return f"Targets missed: {'; '.join(missed)}." if missed else "These rows meet their targets."


def report(kept: KeptRows, record: bool) -> None:
    tables, missed = [], []
    for name, link in LINKS.items():
        rows = kept.of(f"{name} {row}" for row in ROWS)
        rates = f"{link.up_mbit:g} Mbit/s up, {link.down_mbit:g} down"
        title = f"The {name} link: {rates}, {link.round_trip_ms:g} ms, {100 * link.loss:g} % loss"
        if rows:
            tables.append(Table(title, COLUMNS, [row[:-1] for row in rows]))
        missed += [f"{row[0]} ({name})" for row in rows if not row[-1]]
    if tables:
        publish("links", tables, [verdict(missed)], record=record)
    if rows := kept.of(link_calls.ROWS):
        table = Table("Short calls against Dask", link_calls.COLUMNS, [row[:-1] for row in rows])
        missed = [f"{row[0]} ({row[1]})" for row in rows if not row[-1]]
        publish("links-calls", [table], [verdict(missed)], record=record)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="small sizes, on the weak link")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    names = [*ROWS, *link_calls.ROWS]
    parser.add_argument("--only", nargs="*", choices=names, default=names, help="measure these rows")
    parser.add_argument("--links", nargs="+", choices=LINKS, default=list(LINKS))
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--at-once", type=int, default=4, help="rows that run together, each on its own link")
    parser.add_argument("--line-seconds", type=float, default=math.inf, help="shrink data that takes longer")
    parser.add_argument("--keep", type=Path, help="a file that collects the rows of several runs")
    if parser.parse_args().quick:
        parser.set_defaults(links=["weak"], line_seconds=QUICK_LINE_SECONDS, only=list(ROWS))
    options = parser.parse_args()
    try:
        need_modules("distributed", package="distributed")
        need_program("bwrap", "bubblewrap")
        if reason := missing_requirement(firewalls=False, links=True):
            raise PeerMissing(reason)
    except PeerMissing as problem:
        print(f"skipped: {problem}")
        return
    kept = KeptRows(options.keep)
    if options.only:
        install()
    if link_calls.ROWS.keys() & options.only:
        measure_short_calls(options, kept)
    if ROWS.keys() & options.only:
        print("row", *COLUMNS, sep=" | ", flush=True)
        measure_all(options, kept)
    report(kept, options.record)


if __name__ == "__main__":
    main()
