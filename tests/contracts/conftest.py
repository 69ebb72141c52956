"""A chain with four miners for each test."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from noria.execution.spec import ChainSpec
from tests.contracts.court import Court
from tests.contracts.market import Market
from tests.contracts.network import Network, network_spec

Start = Callable[..., Network]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Begin a chain; it is closed after the test."""
    started: list[Network] = []

    def begin(spec: ChainSpec | None = None, *, market: bool = False, **fields: Any) -> Network:
        chosen = network_spec(**fields) if spec is None else spec
        network = Network.start(tmp_path / str(len(started)), chosen, market=market)
        started.append(network)
        return network

    yield begin
    for network in started:
        network.engine.close()


@pytest.fixture
def network(start: Start) -> Network:
    """Four miners, and a first block in which nothing has happened."""
    network = start()
    network.extend()
    return network


@pytest.fixture
def market(tmp_path: Path) -> Iterator[Market]:
    market = Market.start(tmp_path / "engine")
    yield market
    market.network.engine.close()


@pytest.fixture
def court(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Court]:
    """A chain with the court. An indirect parameter is a function that returns its specification."""
    court = Court.start(tmp_path / "court", request.param() if hasattr(request, "param") else None)
    yield court
    court.close()
