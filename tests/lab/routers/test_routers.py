"""A miner and a laptop behind two routers without open ports, as in docs/operate/relays.md."""

import json
import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from noria.network.transport import peer_id
from noria.node.group.genesis import PARAMETERS
from noria.node.storage.node_folder import NodeFolder
from tests.lab.group import FOLDER, invitation_of, miner_of
from tests.lab.machines import Command, Machine, wait_for
from tests.lab.scenario_lab import lab as lab
from tests.lab.wiring import Lab, Router
from tests.network.settings import seed

pytestmark = pytest.mark.timeout(900)
OWN_RELAY = f"/ip4/10.77.0.12/tcp/30400/p2p/{peer_id(seed(1))}"


def found_group(lab: Lab, router: Router, options: str = "") -> tuple[Machine, Machine, Machine]:
    server = lab.add("server", "10.77.0.11")
    home, laptop = lab.add_home("home", router), lab.add_home("laptop")
    create = server.noria("network create uni --machines 2 --cores 1")
    line = invitation_of(create)
    assert "must relay for it" in home.noria(f"network join {line} --cores 1 {options}").finish()
    create.finish()
    wait_for("a public relay", lambda: relays_of(home, server))
    laptop.noria(f"network use {line}").finish()
    return server, home, laptop


def relays_of(home: Machine, asked: Machine) -> list[str]:
    return asked.ask("noria_contact", miner_of(home))["relays"]


@contextmanager
def endless_job(laptop: Machine) -> Iterator[Command]:
    job = laptop.start(
        "python endless_job.py", sys.executable, "-P", str(Path(__file__).with_name("endless_job.py"))
    )
    yield job
    (laptop.home / "stop").touch()
    assert "banned" not in job.finish()


def works_on(job: Command, home: Machine, *, relayed: bool) -> str:
    """Wait until the miner delivers further results on this route. Return the job's explanation."""
    miner, seen = miner_of(home).lower(), job.log.read_text().count("\n")

    def find() -> str | None:
        assert job.process.poll() is None, str(job)
        rows = [json.loads(line) for line in job.log.read_text().split("\n")[seen:-1] if line.startswith("{")]
        rows = [row for row in rows if miner in row and row[miner]["relayed"] == relayed]
        return rows[-1]["explain"] if rows and rows[-1][miner]["done"] > rows[0][miner]["done"] else None

    return wait_for(f"results with relayed={relayed}", find)


@pytest.mark.slow
def test_a_private_miner_serves_a_private_laptop_through_relays_and_then_directly(lab: Lab) -> None:
    rented = lab.add("rented", "10.77.0.12")
    NodeFolder(rented.home / "noria-relay").write_seed(seed(1))
    server, home, laptop = found_group(lab, Router.KEEPS_PORT, f"--relay {OWN_RELAY}")
    status = home.noria("network status").finish()
    assert "This machine is reachable through 1 relay" in status
    relay = rented.noria(f"relay {status.split('`noria relay')[1].split('`')[0]}")
    assert relay.line_with("--relay").endswith(OWN_RELAY)
    wait_for("the own relay", lambda: relays_of(home, server)[:1] == [OWN_RELAY])

    # The laptop's firewall stands in for a router that allows no direct connection.
    rule = "type filter hook output priority filter; ip daddr 10.77.0.101 drop;"
    laptop.nft(f"table ip strict {{ chain outgoing {{ {rule} }}; }}")
    with endless_job(laptop) as job:
        assert "works through a relay" in works_on(job, home, relayed=True)
        os.killpg(relay.process.pid, signal.SIGKILL)
        wait_for("a new card", lambda: OWN_RELAY not in relays_of(home, server))
        works_on(job, home, relayed=True)
    laptop.nft("delete table ip strict")
    with endless_job(laptop) as job:
        assert "through a relay" not in works_on(job, home, relayed=False)


@pytest.mark.soak
def test_a_job_outlasts_a_minute_without_the_miners_connection(lab: Lab) -> None:
    _, home, laptop = found_group(lab, Router.NEW_PORT)
    with endless_job(laptop) as job:
        works_on(job, home, relayed=True)
        with lab.unplugged(lab.router_of(home)):
            time.sleep(60)
            wait_for("the reservation's end", lambda: not home.ask("noria_status")["reachability"]["relays"])
        works_on(job, home, relayed=True)


@pytest.mark.soak
def test_a_miner_needs_a_relay_until_its_port_is_forwarded(lab: Lab) -> None:
    server, home = lab.add("server", "10.77.0.11"), lab.add_behind_router("home")
    create = server.noria("network create uni --machines 1 --cores 1 --relay off")
    create.finish()
    refusal = home.noria(f"network join {invitation_of(create)} --cores 1").finish(1)
    assert "no node relays for this miner, and other machines cannot reach port 30400" in refusal
    assert "has 1 miner." in server.noria("network create uni --relay auto").finish()
    spec = server.home / FOLDER / "node" / "chain.json"
    mine = home.noria(f"mine --spec {spec} --bootstrap /ip4/10.77.0.11/tcp/30400 --cores 1 --rpc-port 8545")
    mine.line_with("synced")
    server.noria(f"wallet faucet --to {miner_of(home)} --amount {2 * PARAMETERS.bond_min_wei}wei").finish()
    mine.line_with("reachable through 1 relay")
    assert "private: reachable through 1 relay" in home.noria("doctor --json").finish()
    lab.forward(30400)
    mine.line_with("reachable directly")
    wait_for("a card without relays", lambda: not relays_of(home, server))
