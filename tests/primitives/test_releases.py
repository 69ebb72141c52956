"""Work needs one release on both sides, and an unknown version never counts as another."""

import pytest

from noria.primitives.releases import release_of, release_problem, release_refusal
from tests.releases import NEW, NEW_AGENT, OLD, OLD_AGENT, OWN, RELEASE, UPDATE_HERE, UPDATE_THERE


@pytest.mark.parametrize("reported", [OLD, OLD_AGENT, f"anvil-compatible/{OLD_AGENT}"])
def test_the_machine_with_the_earlier_release_is_asked_to_update(reported):
    assert release_problem(reported) == UPDATE_THERE
    assert release_refusal(reported, "miner").endswith("update Noria on it")


@pytest.mark.parametrize("reported", [NEW, NEW_AGENT])
def test_a_later_release_does_not_fit_either(reported):
    assert release_problem(reported) == UPDATE_HERE
    assert release_refusal(reported, "miner").endswith("have the miner updated")


@pytest.mark.parametrize("reported", [OWN, f"{RELEASE}.17", f"noria/v{RELEASE}.1/darwin"])
def test_all_versions_of_one_release_fit(reported):
    assert release_problem(reported) == release_refusal(reported, "miner") == ""


@pytest.mark.parametrize("reported", ["", "noria/test", "noria-relay", "other/v0.1", "0." + "1" * 5000])
def test_an_unknown_version_is_not_another_release(reported):
    assert release_of(reported) is None
    assert release_problem(reported) == release_refusal(reported, "miner") == ""
