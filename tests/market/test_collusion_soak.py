"""Predicted and measured detection rates with three colluding miners out of ten (`make soak`)."""

from __future__ import annotations

import math
from collections.abc import Iterator
from concurrent.futures import Future, as_completed
from typing import Any

import pytest

from noria import Executor
from noria.market.requester import job as job_module
from noria.market.requester.scheduling import scheduler as dispatch
from noria.market.requester.scheduling.scheduler import Scheduler
from noria.market.requester.units import UnitState
from noria.market.requester.verification.agreement import Agreement
from noria.market.requester.verification.policy import wrong_probability
from noria.market.requester.verification.result_verifier import ResultVerifier
from tests.client.runtime import python_runtime
from tests.market.client_process import trivial
from tests.market.processes import LONG_SECONDS, Market, all_end, market_of
from tests.node.networks import network_of

pytestmark = [pytest.mark.soak, pytest.mark.timeout(3_000)]
SIGMAS = 4.0


@pytest.fixture(scope="module")
def crowd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Market]:
    """Ten miners, three of which send the same invalid results."""
    python_runtime()
    folder = tmp_path_factory.mktemp("crowd")
    with network_of(folder / "net", 10, units=2) as network:
        for node in network.nodes[-3:]:
            Market(network, folder).restart(node, fault="plausible")
        with market_of(network, folder) as market:
            for node in network.nodes:
                market.answers(node, 5)
            yield market


class Unbanned(Scheduler):
    """A scheduler that never bans a miner."""

    def tick(self) -> None:
        """Order no extra replicas, because the test measures the probability for a single unit."""
        self.fill()

    def ban(self, index: int, reason: str) -> None:
        """Ignore the ban."""


class Watched(ResultVerifier):
    """Records each unit's miners and whether an invalid result was detected."""

    caught: set[bytes]
    asked: list[list[int]]

    def _accept(self, state: UnitState, agreement: Agreement) -> None:
        type(self).asked.append([replica.index for replica in state.live()])
        super()._accept(state, agreement)
        for replica in agreement.wrong:
            type(self).caught.add(bytes(state.unit_id))
            # Pay for the result anyway, so that the miner keeps getting vouchers.
            self._table.accept_replica(replica)


def by_lot(crowd: Market) -> dict[str, Any]:
    """Return the options that give each miner one ticket. A draw would leave some out."""
    return {"miners": [node.address for node in crowd.network.nodes], "choose": "lot"}


@pytest.mark.parametrize(("replicas", "sample"), [(1, 0.1), (2, 0.0), (2, 0.3)])
def test_detection_rate_with_thirty_percent_dishonest_miners(
    crowd: Market, monkeypatch: pytest.MonkeyPatch, replicas: int, sample: float, capsys: Any
) -> None:
    units, share = 1_000, 0.3
    user = crowd.user()
    for name, value in user.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("NORIA_NODE", crowd.network.nodes[0].rpc_url)
    with monkeypatch.context() as patched:
        Watched.caught, Watched.asked = set(), []
        patched.setattr(job_module, "Scheduler", Unbanned)
        patched.setattr(dispatch, "ResultVerifier", Watched)
        with Executor("4 NOR", replicas=replicas, sample=sample, progress=False, **by_lot(crowd)) as executor:
            futures: dict[Future[int], int] = {}
            for number in range(units):
                futures[executor.submit(trivial, number)] = number
            wrong = sum(future.result() != trivial(futures[future]) for future in as_completed(futures))
            job = executor.job.id
            assignments = executor.stats().places
    assert job is not None
    caught = len(Watched.caught)
    cheaters = {
        assignment.index
        for assignment in assignments
        if assignment.miner in {node.address for node in crowd.network.nodes[-3:]}
    }
    assert len(cheaters) == 3
    # Given each unit's miners, detection depends only on the sampling probability.
    cheater_counts = [sum(k in cheaters for k in asked) for asked in Watched.asked]
    all_cheat = sum(count == replicas for count in cheater_counts) / units
    expected = all_cheat * (1 - sample)
    seen = sum(count > 0 for count in cheater_counts) / units - expected
    bound = wrong_probability(replicas, sample, share)
    with capsys.disabled():
        print(
            f"\nreplicas {replicas}, sample {sample:.0%}: wrong {wrong / units:.2%}, "
            f"expected {expected:.2%}, at most {bound:.2%}; caught {caught / units:.2%}, expected {seen:.2%}"
        )
    assert wrong / units <= bound + SIGMAS * math.sqrt(bound * (1 - bound) / units)
    spread = SIGMAS * math.sqrt(all_cheat * sample * (1 - sample) / units) + 1e-9
    assert abs(wrong / units - expected) <= spread, (wrong / units, expected)
    assert abs(caught / units - seen) <= spread, (caught / units, seen)
    all_end(crowd, [job])


def test_colluding_miners_are_banned(crowd: Market) -> None:
    user = crowd.user()
    settings = {"budget": "2 NOR", "replicas": 2, "sample": 0.2, **by_lot(crowd)}
    program = user.start(crowd.network.nodes[0], units=400, rounds=1_000, settings=settings)
    program.has_job()
    report = program.finish(LONG_SECONDS)
    assert report["failed"] == 0
    # Two dishonest miners can agree until they are detected. Without bans, one result in 15 would be wrong,
    # less those re-executed locally. Bans must at least halve that.
    assert report["wrong"] < 400 * (3 * 2) / (10 * 9) * 0.8 / 2
    banned = {
        assignment["miner"] for assignment in report["view"]["places"] if assignment["state"] == "banned"
    }
    assert banned == {node.address for node in crowd.network.nodes[-3:]}
    all_end(crowd, [crowd.job_of(user)])
