"""A chain on the real engine, with a clock that tests move."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack
from typing import Any

import pytest

from noria._core import Engine
from noria.execution.dev.chain import DevChain
from noria.execution.spec.chain_spec import ChainSpec
from tests.chain.full_rules import compare_short_cuts

MakeChain = Callable[..., Awaitable[DevChain]]


class Wall:
    """A clock that stands still until it is moved."""

    def __init__(self) -> None:
        self.seconds = 1_800_000_000.0

    def __call__(self) -> float:
        return self.seconds


@pytest.fixture(autouse=True)
def short_cuts(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str | None]]:
    """Every node in this process compares its head with the full rules after each import."""
    differences: list[str | None] = []
    compare_short_cuts(monkeypatch.setattr, differences.append)
    yield differences
    assert not any(differences), next(filter(None, differences))


@pytest.fixture
def wall() -> Wall:
    return Wall()


@pytest.fixture
async def make_chain(engine: Engine, spec: ChainSpec, wall: Wall) -> AsyncIterator[MakeChain]:
    """Start chains on the test's engine, one after the other or at once, with any options."""
    async with AsyncExitStack() as stack:

        async def make(**options: Any) -> DevChain:
            return await stack.enter_async_context(DevChain(engine, spec, **{"clock": wall, **options}))

        yield make


@pytest.fixture
async def chain(make_chain: MakeChain) -> DevChain:
    """A chain that makes blocks on demand only."""
    return await make_chain(automine=False)


@pytest.fixture
async def automining(make_chain: MakeChain) -> DevChain:
    """A chain that makes blocks as soon as transactions are pending."""
    return await make_chain()
