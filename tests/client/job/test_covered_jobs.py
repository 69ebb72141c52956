"""Which jobs an executor keeps within the court's cover, and what it tells the user."""

import warnings

import pytest

from noria.client.maps.chunk_sizes import ChunkSizer
from noria.market.requester.lifecycle.warnings import BudgetExceedsCover, NotCovered
from noria.primitives.types import NOR
from tests.client.network_world import executor, world
from tests.market.requester.fakes import Behaviour
from tests.market.requester.verification.covered_jobs import cover_of

pytestmark = pytest.mark.slow
COVER = NOR // 100


@pytest.mark.long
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


@pytest.mark.long
def test_calls_dearer_than_the_cover_finish_with_one_warning(monkeypatch, tmp_path):
    with world(monkeypatch, tmp_path) as network:
        network.court = cover_of(1)
        with pytest.warns(BudgetExceedsCover, match="not protected") as warned, executor() as made:
            assert [made.submit(abs, -n).result() for n in range(3)] == [0, 1, 2]
    assert [each.category for each in warned] == [BudgetExceedsCover]


@pytest.mark.long
def test_a_map_with_audits_groups_only_as_many_calls_as_the_court_accepts(monkeypatch, tmp_path):
    monkeypatch.setattr(ChunkSizer, "size", lambda _: 4)
    texts = [letter * 50_000 for letter in "abcd"]
    with world(monkeypatch, tmp_path, [Behaviour() for _ in range(4)]) as network:
        network.court = cover_of(NOR, fuel_limit_max=10**10)
        with executor(audit=0.05) as made:
            assert list(made.map(len, texts)) == [50_000] * 4
            assert (made.stats().replicated, made.estimate(len, texts).replicas) == (0, 1)
            with pytest.warns(NotCovered, match="inputs above 122,880 bytes"):
                assert made.submit(len, "".join(texts)).result() == 200_000
            assert (made.stats().replicated, made.estimate(len, ["".join(texts)]).replicas) == (1, 2)
