"""`LazyLogger` passes messages to structlog."""

from structlog.testing import capture_logs

from noria.primitives.lazy_log import LazyLogger


def test_messages_reach_structlog_with_their_fields() -> None:
    log = LazyLogger(__name__)
    with capture_logs() as logs:
        log.warning("first", peer=1)
        log.error("second")
    assert logs == [
        {"event": "first", "peer": 1, "log_level": "warning"},
        {"event": "second", "log_level": "error"},
    ]
