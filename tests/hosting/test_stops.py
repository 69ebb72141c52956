"""How a head records the stop of a service's server."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.hosting.heads import Head, Roots
from noria.hosting.state import state_of
from noria.hosting.stops import content_id, stop_in, with_stop
from noria.work.files.manifest import Entry

STATE = state_of([Entry("app/rows", 0, ())], bytes(32))
STOPPED = with_stop(STATE, b"update", 1_000)


def head(time, update=b"update"):
    return Head(bytes(32), (bytes(20), bytes(20)), time=time, roots=Roots(update=update))


def test_a_stop_lasts_until_a_head_has_its_time():
    assert stop_in(head(999), STOPPED).until == 1_000
    assert stop_in(head(1_000), STOPPED) is None
    assert stop_in(head(0), STATE) is None


def test_a_longer_stop_than_an_owner_can_order_does_not_count():
    assert stop_in(head(400), STOPPED)
    assert stop_in(head(300), STOPPED) is None


def test_a_stop_holds_only_for_its_own_update_and_files():
    """A restore has another update, and a leader of release 0.4.0 keeps the salt when files change."""
    assert stop_in(head(999, b"another"), STOPPED) is None
    assert stop_in(head(999), state_of([], STOPPED.salt)) is None


def test_renewing_and_ending_a_stop_leave_the_content():
    renewed = with_stop(STOPPED, b"update", 2_000)
    assert renewed == with_stop(STATE, b"update", 2_000)
    assert with_stop(renewed, b"update", 0) == STATE
    assert content_id(renewed, b"update") == content_id(STATE, b"update") != content_id(STATE, b"another")


@pytest.mark.long
@given(st.binary(max_size=100), st.sampled_from([b"", b"noria/stop/1"]), st.binary(max_size=41))
def test_no_other_salt_is_a_stop(start, tag, end):
    assert stop_in(head(0), state_of([], start + tag + end)) is None
