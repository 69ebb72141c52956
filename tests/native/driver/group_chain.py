"""A group's real contracts, with finality, a mempool and crashes under a test's control."""

from pathlib import Path

import msgspec

from noria.bindings.access import TransactionRefused
from noria.bindings.market import calls
from noria.bindings.market.views import read_job_count
from noria.bindings.members import vouch
from noria.bindings.sending import TransactionSender
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.system_contracts import JOB_MARKET
from noria.jail.driver.terms import OUTER_GRACE_SECONDS, ScriptRecord
from noria.native.driver.account import driver_key, make_grant
from noria.primitives.hashes import blake3, keccak256
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.contracts.market import DETAILS, PINNED, Market, key_of, market_spec
from tests.contracts.network import _with_forks, address
from tests.market.chains import EngineAccess, decode_transaction

FOUNDER, HOST, WALLET, OTHER = key_of(0), key_of(1), key_of(8), key_of(7)
BUDGET = 500 * NOR
DAY = 86_400


class Crash(BaseException):
    """The owner's process dies."""


class GroupChain(EngineAccess):
    """Mines each transaction at once, unless it `holds` them. The accounts 0 to 2 are its founders.

    `steps_left` counts down at each side of a sending or a saving, and crashes the caller at zero.
    """

    def __init__(self, path: Path) -> None:
        super().__init__(Market.start(path, _with_forks(market_spec(3), FORKS_AT_GENESIS)))
        self.engine = self.market.network.engine
        self.final = 0
        self.holds = False
        self.held: list[bytes] = []
        self.sent: list = []
        self.steps_left: int | None = None

    def now(self) -> float:
        return self.engine.head.timestamp

    def step(self) -> None:
        if self.steps_left is not None:
            self.steps_left -= 1
            if self.steps_left < 0:
                self.steps_left = None
                raise Crash

    def finalise(self) -> None:
        self.final = self.market.block

    async def finalised_number(self) -> int:
        return self.final

    async def final_nonce(self, account) -> int:
        return self.engine.account(self.engine.canonical_hash(self.final), account).nonce

    async def send(self, raw: bytes):
        self.step()
        if self.holds:
            self.held.append(raw)
            raise Crash
        if keccak256(raw) not in self.results:
            sent = decode_transaction(raw)
            if sent.nonce != await self.nonce(sent.sender):
                raise TransactionRefused("wrong nonce")
            if sent.value + sent.gas_limit * sent.max_fee_per_gas > await self.balance(sent.sender):
                raise TransactionRefused("insufficient funds")
            await super().send(raw)
            self.sent.append(sent)
        self.step()
        return keccak256(raw)

    def fees(self, *keys: PrivateKey) -> int:
        accounts = {key.address for key in keys}
        return sum(self.results[each.hash].fee for each in self.sent if each.sender in accounts)

    async def pay(self, key: PrivateKey, to: bytes, wei: int) -> None:
        await TransactionSender(self, key).send_call(to, b"", wei, gas=21_000)

    async def vote(self, account: bytes, yes: bool) -> None:
        await vouch(TransactionSender(self, FOUNDER), account, yes)

    async def open(self, key: PrivateKey, session: bytes, wei: int, deadline: int = 0) -> int:
        """Open a job that prepays the host with all of `wei`, and return its number."""
        data = calls.open_directed_call(
            program_id=PINNED,
            details_hash=DETAILS,
            session_key=session,
            max_price=10**9,
            replicas=1,
            public=False,
            share=wei,
            named=[address(1)],
            deadline=deadline,
        )
        await TransactionSender(self, key).send_call(JOB_MARKET, data, wei)
        return await read_job_count(self)

    async def close(self, key: PrivateKey, job: int) -> None:
        await TransactionSender(self, key).send_call(JOB_MARKET, calls.close_call(job))


class Submitted:
    """A script of a wallet. Only `saved` survives a crash."""

    def __init__(self, chain: GroupChain, name: str = "script", wallet: PrivateKey = WALLET) -> None:
        self.chain = chain
        self.wallet = wallet
        self.session = PrivateKey(blake3(name.encode())).address
        genesis = chain.genesis_root
        self.key = driver_key(wallet, genesis, self.session)
        until = int(chain.now()) + DAY
        self.grant = make_grant(wallet, genesis, HOST.address, self.session, chain.market.block, until)
        record = ScriptRecord(
            genesis=genesis,
            host=HOST.address,
            session=self.session,
            grant=self.grant,
            project="/project",
            budget=BUDGET,
        )
        self.saved = msgspec.json.encode(record)

    @property
    def record(self) -> ScriptRecord:
        return msgspec.json.decode(self.saved, type=ScriptRecord)

    def save(self, record: ScriptRecord) -> None:
        self.chain.step()
        self.saved = msgspec.json.encode(record)
        self.chain.step()

    async def open(self) -> int:
        """Open the outer job."""
        return await self.chain.open(
            self.wallet, self.session, 40 * NOR, self.grant.until + OUTER_GRACE_SECONDS
        )
