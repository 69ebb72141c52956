"""The main chain of a scenario, and the test's control of its blocks and time."""

import asyncio
import itertools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from eth_utils import function_abi_to_4byte_selector

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.sending import TransactionSender
from noria.childchain.hub.events import HubEvent, child_topic, decode_event, topic_of
from noria.execution.system_contracts import CHAIN_HUB, artifact
from tests.childchain.scenarios.processes import LIMIT_SECONDS, Actor, until


async def ask(access: RpcAccess, method: str, *params: object) -> Any:
    return await access.ask(method, *params, kind=Any)


class MainChain:
    """A main chain's node. On `noria dev`, `mine` produces all blocks."""

    def __init__(self, url: str, access: RpcAccess) -> None:
        self.url, self.access = url, access
        self._mining = asyncio.Lock()
        self._senders: dict[Actor, TransactionSender] = {}

    async def mine(self) -> None:
        """Mine when transactions arrive, and now and then without them, until cancelled."""
        self._arrivals, idle = await ask(self.access, "eth_newPendingTransactionFilter"), 0
        while True:
            await asyncio.sleep(0.05)
            idle += 1
            async with self._mining:
                if await ask(self.access, "eth_getFilterChanges", self._arrivals) or idle == 10:
                    await self.mine_block()
                    idle = 0

    async def mine_block(self) -> None:
        await ask(self.access, "evm_mine")

    @asynccontextmanager
    async def halted(self) -> AsyncIterator[None]:
        """Stop `mine`. The node still answers and accepts transactions."""
        async with self._mining:
            yield

    async def skip(self, seconds: int) -> None:
        """Mine a block that is more than `seconds` after the head."""
        now = int((await ask(self.access, "eth_getBlockByNumber", "latest", False))["timestamp"], 16)
        await ask(self.access, "evm_mine", now + seconds + 60)

    async def snapshot(self) -> str:
        return await ask(self.access, "evm_snapshot")

    async def reorganise(self, snapshot: str) -> None:
        """Replace the blocks after a snapshot with a longer branch that lacks their transactions."""
        async with self.halted():
            old = await self.height()
            assert await ask(self.access, "evm_revert", snapshot)
            await self.skip(60)
            while await self.height() <= old:
                await self.mine_block()
        self._senders.clear()

    async def height(self) -> int:
        return int(await ask(self.access, "eth_blockNumber"), 16)

    async def mine_until_pending(self, function: str, *, batch: int) -> None:
        """While the chain is halted, mine only until a call for a batch of child 1 has arrived."""
        (entry,) = (each for each in artifact("ChainHub").abi if each.get("name") == function)
        start = f"0x{function_abi_to_4byte_selector(entry).hex()}{1:064x}{batch:064x}"
        polls = itertools.count(1)

        async def has_arrived() -> bool:
            hashes = await ask(self.access, "eth_getFilterChanges", self._arrivals)
            found = [await ask(self.access, "eth_getTransactionByHash", each) for each in hashes]
            if any(each and each["input"].startswith(start) for each in found):
                return True
            if found or next(polls) % 10 == 0:
                await self.mine_block()
            return False

        await until(f"{function} is pending", has_arrived)

    async def call_hub(self, actor: Actor, data: bytes, value: int = 0) -> None:
        sender = self._senders.setdefault(actor, TransactionSender(self.access, actor.key))
        await sender.send_call(CHAIN_HUB, data, value, timeout_seconds=LIMIT_SECONDS)

    async def events(self, kind: type | None = None, child: int | None = None) -> list[HubEvent]:
        topics = [[topic_of(kind)], [child_topic(child)]] if kind else []
        logs = await self.access.logs([CHAIN_HUB], topics, 0, await self.height())
        return [decode_event(log) for log in logs]
