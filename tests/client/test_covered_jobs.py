"""Which jobs an executor keeps within the court's cover, and what it tells the user."""

import warnings

import pytest

from noria.client.job_warnings import BudgetExceedsCover
from noria.primitives.types import NOR
from tests.client.network_world import executor, world
from tests.market.requester.fakes import Behaviour
from tests.market.requester.test_cover import cover_of

pytestmark = pytest.mark.slow
COVER = NOR // 100


@pytest.mark.parametrize(
    ("settings", "has_court", "is_covered"),
    [
        ({}, True, True),
        ({"audit": 0.05}, True, True),
        ({"replicas": 1, "sample": 0.5}, True, True),
        ({"replicas": 1}, True, False),
        ({}, False, False),
    ],
)
def test_only_checked_jobs_with_a_court_are_limited(monkeypatch, tmp_path, settings, has_court, is_covered):
    with (
        world(monkeypatch, tmp_path, [Behaviour() for _ in range(4)]) as network,
        warnings.catch_warnings(record=True) as warned,
    ):
        warnings.simplefilter("always")
        network.court = cover_of(COVER) if has_court else None
        with executor(budget="10 NOR", **settings) as made:
            assert made.submit(abs, -1).result() == 1
    assert (max(row.cap for row in network.chain.rows) <= COVER) == is_covered
    assert any(each.category is BudgetExceedsCover for each in warned) == is_covered


def test_a_top_up_warns_before_it_pays(monkeypatch, tmp_path):
    with world(monkeypatch, tmp_path) as network, warnings.catch_warnings():
        warnings.simplefilter("error")
        network.court = cover_of(COVER)
        with executor(budget=2 * COVER - 1) as made:
            assert made.submit(abs, -1).result() == 1
            made.top_up(1)
            with pytest.raises(BudgetExceedsCover, match=r"at most 0\.01 NOR per miner.*at least 3 miners"):
                made.top_up(1)
    assert network.chain.calls.count("top_up") == 1
