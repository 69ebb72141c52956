"""A child with real users on an in-process main chain. Time passes only while a user waits."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

from noria._core import Transaction, decode_transaction
from noria.bindings.access import TransactionResult
from noria.bindings.transactions import sign_transaction
from noria.childchain.client.names import KnownChild
from noria.childchain.client.session import Session
from noria.childchain.follower.service import Follower
from noria.childchain.hub.calls import create_call, deposit_call
from noria.childchain.replica.chain import Replica
from noria.primitives.addresses import create_address
from noria.primitives.types import NOR
from tests.childchain.parent import LocalParent
from tests.childchain.thief import Thief
from tests.contracts.compiler import compiled

POOL = Path(__file__).parents[3] / "examples" / "contracts" / "Pool.vy"
BOND = 1_000 * NOR
FRIEND = b"\x42" * 20
TICK_SECONDS = 8
TICKS_MAX = 200


def pool_code() -> str:
    return compiled(POOL, POOL.read_text())["bytecode"]


class PromptFollower(Follower):
    """Completes its calls within each step, so that the machine's speed does not decide their order."""

    async def step(self) -> None:
        await super().step()
        while self._running:
            await asyncio.wait(self._running.values())
            await super().step()


class User(Session):
    def __init__(self, shop: "Shop", replica: Replica, key) -> None:
        self.steps, self.shop, self.address, self.ticks = [], shop, key.address, 0
        super().__init__(replica, shop.child, key, self.steps.append, shop.parent.now)

    async def pause(self) -> None:
        self.ticks += 1
        assert self.ticks < TICKS_MAX, self.log
        await self.shop.tick()

    @property
    def log(self) -> str:
        return "\n".join(map(str, self.steps))

    async def main_balance(self) -> int:
        return await self.access.balance(self.address)

    def sign(self, nonce: int, to: bytes, value: int = 0, data: bytes = b"", **fields) -> Transaction:
        fields = {"chain_id": self.replica.engine.chain_id, "tip": 0, "fee": 7, "gas": 500_000, **fields}
        return decode_transaction(
            sign_transaction(self.key, nonce=nonce, to=to, value=value, data=data, **fields)
        )

    def contract(self, nonce: int) -> bytes:
        return create_address(self.address, nonce)


class Shop:
    """`turn` is what the operator does whenever a user waits; None for nothing."""

    def __init__(self, parent: LocalParent, folder: Path, stack: AsyncExitStack) -> None:
        self.parent, self._folder, self._stack, self._machines = parent, folder, stack, 0
        self.child = KnownChild(parent.access.genesis_root, 1, "shop", "http://operator.invalid")
        self.turn, self.pending = self.serve, []
        self._ticking = asyncio.Lock()

    async def create(self) -> None:
        await self.parent.transact(self.parent.keys[0], create_call(), BOND)
        self.replica = await self.machine()
        self.operator = Thief(self.replica, self.parent.sender(self.parent.keys[0]))

    async def user(self, number: int = 1, funds: int = 0) -> User:
        """Open a session on a fresh machine."""
        key = self.parent.keys[number]
        if funds:
            await self.fund(key.address, funds)
            await self.serve()
        return User(self, await self.machine(), key)

    async def fund(self, account: bytes, amount: int) -> None:
        await self.parent.transact(self.parent.keys[9], deposit_call(1, account), amount)

    async def serve(self, *transactions: Transaction) -> None:
        """Commit the waiting entries and transactions."""
        await self.parent.mine()
        await self.replica.sync()
        history, due = self.replica.history, [*self.pending, *transactions]
        self.pending.clear()
        if history.operator and (due or history.inbox_count() > history.inbox_taken):
            await self.operator.commit([each.raw for each in due])

    async def commit_before_entries(self, *transactions: Transaction) -> None:
        await self.replica.sync()
        history = self.replica.history
        with patch.multiple(history, inbox_count=lambda: history.inbox_taken, next_entries=lambda _: []):
            draft = await self.operator.draft([each.raw for each in transactions])
        await self.operator.post(*draft)

    async def tick(self) -> None:
        async with self._ticking:
            if self.turn is not None:
                await self.turn()
            await self.parent.advance(TICK_SECONDS)

    async def balance(self, account: bytes) -> int:
        await self.replica.sync()
        return self.replica.engine.account(self.replica.safe.hash, account).balance

    async def machine(self) -> Replica:
        self._machines += 1
        replica = await Replica.open(self.parent.access, 1, self._folder / str(self._machines))
        await self._stack.enter_async_context(replica)
        await replica.sync()
        return replica


class OperatorRpc:
    """Stands in for the connection to an operator, which confirms everything and says what a test sets."""

    def __init__(self, shop: Shop) -> None:
        self.chain_id, self.price, self.next_nonce = shop.replica.engine.chain_id, 1, 0
        self.balance, self.received = shop.balance, shop.pending
        self._replica = shop.replica

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_) -> None:
        pass

    async def head(self):
        return SimpleNamespace(number=self._replica.safe.number + bool(self.received))

    async def asked_tip(self) -> int:
        return self.price

    async def nonce(self, account) -> int:
        return self.next_nonce

    async def send(self, raw: bytes) -> None:
        self.received.append(decode_transaction(raw))

    async def result(self, transaction) -> TransactionResult:
        return TransactionResult(transaction, 1, bytes(32), True, 0, 0, ())
