"""An in-process main chain with `DataMarket`, a hospital and its researchers."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from noria.bindings.access import TransactionResult
from noria.datasets.hub import calls, views
from noria.execution.system_contracts import DATA_MARKET
from noria.primitives.types import NOR
from noria.rpc import Backend, DevAccounts, RpcConfig, RpcServer
from noria.rpc.methods import registry_for
from tests.childchain.parent import KEYS, LocalParent, local_parent

OWNER, ASKER, STRANGER = KEYS[:3]
PRICE = 5 * NOR
DAY = 86_400


class DataChain(LocalParent):
    """Its parent has `access`, `sender`, `mine`, `advance`, `revert_to` and `finality_lag`."""

    def server(self) -> RpcServer:
        """A JSON-RPC server on a free port, for ``async with``. Commands take its ``http_url``."""
        backend = Backend(self.chain, "noria/test", DevAccounts({}))
        return RpcServer(backend, RpcConfig(port=0, shutdown_seconds=1), registry_for(development=True))

    async def send(self, key, data: bytes, value: int = 0, to=DATA_MARKET) -> TransactionResult:
        return await self.sender(key).send_call(to, data, value)

    async def publish(self, key=b"k" * 32, price=PRICE, data_hash=b"d" * 32, owner=OWNER) -> bytes:
        await self.send(owner, calls.publish_call(data_hash, key, price, "cardio"))
        return calls.set_id(owner.address, data_hash, key)

    async def ask(self, set, sealed=b"question", asker=ASKER, seconds=DAY) -> views.Request:
        price = (await views.read_set(self.access, set)).price
        await self.send(asker, calls.ask_call(set, sealed, self.now() + seconds), price)
        return await views.read_request(self.access, calls.request_id(set, asker.address, sealed))


@asynccontextmanager
async def data_chain(folder: Path, **fields) -> AsyncIterator[DataChain]:
    """Run a chain that mines each transaction at once. `fields` change its specification."""
    async with local_parent(folder, **fields) as parent:
        yield DataChain(parent.chain)
