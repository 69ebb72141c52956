"""What idle members cost, beside release 0.6.0, and what a large write costs on a slow line.

Run as root: ``python -m benchmarks.networks.home_hosting [--quick] [--idle SECONDS] [--record]``.

Each release has its own lab, and both idle at the same time. A lab has a real group of four founders: a
relay without applications, and three homes that host a Flask application and a native service. One home's
router changes ports, so all its traffic passes the relay. A third lab runs this code without applications.
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from statistics import mean
from typing import Final, NamedTuple

from benchmarks.baselines.revisions import export_source
from benchmarks.networks.several_machines import temporary_lab
from benchmarks.report import publish
from benchmarks.targets import Row, target_table, verdict
from noria.work.folders import cache_folder
from tests.compatibility.released_code import COMMIT_6
from tests.lab.links import LINKS
from tests.lab.machines import Machine
from tests.lab.routers.home_group import HomeGroup, stored_hashes, visit
from tests.lab.routers.hosted_apps import APPS, FLASK
from tests.lab.wiring import Router, missing_requirement

ROUTERS: Final = (Router.KEEPS_PORT, Router.KEEPS_PORT, Router.NEW_PORT)
WRITES: Final = {"home": 2_000_000, "weak": 1_000_000}
KINDS: Final = ("traffic", "CPU time", "disk writes")
DAY_SECONDS: Final = 86_400
SETTLE_SECONDS: Final = 15
"""Hosts drop a silent one after 10 s and two blocks, so a step's effects show within this time."""
REST_SECONDS: Final = 25
"""Three blocks take about 32 s at rest, and about 6 s at the full pace."""
REST_WAIT_SECONDS: Final = 420
"""A group rests 128 blocks after its last use, which take about four minutes."""
TRAFFIC_GB_MAX: Final = 0.7
CPU_RATIO_MAX: Final = 0.5
DISK_GB_MAX: Final = 2
BYTES_RATIO_MAX: Final = 1.3
NOTE: Final = (
    "Idle figures are scaled from {seconds:g} s, after a wait for the slow pace of an unused chain. "
    "Traffic has both directions and all headers. CPU time includes workers and jails. Disk writes are the "
    "processes' `write_bytes`, without the file system's journal. A write enters at the relay's gateway, and "
    "must leave its leader twice. Its bytes are the uploads of all three homes until "
    f"{SETTLE_SECONDS} s after the answer, less their idle traffic. A change of leader needs a new term."
)


class MachineCost(NamedTuple):
    traffic_gb: float
    cpu_seconds: float
    disk_gb: float

    def cells(self) -> tuple[str, str, str]:
        return f"{self.traffic_gb:.2f} GB", f"{self.cpu_seconds:,.0f} s", f"{self.disk_gb:.2f} GB"


class GroupCost(NamedTuple):
    """A day's cost. `highest` has the greatest of the homes' values in each column."""

    relay: MachineCost
    home: MachineCost
    highest: MachineCost


def show(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, file=sys.stderr, flush=True)


@contextmanager
def home_group(title: str, release: Path | None = None) -> Iterator[HomeGroup]:
    with temporary_lab(title, cache_folder()) as lab:
        group = HomeGroup(lab, ROUTERS, release)
        for member in group.members:
            # The kernel would otherwise count one header for up to 64 KiB.
            member.ip("link set eth0 gso_max_segs 1")
        try:
            yield group
        except Exception:
            show(group.logs())
            raise


def set_up(hosting: Sequence[HomeGroup], bare: HomeGroup) -> None:
    with ThreadPoolExecutor() as threads:
        list(threads.map(HomeGroup.found, hosting))
        show("deploying ...")
        deployments = threads.map(HomeGroup.deploy, hosting)
        bare.found()
        list(deployments)


def height_of(group: HomeGroup) -> int:
    return int(group.relay.ask("eth_blockNumber"), 16)


def is_resting(group: HomeGroup) -> bool:
    height = height_of(group)
    first, last = (group.relay.ask("eth_getBlockByNumber", hex(each), False) for each in (height - 3, height))
    return int(last["timestamp"], 16) - int(first["timestamp"], 16) >= REST_SECONDS


def wait_for_rest(*groups: HomeGroup) -> None:
    """Let the setup's cost pass. A group that never rests is measured as it is."""
    show("waiting for the chains to rest ...")
    end = time.monotonic() + REST_WAIT_SECONDS
    while time.monotonic() < end and not all(map(is_resting, groups)):
        time.sleep(2)


def cost_so_far(machine: Machine) -> MachineCost:
    """Read the kernel's counters. Those of a process include its ended children."""
    ticks = 0
    written = 0
    for process in Path(f"/proc/{machine.pid}/root/proc").glob("[0-9]*"):
        with suppress(FileNotFoundError, ProcessLookupError):
            ticks += sum(map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:15]))
            written += int((process / "io").read_text().partition("\nwrite_bytes:")[2].split()[0])
    counters = Path(f"/proc/{machine.pid}/net/dev").read_text().partition("eth0:")[2].split()
    traffic = int(counters[0]) + int(counters[8])
    return MachineCost(traffic / 1e9, ticks / os.sysconf("SC_CLK_TCK"), written / 1e9)


def idle(groups: Sequence[HomeGroup], seconds: float) -> list[GroupCost]:
    show(f"idling for {seconds:g} s ...")
    before = {member: cost_so_far(member) for group in groups for member in group.members}
    begin = time.monotonic()
    time.sleep(seconds)
    days = (time.monotonic() - begin) / DAY_SECONDS

    def daily(member: Machine) -> MachineCost:
        pairs = zip(before[member], cost_so_far(member), strict=True)
        return MachineCost(*((last - first) / days for first, last in pairs))

    def summary(group: HomeGroup) -> GroupCost:
        columns = list(zip(*map(daily, group.homes), strict=True))
        return GroupCost(
            daily(group.relay), MachineCost(*map(mean, columns)), MachineCost(*map(max, columns))
        )

    return [summary(group) for group in groups]


def cost_rows(name: str, ours: MachineCost, theirs: MachineCost) -> list[Row]:
    columns = zip(KINDS, ours.cells(), theirs.cells(), ours, theirs, strict=True)
    return [
        Row(f"{name}: {kind}", new_cell, "0.6.0", old_cell, f"{new / old:.2f} ×" if old else "", "", True)
        for kind, new_cell, old_cell, new, old in columns
    ]


def hosting_rows(ours: GroupCost, theirs: GroupCost) -> list[Row]:
    traffic, cpu, disk = cost_rows("mean home with two applications", ours.home, theirs.home)
    *relay, relay_disk = cost_rows("their relay, which has none", ours.relay, theirs.relay)
    cpu_ratio = ours.home.cpu_seconds / theirs.home.cpu_seconds
    return [
        traffic._replace(target=f"≤ {TRAFFIC_GB_MAX} GB", is_met=ours.home.traffic_gb <= TRAFFIC_GB_MAX),
        cpu._replace(target=f"≤ {CPU_RATIO_MAX} ×", is_met=cpu_ratio <= CPU_RATIO_MAX),
        disk._replace(target=f"≤ {DISK_GB_MAX} GB", is_met=ours.home.disk_gb <= DISK_GB_MAX),
        *cost_rows("highest of these homes", ours.highest, theirs.highest),
        *relay,
        relay_disk._replace(target=f"≤ {DISK_GB_MAX} GB", is_met=ours.relay.disk_gb <= DISK_GB_MAX),
    ]


def idle_rows(ours: HomeGroup, theirs: HomeGroup, bare: HomeGroup, seconds: float) -> Iterator[Row]:
    groups = (ours, theirs)
    wait_for_rest(ours, bare)
    heights = {group: height_of(group) for group in groups}
    our_cost, their_cost, bare_cost = idle([*groups, bare], seconds)
    yield from hosting_rows(our_cost, their_cost)
    for name, cost in (("mean home", bare_cost.home), ("relay", bare_cost.relay)):
        for kind, cell in zip(KINDS, cost.cells(), strict=True):
            yield Row(f"{name} of a group without applications: {kind}", cell, "", "", "", "", True)
    new_blocks, old_blocks = (str(height_of(group) - heights[group]) for group in groups)
    yield Row(f"blocks in {seconds:g} s", new_blocks, "0.6.0", old_blocks, "", "", True)
    new_terms, old_terms = (str(group.terms()) for group in groups)
    yield Row("new terms since the deployment", new_terms, "0.6.0", old_terms, "", "", True)
    # An application that had stopped would look cheap.
    for group in groups:
        for app in APPS:
            assert stored_hashes(group.relay, app) == []


def write_rows(group: HomeGroup, link: str, size: int) -> Iterator[Row]:
    name = f"{size / 1e6:g} MB on {link}"
    body = os.urandom(size)
    group.wait_for_hosts()
    terms = group.terms()
    with group.shaped(LINKS[link]) as meters:
        time.sleep(SETTLE_SECONDS)
        idle_bytes = sum(meter.up() for meter in meters)
        begin = time.monotonic()
        outcome = visit(group.relay, FLASK, body)
        seconds = time.monotonic() - begin
        time.sleep(SETTLE_SECONDS)
        uploaded = sum(meter.up() for meter in meters) - idle_bytes
    sent = uploaded - idle_bytes * (seconds + SETTLE_SECONDS) / SETTLE_SECONDS
    necessary = 2 * size
    ratio = sent / necessary
    comparison = ("necessary", f"{necessary / 1e6:.2f} MB", f"{ratio:.2f} ×", f"≤ {BYTES_RATIO_MAX} ×")
    yield Row(f"{name}: bytes", f"{sent / 1e6:.2f} MB", *comparison, ratio <= BYTES_RATIO_MAX)
    yield Row(f"{name}: with idle traffic", f"{uploaded / 1e6:.2f} MB", "", "", "", "", True)
    is_stored = sha256(body).hexdigest() in stored_hashes(group.relay, FLASK)
    result = f"{outcome.status} in {seconds:.1f} s, {'stored' if is_stored else 'not stored'}"
    yield Row(f"{name}: answer", result, "", "", "", "200, stored", outcome.is_confirmed and is_stored)
    new_terms = group.terms() - terms
    yield Row(f"{name}: new terms", str(new_terms), "", "", "", "0", new_terms == 0)


def shown(row: Row) -> Row:
    show("  ".join(filter(None, row[:-1])))
    return row


def missing_tool() -> str | None:
    return missing_requirement(links=True) if shutil.which("bwrap") else "a service needs bubblewrap"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--idle", type=float, default=600, metavar="SECONDS", help="600 by default")
    parser.add_argument("--quick", action="store_const", dest="idle", const=60, help="idle for one minute")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    options = parser.parse_args()
    if reason := missing_tool():
        print(f"skipped: {reason}")
        return
    with tempfile.TemporaryDirectory(prefix="noria-release-") as folder, home_group("this code") as ours:
        release = export_source(COMMIT_6, Path(folder))
        with home_group("0.6.0", release) as theirs, home_group("no applications") as bare:
            set_up([ours, theirs], bare)
            costs = [shown(row) for row in idle_rows(ours, theirs, bare, options.idle)]
        writes = [shown(row) for link, size in WRITES.items() for row in write_rows(ours, link, size)]
    tables = [target_table("An idle day", costs), target_table("One write to the Flask application", writes)]
    notes = [NOTE.format(seconds=options.idle), verdict(costs + writes)]
    publish("home_hosting", tables, notes, record=options.record)


if __name__ == "__main__":
    main()
