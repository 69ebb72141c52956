"""The bindings, given answers that no honest node sends."""

from contextlib import suppress
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.bindings.access import ChainAccessError, EventLog
from noria.execution.contract import OracleHub
from noria.execution.system_contracts import ORACLE_HUB
from noria.oracle.hub import views
from noria.oracle.hub.events import Reported, decode_event, topic_of
from noria.primitives.types import ZERO_ADDRESS, ZERO_HASH
from tests.cases import CASES
from tests.oracle.hub.world import ALICE


@pytest.mark.long
def test_a_damaged_answer_is_a_named_error_and_never_another_source_or_feed(world):
    feed = world.feed()
    world.ask()
    honest = world.call
    readers = [
        (views.read_source, world.source),
        (views.read_feed, feed.address),
        (views.read_panel,),
        (views.read_seats,),
        (views.read_parameters,),
        (views.read_calendar,),
        (views.read_request, 1),
        (views.read_served_feeds,),
    ]

    @settings(max_examples=150 * CASES)
    @given(st.sampled_from(readers), st.integers(0, 2_000), st.integers(0, 255), st.booleans())
    def check(reader, index, byte, is_cut):
        async def damaged(to, data):
            answer = await honest(to, data)
            at = index % (len(answer) + 1)
            return answer[:at] if is_cut else answer[:at] + bytes([byte]) + answer[at + 1 :]

        world.call = damaged
        with suppress(ChainAccessError):
            found = world.read(*reader)
            assert getattr(found, "document", b"{}") == b"{}"
            assert getattr(found, "definition", feed) == feed

    check()


def test_only_well_formed_events_of_the_oracle_decode():
    log = EventLog(ORACLE_HUB, (topic_of(Reported), ZERO_HASH, ZERO_HASH), bytes(192), 1, ZERO_HASH)
    assert decode_event(log) == Reported(ZERO_ADDRESS, 0, 0, 0, 0, 0, False, ZERO_HASH)
    for changes in [
        {"address": ALICE.address},
        {"topics": ()},
        {"topics": log.topics * 2},
        {"data": b"\xff" * 192},
        {"topics": (OracleHub.topic("Expired"), ZERO_HASH), "data": b""},
    ]:
        assert decode_event(replace(log, **changes)) is None
