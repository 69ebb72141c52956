"""The transactions that people send through a member's node while the story goes on."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable
from dataclasses import replace
from types import SimpleNamespace
from typing import TYPE_CHECKING

from noria.bindings.market.calls import commit_call
from noria.bindings.sending import TransactionSender
from noria.bindings.typed_data import Domain, sign_voucher
from noria.execution.system_contracts import MINER_REGISTRY, SETTLEMENT
from noria.market.requester.job_contract import JobContract
from noria.operate.miner.registry.registration import register_call, unbond_call
from noria.primitives.errors import Error
from noria.primitives.keys import PrivateKey
from tests.account.providers.light.world import PLAN, SESSION
from tests.chain.harness import key
from tests.simulation.kernel.trace import say

if TYPE_CHECKING:
    from tests.simulation.groups.machines import Machine

RETRY_SECONDS = 3
"""It shares no factor with an epoch, so some attempt misses the quarter in which the registry is closed."""
ATTEMPTS = 5
REGISTRY_GAS = 2_000_000


def customer_of(number: int) -> PrivateKey:
    return PrivateKey(bytes([0x40 + number]) * 32)


async def stay_registered(node: Machine) -> None:
    """Register a later member, and do so again if a lost branch takes the registration with it."""
    call = register_call(node.chain.rules.genesis_root, node.address, key(node.number), node.peer, 1000, 1)
    while True:
        await asyncio.sleep(RETRY_SECONDS)
        if node.record() is None:
            await _attempt("registration", _call_registry(node, call, node.bond_wei))


async def leave(node: Machine) -> None:
    """Unbond everything. The registry refuses the last active miner."""
    node.wants_to_leave = True
    for _ in range(ATTEMPTS):
        if await _attempt("exit", _call_registry(node, unbond_call(node.bond_wei))):
            return
        await asyncio.sleep(RETRY_SECONDS)


async def earn(node: Machine, credit: int) -> None:
    """Hire a member for a private job, and pay it for a batch that earns this credit. No unit runs."""
    for _ in range(ATTEMPTS):
        if await _attempt("paid work", _hire_and_pay(node, credit)):
            return
        await asyncio.sleep(RETRY_SECONDS)


async def _call_registry(node: Machine, call: bytes, value: int = 0) -> None:
    await node.sender.send_call(MINER_REGISTRY, call, value, gas=REGISTRY_GAS)


async def _hire_and_pay(node: Machine, credit: int) -> None:
    spec = node.network.spec
    contract = JobContract(node.access, TransactionSender(node.access, customer_of(node.number)))
    opened = await contract.open(replace(PLAN, public=False, named=(node.address,)), SESSION.address)
    # Each member asks one wei per fuel, and credit counts fuel at the floor price.
    batch = SimpleNamespace(
        root=os.urandom(32), fuel=credit * spec.parameters.floor_min_wei, weight=0, count=1
    )
    domain = Domain(spec.chain_id, node.chain.rules.genesis_root)
    voucher = sign_voucher(SESSION, domain, opened.number, 0, PLAN.share)
    await node.sender.send_call(SETTLEMENT, commit_call(opened.number, 0, batch, PLAN.share, voucher))


async def _attempt(name: str, errand: Awaitable) -> bool:
    try:
        await errand
    except Error as error:
        say(f"the {name} has failed: {error}")
        return False
    say(f"the {name} is in a block")
    return True
