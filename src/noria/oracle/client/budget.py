"""The value that a contract should pass to ``Portal.ask``."""

from __future__ import annotations

from dataclasses import dataclass

from noria.bindings.access import ChainAccess
from noria.bindings.portal.calls import FULFILMENT_GAS, courier_allowance, hub_callback_gas
from noria.oracle.hub.views import read_price
from noria.primitives.types import Hash32


@dataclass(frozen=True, slots=True)
class Budget:
    """Wei for one request on the main chain and on a child."""

    main: int
    child: int


async def read_budget(access: ChainAccess, source: Hash32, callback_gas: int) -> Budget:
    """Return twice today's highest cost, because prices move. `Portal` returns what it does not use."""
    base_fee = (await access.head()).base_fee
    main = await read_price(access, source, hub_callback_gas(callback_gas), base_fee)
    child = await read_price(access, source, FULFILMENT_GAS, base_fee) + courier_allowance(
        callback_gas, base_fee
    )
    return Budget(_rounded_up(2 * main), _rounded_up(2 * child))


def _rounded_up(wei: int) -> int:
    step: int = 10 ** max(len(str(wei)) - 2, 0)
    return -(-wei // step) * step
