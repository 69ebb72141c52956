"""A group whose three hosts are behind home routers, and the visits to its applications."""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Final, NamedTuple

from tests.lab.group import FOLDER, allow_jails, invitation_of
from tests.lab.links import Link, Meter
from tests.lab.machines import NORIA, Command, Machine, wait_for
from tests.lab.routers.hosted_apps import APPS, LabApp
from tests.lab.wiring import Lab, Router

GATEWAY_PORT: Final = 8088
SETUP_SECONDS: Final = 600
"""A deployment waits for finality, which takes minutes on an overloaded machine."""


class HomeGroup:
    """Four founders, which are all gateways: the reachable `relay`, and the `homes`, which alone host.

    Each application has its own laptop, so that both deployments wait for finality at the same time.
    All machines run the code in the folder `release`, or else today's.
    """

    def __init__(self, lab: Lab, routers: Sequence[Router], release: Path | None = None) -> None:
        self.lab = lab
        self.relay = lab.add("relay", "10.77.0.11")
        self.homes = [lab.add_home(f"home{number}", router) for number, router in enumerate(routers, 1)]
        self.members = [self.relay, *self.homes]
        self.laptops = {app: lab.add_home(f"laptop-{app.name}", Router.NEW_PORT) for app in APPS}
        self._release = release
        if release:
            for machine in lab.machines:
                machine.environment["PYTHONPATH"] = str(release)
        allow_jails((*self.members, *self.laptops.values()))

    def found(self) -> None:
        """Start the group, connect the laptops, and wait until the homes offer hosting."""
        options = f"--cores 1 --native --gateway {GATEWAY_PORT}"
        create = self.relay.noria(f"network create uni --machines {len(self.members)} {options}")
        line = invitation_of(create)
        _finish([*(home.noria(f"network join {line} {options} --hosting") for home in self.homes), create])
        _finish([laptop.noria(f"network use {line}") for laptop in self.laptops.values()])
        if self._release:
            # Release 0.6.0 does not ask the invitation for a large budget.
            _finish([laptop.noria("wallet faucet --amount 2000NOR") for laptop in self.laptops.values()])

        def all_offer() -> bool:
            return not any(home.ask("noria_status")["hosting"]["problem"] for home in self.homes)

        wait_for("the offers of hosting", all_offer, 1, SETUP_SECONDS)

    def deploy(self) -> None:
        _finish([_start_deploying(laptop, app) for app, laptop in self.laptops.items()])
        self.wait_for_hosts()

    def roles(self, app: LabApp) -> dict[Machine, str]:
        """Return the role that each home believes it has."""
        return {
            home: hosted["role"]
            for home in self.homes
            for hosted in home.ask("noria_status")["hosting"]["apps"]
            if hosted["name"] == app.name
        }

    def wait_for_hosts(self) -> None:
        def are_complete() -> bool:
            return all(sorted(self.roles(app).values()) == ["leader", "member", "member"] for app in APPS)

        wait_for("three hosts of each application", are_complete, 1)

    def leader(self, app: LabApp) -> Machine:
        self.wait_for_hosts()
        return next(home for home, role in self.roles(app).items() if role == "leader")

    def terms(self) -> int:
        """Return how often the applications have dropped a host. Each change of leader does that."""
        return sum(self.relay.ask("noria_app", app.name)["term"] for app in APPS)

    @contextmanager
    def shaped(self, link: Link) -> Iterator[list[Meter]]:
        """Give each home a slow line."""
        routers = map(self.lab.router_of, self.homes)
        with ExitStack() as stack:
            yield [stack.enter_context(self.lab.shaped(router, link)) for router in routers]

    def logs(self) -> str:
        """Return the end of each member's log."""
        files = [file for member in self.members for file in (member.home / FOLDER).glob("node.log")]
        return "\n".join(f"{file}\n{file.read_text()[-4_000:]}" for file in files)


def _finish(commands: Sequence[Command]) -> None:
    for command in commands:
        command.finish(seconds=SETUP_SECONDS)


def _start_deploying(laptop: Machine, app: LabApp) -> Command:
    (laptop.home / app.name).mkdir()
    (laptop.home / app.name / "app.py").write_text(app.source)
    words = f"deploy --name {app.name} {app.arguments}"
    return laptop.start(f"noria {words}", str(shutil.which("env")), "-C", app.name, *NORIA, *words.split())


class VisitOutcome(NamedTuple):
    """A gateway's answer. The status is 0 if no whole answer came."""

    status: int
    text: str
    is_stale: bool = False

    @property
    def is_confirmed(self) -> bool:
        return self.status == HTTPStatus.OK and not self.is_stale


def visit(gateway: Machine, app: LabApp, body: bytes | None = None) -> VisitOutcome:
    """Send one request through a member's gateway. With a body, it is a write."""
    with closing(HTTPConnection(f"{app.name}.localhost", GATEWAY_PORT)) as connection:
        connection.sock = gateway.socket()
        try:
            connection.sock.connect(("127.0.0.1", GATEWAY_PORT))
            connection.request("GET" if body is None else "POST", "/", body)
            with connection.getresponse() as response:
                return VisitOutcome(
                    response.status, response.read().decode(), "noria-stale" in response.headers
                )
        except (OSError, HTTPException) as error:
            return VisitOutcome(0, repr(error))


def stored_hashes(gateway: Machine, app: LabApp) -> list[str]:
    """Wait for a current list of the application's writes."""

    def read() -> VisitOutcome | None:
        outcome = visit(gateway, app)
        return outcome if outcome.is_confirmed else None

    return wait_for(f"a page of {app.name} at {gateway.name}", read, 1).text.split()
