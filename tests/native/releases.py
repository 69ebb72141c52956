"""Run the tests of a module against today's fake miner, and against that of the previous release."""

import pytest

from noria.market.requester.assignment.abilities import MinerAbilities
from tests.market.requester.fakes import PREVIOUS, TODAY, FakeAssignment, FakeMiner


def abilities_of(release):
    return MinerAbilities.of(FakeAssignment(FakeMiner(0, release=release), 0, 0).welcome())


# A client sends the same bytes to miners with the same abilities, as `test_releases.py` shows. CI therefore
# runs the previous release only once the two differ.
_PREVIOUS_MARKS = [pytest.mark.soak] if abilities_of(PREVIOUS) == abilities_of(TODAY) else []


@pytest.fixture(autouse=True, params=[TODAY, pytest.param(PREVIOUS, marks=_PREVIOUS_MARKS)])
def release(request, monkeypatch):
    """Give this release to each miner that names none. Importing the fixture applies it."""
    monkeypatch.setattr(FakeMiner, "release", request.param)
