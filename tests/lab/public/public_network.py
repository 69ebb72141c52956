"""The machines of a public network in the lab, their users' commands, and observations of their chain."""

from __future__ import annotations

import json
import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final

from noria.primitives.disk.files import write_atomically
from noria.primitives.times import DAY_SECONDS
from tests.deploy.manifests import ROOT
from tests.deploy.nginx_site import nginx_command, write_certificate
from tests.lab.group import FOLDER, finish_job, miner_of, start_job
from tests.lab.machines import NORIA, RPC_PORT, Command, Machine, wait_for
from tests.lab.public.public_crowd import ADDRESSES
from tests.lab.wiring import ROUTER, Lab

FILE: Final = "network.json"
NEXT_FORK: Final = "rehearsed"
NEXT_CONTRACT: Final = "0x" + "64" * 20
"""The address at which `NEXT_FORK` installs code."""


def host_of(founder: Machine) -> str:
    return f"{founder.name}.test"


class PublicLab:
    """Four founders with host names, certificates and nginx, and the strangers who join them.

    Attributes
    ----------
    line
        The locator that strangers get, once the founders have published their file.
    mining
        The latest `noria mine` of each stranger.
    jobs
        The number of jobs that have ended with the right results.
    """

    def __init__(self, lab: Lab, folder: Path) -> None:
        self.lab = lab
        self._folder = folder
        self.line = ""
        self.mining: dict[Machine, Command] = {}
        self.jobs = 0
        addresses = {f"founder{number}": f"10.77.0.{10 + number}" for number in range(1, 5)}
        names = "".join(f"{address} {name}.test\n" for name, address in addresses.items())
        (folder / "hosts").write_text(f"127.0.0.1 localhost\n{names}")
        self._certificate = write_certificate(folder, [f"{name}.test" for name in addresses])
        self.founders = [self.add(name, address) for name, address in addresses.items()]
        self.url = f"https://{host_of(self.founders[0])}/{FILE}"
        self.requester = self.add("requester", "10.77.0.20")
        # All machines send their packets for other networks to this address.
        self._crowd = self.add("crowd", ROUTER)
        self._crowd.ip(f"route add local {ADDRESSES} dev lo")
        self._crowd.environment["PYTHONPATH"] = str(ROOT)

    def add(self, name: str, address: str | None = None) -> Machine:
        """Add a machine that knows the founders' names. Without an address, it is behind a home router."""
        machine = self.lab.add_home(name) if address is None else self.lab.add(name, address)
        machine.administer("mount", "--bind", str(self._folder / "hosts"), "/etc/hosts")
        machine.environment["SSL_CERT_FILE"] = str(self._certificate)
        machine.environment["PYTHONPATH"] = str(Path(__file__).with_name("site"))
        set_clock(machine, 0)
        return machine

    @property
    def nodes(self) -> list[Machine]:
        return [*self.founders, *self.mining]

    def start_nginx(self, founder: Machine) -> None:
        folder = founder.home / "www"
        folder.mkdir()
        for name in ("fullchain.pem", "privkey.pem"):
            shutil.copy(self._folder / name, folder)
        nginx = founder.start(
            "nginx", *nginx_command(folder, {"name rpc.example.org": f"name {host_of(founder)}"})
        )
        wait_for("nginx", lambda: (folder / "nginx.pid").exists() or nginx.process.poll() is not None)
        assert nginx.process.poll() is None, str(nginx)

    def sign(self, signers: Sequence[Machine], options: str, *, days_ago: int = 0) -> list[bytes]:
        """Have the first founder publish, and pass the file on to the others. Return it after each one."""
        files: list[bytes] = []
        for founder in signers:
            if files:
                (founder.home / FILE).write_bytes(files[-1])
            words = f"network sign {FILE} --yes" if files else f"network publish {FILE} {options}"
            early = ("/usr/bin/env", f"CLOCK_OFFSET={-days_ago * DAY_SECONDS}")
            founder.start(f"noria {words}", *early, *NORIA, *words.split()).finish()
            files.append((founder.home / FILE).read_bytes())
        return files

    def upload(self, file: bytes) -> None:
        for founder in self.founders:
            write_atomically(founder.home / "www" / FILE, file, sync="nothing")

    def use(self, status: int = 0) -> str:
        """Have the requester select the network, and return the command's output."""
        return self.requester.noria(f"network use {self.line}").finish(status)

    def balance(self, account: str) -> int:
        return int(self.founders[0].ask("eth_getBalance", account, "latest"), 16)

    def start_miner(self, stranger: Machine) -> Command:
        """Start `noria mine`. Only the first start names the network."""
        network = "" if stranger in self.mining else f"--network {self.line}"
        self.mining[stranger] = stranger.noria(f"mine {network} --cores 1 --rpc-port {RPC_PORT}")
        return self.mining[stranger]

    def run_job(self, options: str = "", *, turns: int = 0) -> set[str]:
        """Run one of the requester's jobs, and return the miners that have agreed on its results."""
        miners = finish_job(start_job(self.requester, options, turns=turns))
        assert len(miners) >= 2
        self.jobs += 1
        return miners

    def run_jobs_on(self, *machines: Machine, turns: int = 0) -> None:
        """Run jobs on all miners until each of these machines has worked. A draw can miss a small miner."""
        missing = set(map(miner_of, machines))

        def run() -> bool:
            missing.difference_update(self.run_job(f"--choose best --miners {len(self.nodes)}", turns=turns))
            return not missing

        wait_for(f"work for {[machine.name for machine in machines]}", run)

    def wait_epochs(self, count: int) -> None:
        goal = self.founders[1].ask("noria_epoch") + count
        wait_for(f"epoch {goal}", lambda: self.founders[1].ask("noria_epoch") >= goal)

    def start_crowd(self, act: str) -> Command:
        file = str(self.founders[0].home / "www" / FILE)
        return self._crowd.start(act, sys.executable, "-m", "tests.lab.public.public_crowd", act, file)


def json_of(command: Command) -> Any:
    """Wait for a command's success, and return the JSON object at the end of its output."""
    output = command.finish()
    return json.loads(output[f"\n{output}".rindex("\n{") :])


def set_clock(machine: Machine, ahead_seconds: float) -> None:
    write_atomically(machine.home / "clock-offset", str(ahead_seconds).encode(), sync="nothing")


@contextmanager
def wrong_clock(machine: Machine, ahead_seconds: float) -> Iterator[None]:
    set_clock(machine, ahead_seconds)
    yield
    set_clock(machine, 0)


def install_next_version(machine: Machine) -> None:
    (machine.home / "next-fork").write_text(f"{NEXT_FORK} {NEXT_CONTRACT}")


def kill_node(founder: Machine) -> None:
    pid = (founder.home / FOLDER / "node.pid").read_text().split()[0]
    founder.administer("sh", "-c", f"kill -KILL {pid}")


def health_of(machine: Machine) -> tuple[int, str]:
    """Return the status and the text of the node's ``/health``."""
    with closing(HTTPConnection("127.0.0.1", RPC_PORT)) as connection:
        connection.sock = machine.socket()
        connection.sock.connect(("127.0.0.1", RPC_PORT))
        connection.request("GET", "/health")
        response = connection.getresponse()
        return response.status, response.read().decode()


def signing_of(machine: Machine) -> dict[str, Any]:
    """Return the numbers of a miner's ``votes`` and ``blocks`` since its start."""
    return machine.ask("noria_status")["miner"]
