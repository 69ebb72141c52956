"""What `test_job_identity.py` shares with other tests."""

from noria.account.wallet import Wallet
from noria.bindings.market.views import read_job
from noria.bindings.sending import TransactionSender
from noria.market.requester.job_contract import JobContract, JobPlan
from noria.primitives.types import NOR
from tests.contracts.market import PINNED, REQUESTER, STRANGER, key_of
from tests.inference.streaming import world
from tests.market.requester.fakes import PRICE

WALLET = Wallet(key_of(REQUESTER))

PLAN = JobPlan(
    program=PINNED, details=b"", budget=4 * NOR, share=NOR, max_price=PRICE, miners=2, replicas=2, public=True
)


class Chain(world.Chain):
    """A chain whose branches and final block a test chooses."""

    final = 0

    def __init__(self, market):
        super().__init__(market)
        self.contract = JobContract(self, TransactionSender(self, WALLET.key))

    def mark(self):
        return self.market.network.engine.head.hash

    def return_to(self, mark):
        network = self.market.network
        network.engine.set_head(mark)
        self.results.clear()
        for account in (key_of(REQUESTER).address, key_of(STRANGER).address):
            network.nonces[account] = network.engine.account(mark, account).nonce

    def open(self, requester=REQUESTER, named=(0, 1), **terms):
        self.return_to(self.mark())
        return self.market.open(requester=requester, named=named, max_price=PRICE, **terms)

    async def states(self, *numbers):
        return [(await read_job(self, number)).state for number in numbers]

    async def finalised_number(self):
        return self.final

    async def final_nonce(self, account):
        return await self.nonce(account)

    async def close(self):
        pass
