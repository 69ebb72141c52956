"""A change of a miner's registration waits out the last quarter of an epoch."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from noria.bindings.access import CallReverted, Head
from noria.execution.spec.parameters import DEVNET
from noria.market import registry_changes
from noria.market.registry_changes import RegistryClosed, send_change
from noria.operate.miner.registry.registration import unbond_call
from noria.primitives.types import NOR
from tests.contracts.court import BOND, court_spec
from tests.contracts.market import Market, key_of
from tests.contracts.network import address, up_to_wages, without_wages
from tests.market.chains import EngineAccess

SLOTS = DEVNET.epoch_slots
LAST_QUARTER = 3 * SLOTS // 4


@dataclass
class Chain(EngineAccess):
    """A chain that makes a block whenever its client waits for one, unless it has halted."""

    is_halted: bool = False
    lines: list[str] = field(default_factory=list)

    async def wait_head(self, after: int, timeout_seconds: float) -> Head:
        return await super().wait_head(-1 if self.is_halted else after, timeout_seconds)

    async def unbond(self, slot: int, wei: int = NOR) -> int:
        """Unbond after the block of a slot, and return the slot of the transaction."""
        self.market.network.extend(slot=slot)
        await send_change(self, key_of(0), unbond_call(wei), epoch_seconds=1, say=self.lines.append)
        assert self.market.network.miner(0)["unbonding"] == wei
        return self.market.network.slot


@pytest.fixture
def chain(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Chain]:
    market = Market.start(tmp_path, getattr(request, "param", up_to_wages)(court_spec(1)))
    yield Chain(market)
    market.network.engine.close()


@pytest.mark.parametrize(
    ("slot", "included", "transactions", "lines"),
    [
        (LAST_QUARTER - 2, LAST_QUARTER - 1, 1, 0),
        (LAST_QUARTER - 1, SLOTS + 1, 2, 1),
        (LAST_QUARTER, SLOTS + 1, 1, 1),
    ],
    ids=["in time", "slips", "late"],
)
async def test_a_late_change_goes_into_the_next_epoch(chain, slot, included, transactions, lines) -> None:
    assert await chain.unbond(slot) == included
    assert await chain.nonce(address(0)) == transactions
    assert ["last quarter of an epoch" in line for line in chain.lines] == [True] * lines


@pytest.mark.parametrize("chain", [without_wages], indirect=True)
async def test_without_the_fork_nothing_waits(chain) -> None:
    assert (await chain.unbond(LAST_QUARTER), chain.lines) == (LAST_QUARTER + 1, [])


async def test_another_refusal_is_reported(chain) -> None:
    with pytest.raises(CallReverted, match="not an amount that the bond has"):
        await chain.unbond(LAST_QUARTER, 2 * BOND)


@pytest.mark.long
async def test_the_wait_for_a_halted_chain_has_a_limit(chain, monkeypatch) -> None:
    monkeypatch.setattr(registry_changes, "BLOCK_SECONDS", 0.0)
    chain.is_halted = True
    with pytest.raises(RegistryClosed, match="check that it is in sync"):
        await chain.unbond(LAST_QUARTER)
