"""Seven real nodes, a miner that falsifies one unit in twenty, and crashes between the steps of its case."""

import asyncio
from dataclasses import replace
from itertools import count
from secrets import SystemRandom

import pytest

from noria import Executor
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.court import views
from noria.node.devnet.processes import kill_node, start_nodes
from noria.primitives.addresses import parse_address
from tests.client.disputes.victim import SECONDS, victim_of
from tests.client.tasks import spin
from tests.market.requester.dice import Dice
from tests.node.networks import PARAMETERS, assert_no_offences, assert_same_final_history, call, wait_for

pytestmark = [
    pytest.mark.soak,
    pytest.mark.timeout(4 * SECONDS),
    pytest.mark.filterwarnings("ignore::UserWarning"),
]
LONG_PHASES = replace(PARAMETERS, court_blocks=64)
"""Leaves a killed juror time to start, catch up and run the unit again."""
BATCH = 280


def run_until_caught(victim, dice):
    """Let the liar earn money honestly and get a lie through, then send it units until an audit finds one."""
    settings = {"node": victim.node.rpc_url, "wallet": victim.user.wallet, "progress": False}
    with Executor("100 NOR", replicas=1, audit=0.2, miners=7, dispute=False, **settings) as executor:

        def liar():
            [found] = (each for each in executor.job.view().places if each.miner == victim.liar.address)
            return found

        def has_charged():
            # The liar returns these results, 750,000, unchanged.
            list(executor.map(spin, [500_000] * 14, chunksize=1))
            return int(liar().committed)

        executor.submit(abs, 0).result()
        victim.await_final_miners(executor.job.view)
        wait_for("the liar has committed a batch", has_charged, SECONDS, pause=0)
        results = []
        for first in count(step=BATCH):
            results += executor.map(abs, range(first, first + BATCH), chunksize=1)
            if liar().state == "banned":
                break
            if results != list(range(len(results))):
                # Audits start only now, so that there is a result to correct.
                dice.random = SystemRandom().random
    return executor.job, results


async def jurors_of_first_case(node, miners):
    async with RpcAccess(node.rpc_url) as access:
        return [await views.read_juror(access, 1, parse_address(each.address)) for each in miners]


def weighted_miners(node, epoch):
    return {row["address"] for row in call(node, "noria_weights", epoch)["miners"] if row["weight"]}


def test_corrections_and_the_exact_refund_survive_kills_of_the_client_and_two_jurors(tmp_path, monkeypatch):
    with victim_of(7, tmp_path, "twentieth", LONG_PHASES) as victim:
        network, node = victim.market.network, victim.node
        honest, crashing = network.nodes[:-1], network.nodes[1:3]
        monkeypatch.setenv("NORIA_JOBS", victim.environment["NORIA_JOBS"])

        job, results = run_until_caught(victim, Dice(monkeypatch, probation=False))
        wrong = [n for n, result in enumerate(results) if result != n]
        print(f"{len(results)} calls, {job.view().rerun} ran again, corrected: {wrong}")
        assert [each.result() for each in job.corrections] == wrong != []
        assert [each.index for each in job.corrections] == [n % BATCH for n in wrong]

        assert victim.liar.address.lower() in weighted_miners(node, call(node, "noria_epoch"))
        for _, process in victim.interrupted_disputes():
            process.kill()
            for juror in crashing:
                kill_node(network, juror)
            start_nodes(network, crashing)
            for juror in crashing:
                victim.market.answers(juror, 1)
        with victim.disputing() as process:
            assert process.wait(SECONDS) == 0

        epoch = call(node, "noria_epoch") + 2
        left = wait_for("the next snapshot is taken", lambda: weighted_miners(node, epoch), SECONDS)
        # The liar gets no more jobs, but keeps its vote while it has half of the minimum bond.
        assert int(call(node, "noria_miner", victim.liar.address)["bondWei"]) < LONG_PHASES.bond_min_wei
        assert left == {each.address.lower() for each in network.nodes}
        assert victim.disputes()[0]["case"] == 1
        assert victim.assert_compensated() > 0
        assert all(each.has_revealed for each in asyncio.run(jurors_of_first_case(node, crashing)))
        bonds = {int(call(node, "noria_miner", each.address)["bondWei"]) for each in honest}
        assert bonds == {LONG_PHASES.bond_min_wei}
        assert_no_offences(network, [node])
        assert_same_final_history(network.nodes)
