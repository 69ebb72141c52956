"""The rows of a long benchmark, which appear as they are measured and can come from several runs."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any


class KeptRows:
    """Rows by the name of their measurement. A row's last cell says whether it meets its target.

    A file keeps them between runs. A new measurement replaces the one with its name.
    """

    def __init__(self, file: Path | None) -> None:
        self._file = file and file.absolute()
        self._rows = json.loads(file.read_text()) if file and file.exists() else {}
        self._lock = threading.Lock()

    def add(self, name: str, rows: Sequence[Sequence[Any]]) -> None:
        with self._lock:
            self._rows[name] = rows
            for *cells, is_met in rows:
                print(name, *cells, "met" if is_met else "MISSED", sep=" | ", flush=True)
            if self._file:
                self._file.write_text(json.dumps(self._rows, indent=1))

    def of(self, names: Iterable[str]) -> list[Sequence[Any]]:
        return [row for name in names for row in self._rows.get(name, ())]
