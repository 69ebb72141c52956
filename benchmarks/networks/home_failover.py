"""How long writes pause when the leader of an application or of a service dies in a home.

Run as root: ``python -m benchmarks.networks.home_failover [--quick] [--record]``.

The group is that of `home_hosting`, and each home has the ``home`` line. The first death meets a chain that
rests. ``--quick`` does not wait for that rest, and runs one round instead of three.
"""

from __future__ import annotations

import argparse
import os
import time
from statistics import median
from typing import Final

from benchmarks.networks.home_hosting import home_group, missing_tool, show, wait_for_rest
from benchmarks.report import publish
from benchmarks.targets import Row, stays_within, target_table, verdict
from tests.lab.links import LINKS
from tests.lab.machines import wait_for
from tests.lab.public.public_network import kill_node
from tests.lab.routers.home_group import HomeGroup, visit
from tests.lab.routers.hosted_apps import FLASK, SERVICE, LabApp

CASES: Final = {SERVICE: "a service's running host", FLASK: "a Flask application's leader"}
PAUSE_SECONDS_MAX: Final = 14
"""The manual promises 10 s and about two blocks, and a group makes a block in 2 s on average."""
NOTE: Final = (
    "Each time runs from SIGKILL of the node to the next confirmed write. A visitor at the relay's gateway "
    "sends one write at a time, and another 0.1 s after a failure. The rounds follow the median."
)


def write(group: HomeGroup, app: LabApp) -> None:
    wait_for(f"a write to {app.name}", lambda: visit(group.relay, app, os.urandom(100)).is_confirmed, 0.1)


def failover_seconds(group: HomeGroup, app: LabApp) -> float:
    """Kill the leader, time the next write, and start the machine again."""
    leader = group.leader(app)
    write(group, app)
    kill_node(leader)
    begin = time.monotonic()
    write(group, app)
    seconds = time.monotonic() - begin
    show(f"{app.name} has lost {leader.name}, and has confirmed a write after {seconds:.1f} s")
    leader.noria("network up").finish()
    wait_for("the old leader's return as a member", lambda: group.roles(app).get(leader) == "member", 1)
    return seconds


def row_of(name: str, times: list[float]) -> Row:
    rounds = ", ".join(f"{each:.1f}" for each in times)
    is_met = stays_within(times, [PAUSE_SECONDS_MAX] * len(times), 1)
    return Row(name, f"{median(times):.1f} s ({rounds})", "", "", "", f"≤ {PAUSE_SECONDS_MAX} s", is_met)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="run one round, on a busy chain")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    if reason := missing_tool():
        print(f"skipped: {reason}")
        return
    times: dict[LabApp, list[float]] = {app: [] for app in CASES}
    with home_group("founding and deploying") as group:
        group.found()
        group.deploy()
        with group.shaped(LINKS["home"]):
            if not options.quick:
                wait_for_rest(group)
            for app in [*CASES] * (1 if options.quick else 3):
                times[app].append(failover_seconds(group, app))
    rows = [row_of(name, times[app]) for app, name in CASES.items()]
    table = target_table("The pause of writes after a death", rows)
    publish("home_failover", [table], [NOTE, verdict(rows)], record=options.record)


if __name__ == "__main__":
    main()
