"""The value that a contract should pass to ``Portal.ask``."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria.bindings.access import ChainAccess
from noria.oracle.hub.views import read_price
from noria.primitives.types import Hash32

PORTAL_GAS: Final = 180_000
COURIER_GAS: Final = 1_400_000
COURIER_FEE_MIN: Final = 10**9


@dataclass(frozen=True, slots=True)
class Budget:
    """Wei for one request on the main chain and on a child."""

    main: int
    child: int


async def read_budget(access: ChainAccess, source: Hash32, callback_gas: int) -> Budget:
    """Return twice today's highest cost, because prices move. `Portal` returns what it does not use."""
    base_fee = (await access.head()).base_fee
    price = await read_price(access, source, callback_gas * 64 // 63 + PORTAL_GAS, base_fee)
    carriage = (COURIER_GAS + callback_gas) * max(COURIER_FEE_MIN, base_fee)
    return Budget(_rounded_up(2 * price), _rounded_up(2 * (price + carriage)))


def _rounded_up(wei: int) -> int:
    step: int = 10 ** max(len(str(wei)) - 2, 0)
    return -(-wei // step) * step
