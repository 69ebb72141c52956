"""A group's member, whose wallet an issuer fills, and whose vouchers are counted as they are signed."""

from collections import defaultdict
from concurrent.futures import wait

from noria.account.wallet import SponsorUnreached
from noria.bindings.sending import TransactionSender
from noria.client.job import settings, setup
from noria.market.requester import job_config
from noria.native import executor
from noria.primitives.types import NOR
from tests.childchain.parent import KEYS
from tests.simulation.jobs.sweep import LIMIT, Program, Sweep, User
from tests.simulation.kernel.trace import now, say
from tests.simulation.kernel.world import World

ISSUER = KEYS[2]


class Member(User):
    """Runs one program at a time in a group.

    Attributes
    ----------
    issuer_returns_at
        Until when the issuer is off.
    vouchers
        The highest voucher by session key, and by job and assignment.
    costs
        The cost that each script has reported at its end, unless it was killed or its job is detached.
    """

    def __init__(self, world: World, sweep: Sweep) -> None:
        world.is_group = True
        super().__init__(world, sweep)
        self.issuer_returns_at = 0.0
        self.vouchers = defaultdict(dict)
        self.costs = {}

    async def prepare(self) -> None:
        await super().prepare()
        # As in a real group, the wallet holds little, and a job without a budget soon needs a top-up.
        executor.BUDGET = settings.BUDGET = 2 * LIMIT
        setup.FAUCET_WEI = setup.GAS_WEI = NOR // 5
        setup.faucet = self._ask_issuer
        self._watch_vouchers()

    def script(self, program: Program) -> None:
        super().script(program)
        if self.sweep.kind != "detached" and not program.process.is_dead:
            self.costs[program.process.name] = int(program.executor.stats().spent)

    async def pay(self, account: bytes, wei: int) -> None:
        """Let the issuer pay, and wait for the block."""
        sender = TransactionSender(self.chain.direct.access, ISSUER)
        await self.chain.process.spawn(sender.send_call(account, b"", wei, gas=21_000))

    async def _ask_issuer(self, _, account: bytes, wei: int) -> None:
        if now() < self.issuer_returns_at:
            raise SponsorUnreached("the issuer does not answer")
        say("the issuer pays", wei / LIMIT)
        await self.pay(account, wei)

    def _top_up(self, executor, futures, wei: int) -> None:
        """Only an open job takes a top-up, and the opening may wait for the issuer."""
        while wait(futures, timeout=1).not_done:
            if executor.stats().assignments:
                executor.top_up(wei)
                return

    def _watch_vouchers(self) -> None:
        sign = job_config.sign_voucher

        def sign_and_note(key, domain, job, index, total):
            totals = self.vouchers[key.address]
            totals[job, index] = max(total, totals.get((job, index), 0))
            return sign(key, domain, job, index, total)

        job_config.sign_voucher = sign_and_note
