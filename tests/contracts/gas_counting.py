"""What `test_gas.py` shares with other tests."""

import re
from pathlib import Path

from noria._core import CallResult
from noria.execution.consensus_state import StateReader

DOCUMENT = Path(__file__).with_name("gas.md")


class CountingReader:
    """An engine wrapper that counts calls."""

    def __init__(self, engine: StateReader) -> None:
        self.engine = engine
        self.calls = 0

    def call(self, block_hash: bytes, request: bytes, *, gas_cap: int) -> CallResult:
        self.calls += 1
        return self.engine.call(block_hash, request, gas_cap=gas_cap)


def committed(name: str, wages: bool) -> dict[str, int]:
    """A column of a table in the documentation."""
    text = DOCUMENT.read_text(encoding="utf-8")
    table = text[text.index(f"<!-- {name} -->") : text.index(f"<!-- /{name} -->")]
    rows = re.findall(r"^\| ([^|]+?) \| ([\d,]*) ?\| ([\d,]*) ?\|$", table, flags=re.M)
    return {name: int(gas.replace(",", "")) for name, new, old in rows if (gas := new if wages else old)}
