"""The fence's three conditions, and the bounds of the logs about a service's connections."""

from types import SimpleNamespace
from unittest.mock import Mock

from structlog.testing import capture_logs

from noria.hosting.heads import Certificate, Head
from noria.hosting.host.events import Note, Timing
from noria.hosting.host.standing import BEATS_PER_SILENCE, CLOCK_RATE_MIN, Watch
from noria.hosting.services.host import fence as fence_module
from noria.hosting.services.host.connections import REMARKS_MAX, ConnectionLog
from noria.hosting.services.host.fence import RESET_SECONDS, ConnectionFence
from noria.hosting.services.host.log import ServiceLog
from noria.jail.connections.switchboard import WATCH_SECONDS
from noria.jail.connections.traffic import LISTED_MAX, TrafficMeter
from tests.hosting.chain import OWNER


def test_each_condition_closes_the_fence_alone(monkeypatch):
    clock = Mock(return_value=100)
    monkeypatch.setattr(fence_module, "uptime_seconds", clock)
    readiness = SimpleNamespace(refusal="")
    may_run = Mock(return_value=True)
    fence = ConnectionFence(SimpleNamespace(serves_until=109 + RESET_SECONDS), readiness, may_run)
    assert not fence.is_open()
    assert fence.renew()
    assert fence.is_open()

    # The promise and the consent end without a step of the node's loop.
    clock.return_value = 109
    assert not fence.is_open()
    clock.return_value = 101
    readiness.refusal = "the service's owner is not a member"
    assert not fence.is_open()
    readiness.refusal = ""
    assert fence.is_open()

    may_run.return_value = False
    assert not fence.renew()
    assert not fence.is_open()


def test_a_late_relay_resets_before_the_earliest_takeover_even_with_the_slowest_clock(monkeypatch):
    timing = Timing()
    head = Certificate(Head(bytes(32), (OWNER.address, OWNER.address)))
    watch = Watch(heard=0, probed=0)
    # The follower has heard the leader at once, and may drop it one timeout later.
    watch.observe(
        Note(bytes(32), clock=0, echo=0, head=head, silence=timing.silence), born=0, now=0, timing=timing
    )
    fence = ConnectionFence(
        SimpleNamespace(serves_until=watch.promised), SimpleNamespace(refusal=""), lambda: True
    )
    fence.renew()
    clock = Mock()
    monkeypatch.setattr(fence_module, "uptime_seconds", clock)

    clock.return_value = (timing.silence - 20 * WATCH_SECONDS) * CLOCK_RATE_MIN
    assert not fence.is_open()

    # An echo is up to a beat old, and the next comes a beat later. Two lost notes must reset nothing.
    clock.return_value = 4 * timing.silence / BEATS_PER_SILENCE
    assert fence.is_open()


async def test_a_server_that_makes_up_names_fills_neither_log():
    lines = []
    log = ConnectionLog(SimpleNamespace(name="notes", owner=OWNER.address), ServiceLog(lines.append))
    meter = TrafficMeter()
    with capture_logs() as owners_log:
        for _ in range(2):
            for number in range(4 * REMARKS_MAX):
                meter.refuse(f"n{number // 2}.noria.test", "is refused")
                meter.count("db.noria.test:5432", sent_bytes=1)
                log.add(meter.take())
            log.end_period()
        log.end_period()
    remarks = [f"noria: n{number}.noria.test is refused" for number in range(REMARKS_MAX)]
    assert b"".join(lines).decode().splitlines() == 2 * remarks
    totals = [(each["sent_bytes"], len(each["refused"].split(","))) for each in owners_log]
    assert totals == 2 * [(4 * REMARKS_MAX, LISTED_MAX)]
