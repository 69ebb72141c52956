"""A miner's transactions offer the minimum tip unless blocks are full."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from noria.bindings.execution_access import TIP_MIN
from noria.node.services.market_access import NodeAccess

LIMIT, USUAL = 36_000_000, 10**9


def chain(used: list[int], tip: int = USUAL, base_fee: int = 7) -> Any:
    """A chain whose latest blocks used the given amounts of gas at one tip."""
    history = [(SimpleNamespace(gas_used=gas, gas_limit=LIMIT), [tip if gas else 0]) for gas in used]

    async def read(function: Callable[[], Any]) -> Any:
        return function()

    engine = SimpleNamespace(fee_history=lambda *_: history)
    head = SimpleNamespace(hash=b"head", number=len(used), base_fee_per_gas=base_fee)
    return SimpleNamespace(execution=SimpleNamespace(head=head, engine=engine, read=read))


@pytest.mark.parametrize(
    ("used", "tip"),
    [
        ([0], TIP_MIN),
        ([0, 21_000, LIMIT // 2], TIP_MIN),
        ([0, LIMIT * 3 // 4, 0], USUAL),
        ([LIMIT, LIMIT], USUAL),
    ],
)
async def test_a_miner_offers_what_others_do_only_where_a_block_was_full(used: list[int], tip: int) -> None:
    transport: Any = None
    assert await NodeAccess(chain(used), transport).tip() == tip


@pytest.mark.parametrize(("base_fee", "tip"), [(7, USUAL), (30 * USUAL, 30 * USUAL), (10**14, 10**13)])
async def test_only_the_base_fee_lets_the_tip_exceed_one_gwei(base_fee: int, tip: int) -> None:
    transport: Any = None
    assert await NodeAccess(chain([LIMIT], 10**13, base_fee), transport).tip() == tip
