"""Long market tests with real processes (`make soak`): dishonest miners, partitions, restarts and scale."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from noria.node.devnet.layout import NodeEntry
from noria.node.devnet.processes import partition
from noria.primitives.types import NOR
from tests.client.runtime import python_runtime
from tests.market.processes import LONG_SECONDS, Market, Program, User, all_end, market_of
from tests.node.networks import (
    assert_no_offences,
    assert_same_final_history,
    final_number,
    network_of,
    wait_for,
    wait_for_final,
)

pytestmark = [pytest.mark.soak, pytest.mark.timeout(3_000)]
ROUNDS = 150_000
SETTINGS = {"budget": "2 NOR", "miners": 4, "replicas": 2}


@pytest.fixture(scope="module")
def market(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Market]:
    python_runtime()
    folder = tmp_path_factory.mktemp("market")
    with network_of(folder / "net", units=2) as network, market_of(network, folder) as market:
        yield market


# ---------------------------------------------------------------- dishonest miners


@pytest.mark.parametrize("fault", ["random-bit", "plausible", "fuel", "copies", "phantoms", "late"])
def test_every_kind_of_dishonest_miner(market: Market, fault: str) -> None:
    first, *_, node = market.network.nodes
    market.restart(node, fault=fault)
    market.answers(node, 3)
    user = market.user()
    program = user.start(first, units=40, rounds=ROUNDS, settings=SETTINGS | {"sample": 0.1})
    program.has_job()
    report = program.finish(LONG_SECONDS)
    assert (report["wrong"], report["failed"], report["view"]["done"]) == (0, 0, 40)
    [cheater] = [assignment for assignment in report["view"]["places"] if assignment["miner"] == node.address]
    others = [assignment for assignment in report["view"]["places"] if assignment["miner"] != node.address]
    assert all(assignment["state"] != "banned" for assignment in others), others
    if fault == "late":
        # A late result is not invalid. Other miners ran these units.
        assert cheater["state"] != "banned"
    else:
        assert cheater["state"] == "banned", cheater
    market.restart(node)
    market.answers(node, 3)
    job = market.job_of(user)
    money = all_end(market, [job])
    charged = [batch.fuel for batch in money.batches[job] if batch.miner.hex() == node.address[2:].lower()]
    assert sum(charged) * int(cheater["price"]) <= int(cheater["allowed"]) <= int(cheater["cap"])


# ---------------------------------------------------------------- partitions, restarts


def test_jobs_survive_a_partition(market: Market) -> None:
    first, second, third, fourth = market.network.nodes
    users = [market.user() for _ in range(5)]
    # Fund before the partition, because healing reverts the transfers on one side.
    funded = [user.fund(first, 10 * NOR) for user in users]
    wait_for("the money is final", lambda: final_number(first) >= funded[-1], LONG_SECONDS)

    def start(user: User, node: NodeEntry, units: int) -> Program:
        return user.start(node, units=units, rounds=ROUNDS, settings=SETTINGS)

    # When the network splits, jobs on both sides are running, being assigned or about to open. The first job
    # outlasts the partition, because a miner that misses T_CLOSE (4 blocks here) is not paid.
    programs = [start(users[0], first, 250)]
    programs[0].has_done(3)
    programs += [start(user, node, 30) for user, node in zip(users[1:3], (first, third), strict=True)]
    for program in programs[1:]:
        program.has_job()
    programs += [start(user, node, 30) for user, node in zip(users[3:], (second, fourth), strict=True)]
    partition(market.network, [[first, second], [third, fourth]])
    begun = time.monotonic()
    try:
        for program in programs[3:]:
            program.has_job()
        # Blocks of both sides have commits, approvals and credits of these jobs.
        while time.monotonic() - begun < 30:
            market.money(first)
            market.money(third)
            time.sleep(1)
    finally:
        partition(market.network, [])
    report = [program.finish(LONG_SECONDS) for program in programs]
    for each in report:
        assert (each["wrong"], each["failed"]) == (0, 0), each
        assert all(assignment["state"] != "banned" for assignment in each["view"]["places"]), each["view"][
            "places"
        ]
    # Jobs from the abandoned branch get new numbers. A job whose client exited before the network healed is
    # reopened and refunded like any other.
    requesters = [user.wallet.address for user in users]
    money = market.wait_money(
        "all jobs are open", lambda money: set(requesters) <= set(money.jobs), seconds=LONG_SECONDS
    )
    jobs = [money.jobs[requester] for requester in requesters]
    # The first job was assigned before the split, so its miners repeat the reverted commits.
    money = all_end(market, jobs[:1])
    assert money.paid[jobs[0]] > 0
    all_end(market, jobs)
    wait_for_final(market.network, 1, LONG_SECONDS)
    assert_same_final_history(market.network.nodes)
    assert_no_offences(market.network)


@pytest.mark.parametrize("state", ["running", "closing"])
def test_the_requesters_node_restarts(market: Market, state: str) -> None:
    node = market.network.nodes[1]
    user = market.user()
    program = user.start(node, units=20, rounds=ROUNDS, settings=SETTINGS)
    program.has_job()
    if state == "closing":
        program.until("the last result has come", lambda report: "end" in report)
    else:
        program.reaches(state)
    market.restart(node)
    report = program.finish(LONG_SECONDS)
    market.answers(node, 3)
    assert (report["wrong"], report["failed"], report["view"]["done"]) == (0, 0, 20)
    all_end(market, [market.job_of(user)])


def test_every_miner_is_killed_at_some_time(market: Market) -> None:
    user = market.user()
    program = user.start(market.network.nodes[0], units=160, rounds=ROUNDS, settings=SETTINGS)
    program.has_job()
    for turn in range(6):
        program.has_done(10 + 20 * turn)
        node = market.network.nodes[1 + turn % 3]
        market.restart(node)
        market.answers(node, 3)
    report = program.finish(LONG_SECONDS)
    assert (report["wrong"], report["failed"], report["view"]["done"]) == (0, 0, 160)
    assert all(assignment["state"] != "banned" for assignment in report["view"]["places"]), report["view"][
        "places"
    ]
    all_end(market, [market.job_of(user)])


# ---------------------------------------------------------------- size


def test_ten_thousand_units(market: Market, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    user = market.user()
    program = user.start(
        market.network.nodes[0], task="many", units=10_000, settings=SETTINGS | {"budget": "20 NOR"}
    )
    report = program.finish(1_800)
    view = report["view"]
    with capsys.disabled():
        tenths = ", ".join(f"{1_000 / seconds:.0f}" for seconds in report["seconds"])
        print(f"\nunits/s of each tenth: {tenths}; peak memory {report['peak_bytes'] / 2**20:.0f} MiB")
    assert (view["done"], view["failed"]) == (10_000, 0)
    assert report["peak_bytes"] <= 300 << 20
    assert sum(report["seconds"][-3:]) <= 2 * sum(report["seconds"][:3])
    money = all_end(market, [view["job"]])
    assert money.paid[view["job"]] >= int(view["spent"]) > 0
    assert sum(batch.count for batch in money.batches[view["job"]]) >= 20_000
