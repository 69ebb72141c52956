"""A Flask application and a service keep every confirmed write while their relay and their hosts restart.

The variable ``LAB_SECONDS`` shortens the ten minutes.
"""

import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from hashlib import sha256
from threading import Event

import pytest

from tests.lab.links import LINKS
from tests.lab.machines import Machine, wait_for
from tests.lab.routers.home_group import HomeGroup, stored_hashes, visit
from tests.lab.routers.hosted_apps import APPS, LabApp
from tests.lab.scenario_lab import lab as lab
from tests.lab.wiring import Lab, Router, missing_requirement
from tests.native.jails import require_jail

SECONDS = float(os.environ.get("LAB_SECONDS", "600"))
OFF_SECONDS = max(15, SECONDS / 15)
"""Even in a short run, a machine stays off for longer than the 10 s for which hosts wait."""
PAUSE_SECONDS = 2
"""Four visitors then write twice a second, so a stop is likely to meet a write."""


def log(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


class Writer:
    """A visitor who never repeats a write. `confirmed` has the time of each confirmed one, by its hash."""

    def __init__(self, gateway: Machine, app: LabApp) -> None:
        self.gateway = gateway
        self.app = app
        self.confirmed: dict[str, str] = {}

    def __str__(self) -> str:
        return f"{self.app.name} at {self.gateway.name}"

    def run(self, end: Event) -> None:
        status = None
        while not end.wait(PAUSE_SECONDS):
            body = os.urandom(100)
            outcome = visit(self.gateway, self.app, body)
            if outcome.is_confirmed:
                self.confirmed[sha256(body).hexdigest()] = time.strftime("%H:%M:%S")
            if outcome.status != status:
                status = outcome.status
                log(f"  {self}: {status} {' '.join(outcome.text.split()):.200}")

    def check(self) -> None:
        confirmed = self.confirmed.copy()
        stored = stored_hashes(self.gateway, self.app)
        lost = sorted(confirmed[each] for each in confirmed.keys() - stored)
        assert not lost, f"{self} has lost the writes of {lost}"
        assert len(stored) == len(set(stored)), f"{self} shows a write twice"


@contextmanager
def writing(writers: list[Writer]) -> Iterator[None]:
    end = Event()
    with ThreadPoolExecutor(len(writers)) as threads:
        runs = [threads.submit(writer.run, end) for writer in writers]
        try:
            yield
        finally:
            end.set()
            for run in runs:
                run.result()


def wait_for_writes(writers: list[Writer]) -> None:
    before = {writer: len(writer.confirmed) for writer in writers}
    wait_for("a write of each visitor", lambda: all(len(each.confirmed) > before[each] for each in writers))


def reboot(group: HomeGroup, machine: Machine) -> None:
    roles = {app.name: group.roles(app).get(machine) for app in APPS}
    log(f"{machine.name} stops, with the roles {roles}")
    machine.noria("network down").finish()
    log(f"{machine.name} is off")
    with group.lab.unplugged(machine if machine is group.relay else group.lab.router_of(machine)):
        time.sleep(OFF_SECONDS)
    machine.noria("network up").finish()
    log(f"{machine.name} runs again")


@pytest.mark.soak
@pytest.mark.timeout(2_400)
def test_every_confirmed_write_survives_the_reboots_of_the_relay_and_of_each_host(lab: Lab) -> None:
    require_jail()
    if reason := missing_requirement(links=True):
        pytest.skip(reason)
    # No hole can be punched through these routers, so the relay's stop separates all hosts.
    group = HomeGroup(lab, [Router.NEW_PORT] * 3)
    log("founding")
    group.found()
    log("deploying")
    group.deploy()
    writers = [Writer(gateway, app) for gateway in group.members for app in APPS]

    with group.shaped(LINKS["home"]), writing(writers):
        begin = time.monotonic()
        wait_for_writes(writers)
        for turn, machine in enumerate(group.members, 1):
            reboot(group, machine)
            wait_for_writes(writers)
            group.wait_for_hosts()
            for writer in writers:
                writer.check()
            log(f"all writes are there, after {group.terms()} changes of term")
            time.sleep(max(0, begin + SECONDS * turn / len(group.members) - time.monotonic()))

    for writer in writers:
        writer.check()
        log(f"{writer} has all {len(writer.confirmed)} confirmed writes")
