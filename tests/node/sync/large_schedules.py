"""What `test_large_inputs.py` shares with other tests."""

from __future__ import annotations

import random
from dataclasses import replace
from typing import Any

import pytest

from noria.chain.certificates.work_archive import WorkArchive
from noria.execution.spec.forks import FORKS, SCIENCE
from noria.node.sync import input_transfer
from tests.chain import harness
from tests.chain.harness import Network
from tests.work.modules import turns

DATA_SET = random.Random(1).randbytes(300_000)

OTHER_DATA = random.Random(2).randbytes(len(DATA_SET))


@pytest.fixture(autouse=True)
def large_units(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give each unit arguments of another length, and then a data set. Miner 3 has its own data set."""

    def units_of(number: int) -> list[bytes]:
        data = OTHER_DATA if number == 3 else DATA_SET
        return [turns(20_000 + 10 * number + index) + bytes(index) + data for index in range(4)]

    def keep(batch: Any, work: WorkArchive) -> None:
        cut = -len(DATA_SET)
        work.keep(batch.batch, batch.units, [(data[:cut], data[cut:]) for data in batch.inputs])

    monkeypatch.setattr(input_transfer, "_PRIVATE", random.Random(0))
    monkeypatch.setattr(harness, "units_of", units_of)
    monkeypatch.setattr("noria.chain.genesis_work.GenesisBatch.keep", keep)


def schedule(network: Network, slot: int | None) -> None:
    earlier = tuple((name, 0) for name in list(FORKS)[: list(FORKS).index(SCIENCE)])
    fork = () if slot is None else ((SCIENCE, network.genesis_seconds + slot),)
    network.spec = replace(network.spec, forks=earlier + fork)
