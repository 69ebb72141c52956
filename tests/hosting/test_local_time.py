"""Local time in the sandbox equals that of an ordinary process."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from urllib.parse import quote

import pytest
import tzdata

from tests.hosting.visitor import APPS, visiting

pytestmark = pytest.mark.long
SAMPLES = 6
ZONES = [
    *("UTC", "Asia/Tokyo", "America/New_York", ":Europe/Berlin", "Australia/Lord_Howe", "Asia/Kathmandu"),
    *("America/St_Johns", "Pacific/Kiritimati", "America/Denver", "Etc/GMT+5", "EST5EDT"),
    *("JST-9", "UTC+3", "<+0330>-3:30", "CET-1CEST,M3.5.0,M10.5.0/3", "AEST-10AEDT,M10.1.0,M4.1.0/3"),
    *("AAA3BBB1,J60/0,J300/25", "AAA3BBB,59,300", ""),
]


async def test_each_function_agrees_in_each_zone_and_around_each_change(tmp_path: Path) -> None:
    command = [sys.executable, APPS / "clock.py", str(SAMPLES), *ZONES]
    variables = os.environ | {"TZDIR": str(Path(*tzdata.__path__, "zoneinfo"))}
    native = json.loads(subprocess.run(command, env=variables, capture_output=True, check=True).stdout)
    (tmp_path / "env").write_text("TZ=Asia/Tokyo")
    async with visiting("clock.py", tmp_path, tmp_path / "env") as visitor:
        assert await visitor.text("/") == "JST"
        for zone in ZONES:
            assert await visitor.json(f"/{SAMPLES}?{quote(zone)}") == native[zone], zone
        visitor.log.clear()
        assert (await visitor.json("/0?Europe/Atlantis"))["now"] == [0] * 4
        assert "TZ=Europe/Atlantis is no time zone" in visitor.warnings()[0]
