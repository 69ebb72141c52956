"""The time to check a record and run its observation again."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator

from benchmarks.targets import Row, take_turns
from noria.oracle.fetching.page import Page
from noria.oracle.observer import replay
from noria.oracle.observer_sandbox import FunctionSandbox
from noria.oracle.record import Record
from noria.oracle.sources.document import SourceDocument, build_source

TARGET_MILLISECONDS = 50
URL = "https://weather.test/hours"
TIME = 1_800_000_000
FIELDS = {"title": "Temperature", "returns": "number", "decimals": 1}
WARMEST = 'def warmest(pages):\n    return max(hour["celsius"] for hour in pages[0].json()["hours"])\n'


def forecast(hours: int) -> bytes:
    """Return a page whose last hour is the warmest, at 21.3 degrees."""
    rows = [
        {"time": TIME + 3600 * hour, "celsius": hour % 200 / 10, "sky": "partly cloudy"}
        for hour in range(hours)
    ]
    rows[-1]["celsius"] = 21.3
    return json.dumps({"hours": rows}).encode()


def rerun(quick: bool) -> Iterator[Row]:
    function = build_source({**FIELDS, "get": [{"url": URL}], "function": "warmest"}, WARMEST)
    path = build_source({**FIELDS, "get": [{"url": URL, "path": "$.hours[-1].celsius"}]})
    with FunctionSandbox(install=True) as sandbox, asyncio.Runner() as runner:

        def action(source: SourceDocument, content: bytes):
            record = Record(source, b"", TIME, (Page(URL, 200, TIME, bytes(32), content),)).encode()

            def run() -> None:
                reading = runner.run(replay(record, source, b"", TIME, sandbox))
                assert reading.number == 213, reading

            return run

        for content in (forecast(16), forecast(992)):
            sandboxed, native = take_turns(
                5 if quick else 40, action(function, content), action(path, content)
            )
            yield Row(
                f"run an observation again: function, page of {len(content) / 1000:.0f} KB",
                f"{sandboxed:.1f} ms",
                "a path in the same page, run natively",
                f"{native:.1f} ms",
                f"{sandboxed / native:.0f} ×",
                f"≤ {TARGET_MILLISECONDS} ms",
                max(sandboxed, native) <= TARGET_MILLISECONDS,
            )
