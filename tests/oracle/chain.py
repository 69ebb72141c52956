"""An in-process main chain with the oracle's contracts and a drawn panel."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import cache
from pathlib import Path
from types import SimpleNamespace

from noria.bindings.transactions import sign_transaction
from noria.execution.contract import Contract
from noria.execution.spec.chain_spec import DEV_BALANCE, GenesisAccount
from noria.execution.spec.genesis import GenesisMiner, possession_message
from noria.execution.spec.oracle_parameters import LOCAL_ORACLE, OracleParameters
from noria.execution.spec.parameters import DEVNET
from noria.execution.system_contracts import ORACLE_HUB, REPORTER_REGISTRY
from noria.node.services.market_access import NodeAccess
from noria.oracle.hub import calls, views
from noria.oracle.hub.events import Reported
from noria.oracle.hub.state import Panel, Request, Round
from noria.oracle.observation import Observation, Report, build_report
from noria.oracle.terms import FeedDefinition, SourceTerms, source_id
from noria.primitives.hashes import blake3, keccak256
from noria.primitives.keys import BlsSecretKey, PrivateKey
from tests.childchain.parent import KEYS, LocalParent, local_parent, parent_spec
from tests.oracle.events import decode_event

TEST_ORACLE = replace(LOCAL_ORACLE, term_epochs=225)
"""Terms of an hour."""
MINERS = [PrivateKey(keccak256(b"oracle miner %d" % i)) for i in range(40)]
SIGNERS = [PrivateKey(keccak256(b"oracle signer %d" % i)) for i in range(40)]
FEED = Contract("OracleFeed")


@cache
def _genesis_miner(address: bytes) -> GenesisMiner:
    key = BlsSecretKey.from_seed(keccak256(address))
    return GenesisMiner(
        address=address,
        bls_key=key.public_key,
        proof_of_possession=key.sign(possession_message(parent_spec().origin, address, key.public_key)),
        peer_id=address,
        capacity=100,
        ask_price=DEVNET.floor_min_wei,
        bond=DEVNET.bond_min_wei,
    )


def with_miners(count: int) -> dict:
    """Fields of a specification in which so many of `MINERS` are registered, and all keys have money."""
    return {
        "miners": tuple(_genesis_miner(key.address) for key in MINERS[:count]),
        "alloc": {key.address: GenesisAccount(balance=DEV_BALANCE) for key in KEYS + MINERS + SIGNERS},
    }


class OracleChain(LocalParent):
    def __init__(self, chain, reporters: int, automine: bool) -> None:
        super().__init__(chain)
        # Like a full node, report the root that the contracts know.
        self.genesis_root = blake3(chain.engine.genesis_hash)
        rules = SimpleNamespace(genesis_root=self.genesis_root, parameters=chain.spec.parameters)
        self.access = NodeAccess(SimpleNamespace(execution=chain, rules=rules, payload_at=self._final), None)
        self.miners, self.signers = MINERS[:reporters], SIGNERS[:reporters]
        self.panel: Panel | None = None
        self._automine = automine

    async def transact(self, key, data: bytes, value: int = 0, to=ORACLE_HUB) -> list:
        if self._automine:
            result = await self.sender(key).send_call(to, data, value)
        else:
            gas = 2 * await self.access.estimate_gas(key.address, to, data, value)
            fields = {"tip": 1, "fee": 10**10, "gas": gas, "to": to, "value": value, "data": data}
            nonce = await self.access.nonce(key.address)
            sent = await self.access.send(
                sign_transaction(key, chain_id=self.spec.chain_id, nonce=nonce, **fields)
            )
            await self.mine()
            result = await self.access.result(sent)
            assert result.ok
        return [event for log in result.logs if (event := decode_event(log))]

    async def next_panel(self) -> Panel:
        """Skip to the second epoch of the next term, and draw."""
        calendar = await views.read_calendar(self.access)
        start = calendar.term_start(calendar.term(self.now()) + 1)
        await self.advance(start + calendar.epoch_seconds - self.now())
        await self.transact(self.keys[0], calls.draw_call())
        self.panel = await views.read_panel(self.access)
        return self.panel

    async def publish(self, terms: SourceTerms, document: bytes) -> bytes:
        await self.transact(self.keys[0], calls.publish_call(terms, document))
        return source_id(terms, document)

    async def open(self, definition: FeedDefinition, money: int = 0) -> bytes:
        await self.transact(self.keys[0], calls.open_call(definition), money)
        return definition.address

    def report(self, question: bytes, time: int, value: int, keys=None) -> Report:
        """A report of the panel, or of the named signers `keys`."""
        observation = Observation(question, time, value)
        observed = {key.address: observation.sign(self.genesis_root, key) for key in keys or self.signers}
        if keys:
            return build_report(time, 0, sorted(observed), observed)
        return build_report(time, self.panel.number, self.panel.signers, observed)

    async def post(self, definition: FeedDefinition, value: int, keys=None) -> Reported:
        """Report a value now, or for the panel's next round."""
        if definition.uses_panel:
            await self.advance(definition.terms.every - self.now() % definition.terms.every)
        report = self.report(definition.question, self.now(), value, keys)
        sender = keys[0] if keys else next(key for key in self.signers if key.address in self.panel.signers)
        [reported] = await self.transact(sender, calls.report_call(definition.address, report))
        return reported

    async def ask(self, source: bytes, args: bytes = b"", callback_gas: int = 0) -> Request:
        price = await views.read_price(self.access, source, callback_gas, self.spec.base_fee_per_gas)
        [asked] = await self.transact(self.keys[0], calls.ask_call(source, args, callback_gas), price)
        return await views.read_request(self.access, asked.id)


@asynccontextmanager
async def oracle_chain(
    folder: Path, reporters: int = 4, oracle: OracleParameters = TEST_ORACLE, automine: bool = True, **fields
) -> AsyncIterator[OracleChain]:
    """Run a chain with so many seats; it has a panel if there are four. `fields` change its specification."""
    fields = {**with_miners(reporters), "oracle": oracle, **fields}
    async with local_parent(folder, automine=automine, **fields) as parent:
        chain = OracleChain(parent.chain, reporters, automine)
        await chain.mine()
        for miner, signer in zip(chain.miners, chain.signers, strict=True):
            data = calls.enlist_call(chain.genesis_root, miner.address, signer)
            await chain.transact(miner, data, oracle.reporter_bond_wei, REPORTER_REGISTRY)
        if reporters >= 4:
            await chain.next_panel()
        yield chain


async def read_round(access, feed, number: int) -> Round | None:
    """Return a round of a feed, counted from 1, or None if it has no such round."""
    time, value = [
        FEED.decode(view, await access.call(feed, FEED.encode(view, number)))
        for view in ("getTimestamp", "getAnswer")
    ]
    return Round(number, value, time) if time else None
