"""A detached job tells the rare blocks of a resting group from an outage of its own machine."""

from unittest.mock import Mock

import pytest

from noria.native.detached.watchdog import DetachedWatchdog


@pytest.mark.parametrize(
    ("is_group", "block_seconds", "stalls"), [(True, 45, True), (True, 120, False), (False, 45, False)]
)
def test_only_an_outage_renews_the_patience_with_absent_miners(is_group, block_seconds, stalls):
    lifecycle = Mock(roster=Mock(current=[]), excused_at=-1, config=Mock(patience=120))
    lifecycle.clock.return_value = 0
    chain = Mock(access=Mock(is_group=is_group), confirmation_wait_seconds=0)
    watchdog = DetachedWatchdog(lifecycle, Mock(chain=chain), 3_600)
    for second in range(610):
        lifecycle.clock.return_value = second
        lifecycle.head = second // block_seconds
        watchdog.advance(has_calls=True)
    assert watchdog.is_stalled is stalls
