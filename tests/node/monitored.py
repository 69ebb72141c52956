"""What `test_monitoring.py` shares with other tests."""

from __future__ import annotations

import asyncio
import dataclasses
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from noria.node.config import NodeConfig
from tests.chain.harness import Network
from tests.node.served import solo_miner

LARGE_GRANT = 10**9
"""A solo miner has no archive, so it loses each slot that draws its work. With this grant, few slots do."""


def specified(folder: Path, genesis_seconds: int, grant: int = LARGE_GRANT) -> NodeConfig:
    """The configuration for the only running miner of a new chain."""
    folder.mkdir()
    spec = folder / "chain.json"
    spec.write_bytes(Network(folder, 1, grant=grant, genesis_seconds=genesis_seconds).spec.to_json())
    return solo_miner(folder, folder / "node", spec=spec)


async def get(url: str) -> tuple[int, str]:
    def ask() -> tuple[int, str]:
        try:
            with urllib.request.urlopen(url, timeout=20) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()

    return await asyncio.to_thread(ask)


def follower(config: NodeConfig, **changes: Any) -> NodeConfig:
    return dataclasses.replace(config, miner_keystore=None, miner_address=None, password_file=None, **changes)


async def metrics(url: str) -> dict[str, float]:
    code, text = await get(f"{url}/metrics")
    assert code == 200
    lines = [line.rsplit(" ", 1) for line in text.splitlines() if not line.startswith("#")]
    return {name: float(value) for name, value in lines}
