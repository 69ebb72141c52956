"""`LazyLogger` passes messages to structlog."""

import structlog
from structlog.testing import capture_logs

from noria.primitives.diagnostics.lazy_log import LazyLogger


def test_messages_reach_structlog_with_their_fields() -> None:
    log = LazyLogger(__name__)
    with capture_logs() as logs:
        log.warning("first", peer=1)
        log.error("second")
    assert logs == [
        {"event": "first", "peer": 1, "log_level": "warning"},
        {"event": "second", "log_level": "error"},
    ]


def test_a_script_without_a_log_keeps_its_standard_output(capsys, monkeypatch) -> None:
    monkeypatch.setattr("structlog.is_configured", lambda: False)
    monkeypatch.setattr("structlog._config._CONFIG", type(structlog._config._CONFIG)())
    LazyLogger(__name__).warning("peer_blamed")
    output = capsys.readouterr()
    assert output.out == ""
    assert "peer_blamed" in output.err
