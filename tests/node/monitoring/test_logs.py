from __future__ import annotations

import io
import json
import signal
import subprocess
import sys

import pytest
import structlog

from noria.node.logs import CRASH_LOG_BYTES_MAX, configure_logging, record_crashes, rotate_crash_log


def lines(level: str = "info") -> tuple[io.StringIO, structlog.typing.FilteringBoundLogger]:
    stream = io.StringIO()
    configure_logging(level, json=True, stream=stream)
    return stream, structlog.get_logger("test")


def test_an_event_is_one_line_of_json() -> None:
    stream, log = lines()
    log.info("block_mined", number=7, hash=b"\x01\xff", note="two\nlines\x1b[31m")
    event = json.loads(stream.getvalue())
    assert (event["event"], event["level"], event["number"], event["hash"]) == (
        "block_mined",
        "info",
        7,
        "0x01ff",
    )
    assert event["note"] == "two?lines?[31m"
    assert stream.getvalue().count("\n") == 1


def test_secrets_are_hidden_under_any_name() -> None:
    stream, log = lines()
    log.info(
        "x", private_key=b"\x77" * 32, Password="geheim", keystore_password="geheim", mnemonic="test junk"
    )
    text = stream.getvalue()
    assert "geheim" not in text
    assert "junk" not in text
    assert "7777" not in text
    assert text.count("(hidden)") == 4


def test_the_level_decides() -> None:
    stream, log = lines("warning")
    log.info("quiet")
    log.warning("loud")
    assert [json.loads(line)["event"] for line in stream.getvalue().splitlines()] == ["loud"]
    with pytest.raises(ValueError, match="log level 'loud' is not one of debug, info, warning, error"):
        configure_logging("loud")


def test_long_values_are_cut() -> None:
    stream, log = lines()
    log.info("x", text="a" * 10_000, data=b"\x00" * 10_000)
    assert len(stream.getvalue()) < 2_000


def test_text_for_people_has_no_colours_in_a_file() -> None:
    stream = io.StringIO()
    configure_logging(stream=stream)
    structlog.get_logger("test").info("node_started", head=5)
    assert "node_started" in stream.getvalue()
    assert "head=5" in stream.getvalue()
    assert "\x1b" not in stream.getvalue()


CRASH = """
import os, pathlib, resource
from noria.node.logs import record_crashes

def doomed():
    os.abort()

resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
record_crashes(pathlib.Path())
doomed()
"""


@pytest.mark.slow
def test_the_stack_of_a_crash_replaces_a_full_log_and_outlasts_restarts(tmp_path) -> None:
    log = tmp_path / "crash.log"
    log.write_text("old\n" * CRASH_LOG_BYTES_MAX)
    assert subprocess.run([sys.executable, "-c", CRASH], cwd=tmp_path).returncode == -signal.SIGABRT
    assert log.read_text().startswith("Fatal Python error: Aborted")
    for _ in range(2):
        rotate_crash_log(tmp_path)
        log.touch()
    assert "in doomed" in (tmp_path / "crash.log.1").read_text()


def test_a_crash_log_that_cannot_be_written_stops_no_node(tmp_path) -> None:
    (tmp_path / "file").touch()
    record_crashes(tmp_path / "file")
    assert (tmp_path / "file").read_text() == ""
