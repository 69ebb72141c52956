"""Only a peer that shows an older release than the previous one counts as too old."""

from importlib.metadata import version

import pytest

from noria.primitives.releases import OLDEST_PEER, is_too_old, release_of


@pytest.mark.parametrize(
    "reported", ["0.1.0", "0.6.0.dev0", "0.6.99", "noria/v0.6.0.dev0/linux", "anvil-compatible/noria/v0.5.0"]
)
def test_a_release_before_the_previous_one_is_too_old(reported):
    assert is_too_old(reported)


@pytest.mark.parametrize("reported", ["0.7.0.dev0", "noria/v0.7.0.dev0/linux", "noria/v0.10.0/linux", "1.0"])
def test_the_previous_release_and_later_ones_are_not(reported):
    assert release_of(reported) is not None
    assert not is_too_old(reported)


@pytest.mark.parametrize("reported", ["", "noria/test", "noria-relay", "other/v0.1", "0." + "1" * 5000])
def test_an_unknown_version_is_not_old(reported):
    assert release_of(reported) is None
    assert not is_too_old(reported)


def test_the_oldest_peer_moves_with_each_release():
    major, minor = release_of(version("noria"))
    assert release_of(OLDEST_PEER) == (major, minor - 1)
