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
    assert not any(each.category is BudgetExceedsCover for each in warned)


def test_calls_dearer_than_the_cover_finish_with_one_warning(monkeypatch, tmp_path):
    with world(monkeypatch, tmp_path) as network:
        network.court = cover_of(1)
        with pytest.warns(BudgetExceedsCover, match="not protected") as warned, executor() as made:
            assert [made.submit(abs, -n).result() for n in range(3)] == [0, 1, 2]
    assert [each.category for each in warned] == [BudgetExceedsCover]
