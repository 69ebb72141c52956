"""Two transports behind routers connect directly wherever raw sockets can."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from noria.network.peers import circuit_address
from noria.network.transport import Transport
from tests.lab.machines import WAIT_SECONDS, wait_for
from tests.lab.routers.punching import PORT, RELAY_IP, raw_punch, reserved, transport_on
from tests.lab.wiring import Lab, Router
from tests.network.settings import ECHO, eventually

pytestmark = pytest.mark.slow


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with Lab(tmp_path) as created:
        yield created


async def becomes_direct(laptop: Transport, miner: Transport, relay: str) -> bool:
    """Call the miner through a relay, and wait until the punch has succeeded or failed."""

    def is_direct() -> bool:
        return all(node.statistics()["punches_succeeded"] for node in (laptop, miner))

    await laptop.dial(circuit_address(relay, miner.peer_id))
    assert await laptop.request(miner.peer_id, ECHO, b"first") == b"first"
    await asyncio.to_thread(
        wait_for, "the punch", lambda: is_direct() or miner.statistics()["punches_failed"], 0.01
    )
    return is_direct()


@pytest.mark.parametrize(
    ("of_miner", "of_laptop", "expected"),
    [
        (Router.KEEPS_PORT, Router.KEEPS_PORT, True),
        # These cases wait for dials to time out, or depend on the order of two packets.
        pytest.param(Router.KEEPS_PORT, Router.RESETS, True, marks=pytest.mark.soak),
        pytest.param(Router.RESETS, Router.KEEPS_PORT, True, marks=pytest.mark.soak),
        pytest.param(Router.RESETS, Router.RESETS, False, marks=pytest.mark.soak),
        pytest.param(Router.KEEPS_PORT, Router.NEW_PORT, False, marks=pytest.mark.soak),
        pytest.param(Router.NEW_PORT, Router.KEEPS_PORT, False, marks=pytest.mark.soak),
        pytest.param(Router.NEW_PORT, Router.NEW_PORT, False, marks=pytest.mark.soak),
    ],
)
async def test_a_punch_succeeds_where_raw_sockets_do(
    lab: Lab, of_miner: Router, of_laptop: Router, expected: bool
) -> None:
    server, home, away = (
        lab.add("relay", RELAY_IP),
        lab.add_home("home", of_miner),
        lab.add_home("away", of_laptop),
    )
    assert raw_punch(lab, home, away, WAIT_SECONDS if expected else 1.5) == expected
    async with reserved(server, home) as (relay, miner), transport_on(away, 3, listens=False) as laptop:
        assert await becomes_direct(laptop, miner, miner.reservations()[0]) == expected
        if expected:
            await relay.close()
        assert await laptop.request(miner.peer_id, ECHO, b"there") == b"there"
        assert await miner.request(laptop.peer_id, ECHO, b"back") == b"back"


async def test_a_miner_behind_any_router_reaches_a_requester_without_one(lab: Lab) -> None:
    async with (
        reserved(lab.add("relay", RELAY_IP), lab.add_home("home", Router.NEW_PORT)) as (_, miner),
        transport_on(lab.add("open", "10.77.0.12"), 3, listens=False) as laptop,
    ):
        assert await becomes_direct(laptop, miner, miner.reservations()[0])


async def test_a_miner_dials_no_address_that_is_more_local_than_its_relay(lab: Lab) -> None:
    server = lab.add("relay", RELAY_IP)
    async with (
        reserved(server, lab.add_home("home")) as (relay, miner),
        transport_on(server, 3, listens=False) as laptop,
    ):
        # The relay sees this requester at a loopback address, which the requester then names to the miner.
        await laptop.dial(circuit_address(f"/ip4/127.0.0.1/tcp/{PORT}/p2p/{relay.peer_id}", miner.peer_id))
        await eventually(lambda: miner.statistics()["punches_failed"] > 0)
        assert miner.statistics()["dials_refused"] > 0
        assert await laptop.request(miner.peer_id, ECHO, b"relayed") == b"relayed"
