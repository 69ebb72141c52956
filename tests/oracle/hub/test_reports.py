"""Which reports the hub counts."""

from contextlib import suppress
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.bindings.access import CallReverted
from noria.bindings.market.calls import call_data
from noria.oracle.hub import calls
from noria.oracle.hub.state import Round
from noria.oracle.observation import InvalidReport, Observation, SignedObservation, error_value
from noria.primitives.types import ZERO_HASH
from tests.cases import CASES
from tests.oracle.hub.world import ALICE, KEY_OF, STRANGER, refused


@pytest.fixture(params=["named", "panel"])
def feed(request, world):
    return world.named(4) if request.param == "named" else world.feed()


def test_the_median_of_values_within_the_spread_counts(world, feed):
    for values in [(100, 101, 105), (-105, -104, -100), (0, 0, 1), (-1, 0, 0)]:
        report = world.observe(feed, values, positions=(3, 0, 2))
        [event] = world.submit(feed, report)
        assert (event.value, event.counted, event.report_hash) == (values[1], 0b1101, report.hash)


def test_hub_and_bindings_refuse_the_same_reports(world, feed):
    good, signers = world.observe(feed, 100), feed.signers or world.panel.signers

    def sign(values=100, positions=None, question=feed.question):
        return world.sign(question, good.time, values, positions, feed.signers)

    def first(signed):
        return replace(good, observations=(signed, *good.observations[1:]))

    blank = first(SignedObservation(100, ZERO_HASH, bytes(64)))
    for report, reason in [
        (sign([100] * 2), "number of observations"),
        (sign([100] * 4), "number of observations"),
        (replace(good, positions=(0, 1, 2, 3)), "number of observations"),
        (sign(positions=(0, 1, 0)), "repeated signer"),
        (replace(blank, positions=(4, 1, 2)), "unknown or repeated"),
        (blank, "wrong signature"),
        (replace(good, positions=(3, 1, 2)), "wrong signature"),
        (replace(good, time=good.time - 10), "wrong signature"),
        (sign(question=ZERO_HASH), "wrong signature"),
        (
            first(Observation(feed.question, good.time, 100).sign(ZERO_HASH, KEY_OF[signers[0]])),
            "wrong signature",
        ),
        (sign([100, 10**9, 100]), "must ascend"),
        (sign([1000, 1051, 1051]), "spread"),
        (sign([-1051, -1051, -1000]), "spread"),
        (sign([-1, 0, 1]), "spread"),
        (sign([2**191 - 1, 2**191 - 1, 2**191]), "192 bits"),
        (sign([-(2**191) - 1, -(2**191), -(2**191)]), "192 bits"),
    ]:
        with refused(reason):
            world.submit(feed, report)
        with pytest.raises(InvalidReport):
            report.verify(world.root, feed.question, signers)
    with refused("192 bits"):
        world.submit(feed, sign(error_value(b"down")))
    with refused("panel"):
        world.submit(feed, replace(good, panel=1 - good.panel))
    with refused("only signers"):
        world.send(STRANGER, calls.report_call(feed.address, good))
    with refused("no such feed"):
        world.send(world.member, calls.report_call(ALICE.address, good))
    assert good.verify(world.root, feed.question, signers) == signers[:3]
    assert world.submit(feed, good)


@pytest.mark.parametrize(("every", "late"), [(10, 60), (100, 100)])
def test_a_report_is_neither_early_nor_late_and_time_only_increases(world, every, late):
    feed = world.feed(every=every)
    time = (world.now // every + 2) * every
    first, second = (world.sign(feed.question, at, 5) for at in (time, time + every))
    world.at(time - 1)
    with refused("future"):
        world.submit(feed, first)
    with refused("no round at this time"):
        world.submit(feed, world.sign(feed.question, time - 1, 5))
    world.at(time + late + 1)
    with refused("too old"):
        world.submit(feed, first)
    world.at(second.time + late)
    assert world.submit(feed, second)
    assert world.submit(feed, first) == world.submit(feed, second) == []
    assert world.state(feed).latest == Round(1, 5, second.time)


def test_ten_liars_cannot_move_the_median_but_a_quorum_can(world):
    """Attack: a minority of reporters signs false values.

    A report needs more than two thirds of the signers, and its median counts. Two values for one question and
    time cost the bond.
    """
    feed = world.named(31)
    assert world.post(feed, [1000] * 11 + [1050] * 10).value == 1000
    assert world.post(feed, [960] * 10 + [1000] * 11).value == 1000
    with refused("spread"):
        world.post(feed, [1] * 20 + [1000])
    assert world.post(feed, 1).value == 1


@pytest.mark.long
def test_no_damaged_report_counts(world):
    feed = world.feed()

    @settings(max_examples=60 * CASES)
    @given(st.integers(0, 428), st.integers(0, 128), st.binary(max_size=4), st.booleans())
    def check(at, removed, inserted, keeps_length):
        if world.now > world.panel.valid_until - 60:
            world.next_panel()
        good = world.observe(feed, (100, 101, 102)).encode()
        bad = good[:at] + inserted + good[at + (len(inserted) if keeps_length else removed) :]
        data, events = call_data("report(address,bytes)", feed.address, bad), []
        with suppress(CallReverted):
            events = world.send(world.member, data)
        # The panel's number is not signed: any valid panel with these signers will do.
        assert not events or bad[:8] + bad[12:] == good[:8] + good[12:]
        assert events or bad != good
        if decoded := calls.report_in_call("report", data):
            assert decoded.encode() == bad

    check()
