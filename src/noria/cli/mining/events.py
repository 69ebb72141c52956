"""Prints a miner's events, as text or as one JSON object per line."""

from __future__ import annotations

import sys
import time
from typing import TextIO

from noria.cli.shared.output import json_text
from noria.operate.miner.events import WARNING_EVENT, Event
from noria.primitives.disk.storage_faults import is_disk_full
from noria.primitives.text import one_line


def print_event(event: Event, *, as_json: bool = False) -> None:
    """Print an event's text, or its name and values. A warning goes to standard error."""
    if event.name == WARNING_EVENT:
        _print(f"warning: {one_line(event.text)}", sys.stderr)
    elif as_json:
        _print(json_text({"event": event.name, "time": round(time.time(), 3), **event.values}), sys.stdout)
    else:
        _print(f"{time.strftime('%H:%M:%S')}  {one_line(event.text)}", sys.stdout)


def _print(line: str, stream: TextIO) -> None:
    """Print a line. The miner outlasts a full disk under its redirected output."""
    try:
        print(line, file=stream, flush=True)
    except OSError as error:
        if not is_disk_full(error):
            raise
