"""An in-process main chain with `Hosting` and enrolled miners."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import cache
from pathlib import Path

from noria.bindings.access import TransactionResult
from noria.execution.spec.chain_spec import GenesisAccount
from noria.execution.spec.forks import FORKS_AT_GENESIS, REPAIRS
from noria.execution.spec.genesis import GenesisMiner, origin_root
from noria.execution.system_contracts import HOSTING
from noria.hosting.heads import Certificate, Change, Head, Term, draw_digest
from noria.hosting.hub import calls, views
from noria.primitives.hashes import keccak256
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from noria.rpc import Backend, DevAccounts, RpcConfig, RpcServer
from noria.rpc.methods import registry_for
from tests.childchain.parent import KEYS, LocalParent, local_parent, parent_spec
from tests.contracts.network import bls_key, possession

OWNER, STRANGER = KEYS[:2]
PRICE, USE, BUDGET = 10**6, 3 * NOR, 50 * NOR
BEFORE_REPAIRS = FORKS_AT_GENESIS[: FORKS_AT_GENESIS.index((REPAIRS, 0))]


@cache
def miner_key(number: int) -> PrivateKey:
    return PrivateKey(keccak256(b"host %d" % number))


class HostingChain(LocalParent):
    """Its parent has `access`, `sender`, `now`, `mine`, `advance`, `revert_to` and `finality_lag`."""

    miners: dict[bytes, PrivateKey]

    def server(self) -> RpcServer:
        """A JSON-RPC server on a free port, for ``async with``. Commands take its ``http_url``."""
        backend = Backend(self.chain, "noria/test", DevAccounts({}))
        return RpcServer(backend, RpcConfig(port=0, shutdown_seconds=1), registry_for(development=True))

    async def send(self, key, data: bytes, value: int = 0, to=HOSTING) -> TransactionResult:
        return await self.sender(key).send_call(to, data, value)

    async def app(self, name="notes") -> views.App:
        return await views.read_app(self.access, calls.app_id(name))

    async def open(
        self, name="notes", budget=BUDGET, price=PRICE, use=USE, allowed=(), owner=OWNER
    ) -> views.App:
        """Open an application, and seat its hosts."""
        await self.send(owner, calls.open_call(name, price, use, allowed), budget)
        return await self.assign(name)

    async def assign(self, name="notes") -> views.App:
        await self.mine(2)
        await self.send(STRANGER, calls.assign_call(calls.app_id(name)))
        return await self.app(name)

    def sign(self, digest, signers) -> dict[bytes, bytes]:
        return {signer: self.miners[signer].sign(digest) for signer in signers}

    def change_call(self, app: views.App, members) -> bytes:
        term = Term(app.lease, tuple(members), app.term.number + 1, app.term.hash, b"h" * 32)
        return calls.change_call(app.id, Change(term, self.sign(term.hash, members)))

    def draw_call(self, app: views.App) -> bytes:
        [third] = set(app.hosts) - set(app.term.members)
        digest = draw_digest(app.term.hash, app.draws, third)
        return calls.draw_call(app.id, list(self.sign(digest, app.term.members).values()))

    def collect_call(self, app: views.App, fuel=0, time=None, members=None) -> bytes:
        head = Head(app.lease, tuple(members or app.hosts), time=time or self.now())
        return calls.collect_call(app.id, Certificate(head, self.sign(head.hash, head.members)), fuel)

    async def replace(self, host, name="notes") -> views.App:
        """Let the other two hosts start a term and draw a successor."""
        app = await self.app(name)
        await self.send(STRANGER, self.change_call(app, [each for each in app.hosts if each != host]))
        await self.send(STRANGER, self.draw_call(await self.app(name)))
        return await self.assign(name)


@asynccontextmanager
async def hosting_chain(
    folder: Path,
    miners: int = 5,
    *,
    enrol=True,
    peers: Sequence[bytes] = (),
    capacities: Sequence[int] = (),
    **fields,
) -> AsyncIterator[HostingChain]:
    """Run a chain that mines each transaction at once.

    Miner n has `miner_key(n)`, and registers `peers[n]` as its peer id. `fields` change the specification.
    """
    base, keys = parent_spec(), [miner_key(number) for number in range(miners)]
    origin = origin_root(base.name, base.chain_id, base.timestamp)
    genesis = tuple(
        GenesisMiner(
            address=key.address,
            bls_key=bls_key(number).public_key,
            proof_of_possession=possession(origin, key.address, number),
            peer_id=peers[number] if peers else b"peer %d" % number,
            capacity=capacities[number] if capacities else 10**9,
            ask_price=PRICE,
            bond=base.parameters.bond_min_wei,
        )
        for number, key in enumerate(keys)
    )
    alloc = {
        **base.alloc,
        **{key.address: GenesisAccount(balance=100 * NOR) for key in keys},
        **fields.pop("alloc", {}),
    }
    async with local_parent(folder, miners=genesis, alloc=alloc, **fields) as parent:
        chain = HostingChain(parent.chain)
        chain.miners = {key.address: key for key in keys}
        await chain.mine()
        for key in keys if enrol else ():
            await chain.send(key, calls.enrol_call(16))
        yield chain
