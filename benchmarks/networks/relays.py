"""The first answer through a relay and the time to a direct connection, beside raw sockets.

Run as root: ``python -m benchmarks.networks.relays [--quick] [--record]``.

Three network namespaces stand for a relay, a miner and a laptop, and two more for their routers.
"""

from __future__ import annotations

import argparse
import asyncio
import socket
import statistics
import time
from typing import Final

from benchmarks.networks.several_machines import temporary_lab
from benchmarks.report import Table, publish
from noria.bindings.access import MinerContact
from noria.market.requester.assignment.connection import dial_miner
from noria.network.transport import Transport
from noria.primitives.concurrency.staggered import STAGGER_SECONDS
from tests.lab.machines import Machine
from tests.lab.routers.punching import PORT, RAW_PORT, RELAY_IP, reserved, transport_on
from tests.lab.wiring import Router, missing_requirement
from tests.network.settings import ECHO

CASES: Final = {
    "both keep the port": (Router.KEEPS_PORT, Router.KEEPS_PORT),
    "the miner's sends resets": (Router.RESETS, Router.KEEPS_PORT),
    "the miner's changes the port": (Router.NEW_PORT, Router.KEEPS_PORT),
}
ROUTERS: Final = ("10.77.0.101", "10.77.0.102")
LAN_ADDRESS: Final = f"/ip4/10.77.101.2/tcp/{PORT}"
WAIT_SECONDS: Final = 2.5
MESSAGE: Final = b"hello"
NOTE: Final = (
    "Medians, from the first dial to an echoed request. Each Noria requester is new, and gives the miner's "
    f"unreachable LAN address a lead of {STAGGER_SECONDS * 1000:.0f} ms. Raw sockets have no encryption and "
    f"know the addresses in advance. `none` means no connection within {WAIT_SECONDS:g} s. The lab adds no "
    "latency, so every round trip on a real path comes on top."
)


async def noria_times(laptop: Transport, miner: Transport) -> tuple[float, float | None]:
    begin = time.perf_counter()
    await dial_miner(laptop, MinerContact(miner.peer_id, (LAN_ADDRESS,), tuple(miner.reservations())))
    assert await laptop.request(miner.peer_id, ECHO, MESSAGE) == MESSAGE
    first = time.perf_counter() - begin
    while any(info.relayed for info in laptop.peers()):
        if time.perf_counter() - begin > WAIT_SECONDS:
            return first, None
        await asyncio.sleep(0.001)
    assert await laptop.request(miner.peer_id, ECHO, MESSAGE) == MESSAGE
    return first, time.perf_counter() - begin


def pass_on(*hops: tuple[socket.socket, socket.socket]) -> None:
    for sender, receiver in hops:
        sender.sendall(MESSAGE)
        assert receiver.recv(len(MESSAGE)) == MESSAGE


def raw_relayed(server: Machine, home: Machine, away: Machine) -> float:
    with server.socket() as listener, home.socket() as miner, away.socket() as laptop:
        listener.bind((RELAY_IP, 0))
        listener.listen()
        miner.connect(listener.getsockname())
        with listener.accept()[0] as to_miner:
            begin = time.perf_counter()
            laptop.connect(listener.getsockname())
            with listener.accept()[0] as to_laptop:
                pass_on((laptop, to_laptop), (to_miner, miner), (miner, to_miner), (to_laptop, laptop))
                return time.perf_counter() - begin


def raw_direct(home: Machine, away: Machine, port: int) -> float | None:
    with home.socket() as miner, away.socket() as laptop:
        begin = time.perf_counter()
        for end, target in zip((miner, laptop), reversed(ROUTERS), strict=True):
            end.setblocking(False)
            end.bind(("0.0.0.0", port))
            end.connect_ex((target, port))
            end.settimeout(WAIT_SECONDS)
        try:
            pass_on((laptop, miner), (miner, laptop))
        except OSError:
            return None
        return time.perf_counter() - begin


def cell(samples: tuple[float | None, ...]) -> str:
    if not (found := [seconds for seconds in samples if seconds is not None]):
        return "none"
    share = f" ({len(found)} of {len(samples)})" if len(found) < len(samples) else ""
    return f"{statistics.median(found) * 1000:.1f}{share}"


async def measure(name: str, runs: int) -> list[str]:
    with temporary_lab(name) as lab:
        server = lab.add("relay", RELAY_IP)
        home, away = map(lab.add_home, ("home", "away"), CASES[name])
        samples = []
        async with reserved(server, home) as (_, miner):
            for run in range(runs):
                async with transport_on(away, 3 + run, listens=False) as laptop:
                    first, direct = await noria_times(laptop, miner)
                raw = raw_relayed(server, home, away), raw_direct(home, away, RAW_PORT + run)
                samples.append((first, raw[0], direct, raw[1]))
    return [name, *map(cell, zip(*samples, strict=True))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="one requester per case instead of five")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    if reason := missing_requirement():
        print(f"skipped: {reason}")
        return
    rows = [asyncio.run(measure(name, 1 if options.quick else 5)) for name in CASES]
    table = Table(
        "A laptop and a miner behind two routers, ms",
        ("routers", "first relayed answer", "raw sockets", "first direct answer", "raw sockets"),
        [*rows, ["target", "≤ 500", "", "≤ 2,000", ""]],
    )
    publish("relays", [table], [NOTE], record=options.record)


if __name__ == "__main__":
    main()
