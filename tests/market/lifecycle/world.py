"""A job of any kind with real miners, contracts and transports, on a chain that a test can reorganise."""

import asyncio
import secrets
from contextlib import AsyncExitStack, asynccontextmanager

from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_assignments, read_job, read_rules
from noria.bindings.sending import TransactionSender, send_transaction
from noria.inference.models.store import ModelStore
from noria.inference.streaming.job import StreamingJob
from noria.inference.streaming.unit_stream import StreamOrder
from noria.jail.protocol.calls import PROGRAM, Call, pack_header
from noria.market.messages import NATIVE_DETAILS, NativeOffer
from noria.market.protocol import work_protocol
from noria.market.requester.errors import MinerLost
from noria.market.requester.job import JobRunner
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract, JobPlan
from noria.market.requester.journal import JobJournal
from noria.market.requester.transport import requester_transport
from noria.market.requester.units import WorkUnit, make_part
from noria.market.requester.verification.claim_checks import ClaimRules
from noria.native.job.runner import NativeJob
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.contracts.market import REQUESTER, STRANGER, Market, key_of, market_spec
from tests.inference.streaming.world import PRICE, WEIGHT, Chain, Miner
from tests.native import miner_world
from tests.work.modules import turns

BUDGET = 1_000 * NOR
SHARE = 200 * NOR
FUEL_LIMIT = 10**9
INPUT = turns(2_000_000)
GIB = 1 << 30
WAIT_SECONDS = 60
ACCOUNT = key_of(REQUESTER).address


class Verified:
    """Gives each kind of job the same verbs."""

    async def open(self, world, config):
        self.program = config.plan.program
        self.job = JobRunner(world.contract, world.transport, config, journal=world.journal)
        self.running = asyncio.create_task(self.job.run())

    async def call(self):
        return await self._submit(self.program, INPUT, FUEL_LIMIT)

    def _submit(self, program, data, fuel_limit):
        future = asyncio.get_running_loop().create_future()
        callbacks = {"on_result": future.set_result, "on_error": future.set_exception}
        self.job.add(WorkUnit(program, (make_part(data),), fuel_limit, **callbacks))
        return asyncio.shield(future)

    async def close(self):
        await self.job.close(hurry=self.job.view().done < self.job.view().units)
        await self.running


class Native(Verified):
    async def open(self, world, config):
        machines = dict.fromkeys(config.plan.named, NativeOffer(2, 2 * GIB, GIB, ["3.12"], True, []))
        self.job = NativeJob(world.contract, world.transport, config, machines, journal=world.journal)
        self.running = asyncio.create_task(self.job.run())

    async def call(self):
        call = Call(1, GIB, 1, secrets.token_bytes(8), ("true",))
        result = await self._submit(PROGRAM, pack_header(call), call.fuel_limit)
        result.release()
        return result


class Streaming:
    async def open(self, world, config):
        self.job = StreamingJob(world.contract, world.transport, config, journal=world.journal)
        await self.job.open()

    async def call(self):
        while True:
            miner = await self.job.choose(FUEL_LIMIT, wait_seconds=WAIT_SECONDS)
            try:
                return await self.job.start(miner, StreamOrder(INPUT, FUEL_LIMIT)).result()
            except MinerLost as error:
                # The order has overtaken the raise of an empty cap. The job's owner repeats such a unit.
                if "unpaid" not in str(error):
                    raise

    async def close(self):
        await self.job.close()


class InstantMachine(miner_world.World):
    """Ends each native call at once."""

    def start(self, *arguments, **options):
        run = super().start(*arguments, **options)
        run.end(milliseconds=10)
        return run


class World:
    def __init__(self, stack, folder, pool, program, kind, chain, transport):
        self._stack = stack
        self.folder = folder
        self.pool = pool
        self.program = program
        self.kind = kind
        self.chain = chain
        self.market = chain.market
        self.transport = transport
        self.contract = JobContract(chain, TransactionSender(chain, key_of(REQUESTER)))
        self.journal = JobJournal(folder / "jobs.sqlite")
        stack.callback(self.journal.close)
        self.miners = []
        self.vouchers = []
        """Each voucher's total, and the cap on chain when it reached its miner."""
        self.before_opening = self.head()

    async def open(self, *, miners=1, share=SHARE, public=False):
        for number in range(miners):
            await self._start_miner(number)
        await self.kind.open(self, self._config(share, public))
        self._stack.push_async_callback(self.kind.close)
        await self.until(lambda: self.states() == ["ready"] * miners)

    async def _start_miner(self, number):
        machine = InstantMachine(fixed=frozenset({ACCOUNT}))
        pinned = {self.program.id: self.program.path}
        miner = Miner(self, number, ModelStore(), GIB, False, pinned=pinned, start_native=machine.host)
        miner.on_request = self._note_voucher
        self.miners.append(miner)
        self._stack.push_async_callback(miner.stop)
        await miner.start()

    async def _note_voucher(self, request):
        if getattr(request, "allow", None):
            job = await read_job(self.chain, request.job)
            if job is not None and job.session_key == self.session_key.address:
                rows = await read_assignments(self.chain, request.job)
                self.vouchers.append((int(request.allow.total), rows[request.k].cap))

    def _config(self, share, public=False):
        is_native = isinstance(self.kind, Native)
        self.session_key = PrivateKey.generate()
        plan = JobPlan(
            program=PROGRAM if is_native else self.program.id,
            details=NATIVE_DETAILS if is_native else b"",
            budget=BUDGET,
            share=share,
            max_price=PRICE,
            miners=len(self.miners),
            replicas=1,
            public=public,
            named=tuple(miner.address for miner in self.miners),
        )
        return JobConfig(
            plan=plan,
            sample=0.0,
            session_key=self.session_key,
            domain=self.market.domain,
            rules=ClaimRules(WEIGHT, pinned=public, public=public, output_bytes_max=GIB, is_native=is_native),
            protocol=work_protocol(self.chain.genesis_root).name,
        )

    # ------------------------------------------------------------ the job

    def view(self):
        return self.kind.job.view()

    def states(self):
        return [each.state for each in self.view().assignments]

    async def call(self):
        """Run a unit, and return its price."""
        async with self._in_time():
            result = await self.kind.call()
        assert result.cost > 0
        return result.cost

    @asynccontextmanager
    async def _in_time(self):
        try:
            async with asyncio.timeout(WAIT_SECONDS):
                yield
        except TimeoutError:
            raise AssertionError(f"the job is stuck: {self.view()}") from None

    async def until(self, check):
        async with self._in_time():
            while not check():
                await asyncio.sleep(0.01)

    async def until_caps_are_read(self):
        """Wait until the job has the chain's caps. Its view shows a new head before it has read them."""
        async with self._in_time():
            while True:
                rows = await read_assignments(self.chain, self.view().job)
                if [int(each.cap) for each in self.view().assignments] == [row.cap for row in rows]:
                    return
                await asyncio.sleep(0.01)

    # ------------------------------------------------------------ the chain

    def head(self):
        return self.market.network.engine.head.hash

    def fork(self, block_hash):
        """Replace the blocks after this one with a longer branch of empty ones."""
        height = self.market.block
        self.market.network.engine.set_head(block_hash)
        self.chain.results.clear()
        while self.market.block <= height:
            self.chain.mine()

    async def spend(self, amount=0):
        """Use the account's next nonce for a payment, so that a reverted transaction cannot return."""
        await send_transaction(self.chain, key_of(REQUESTER), key_of(STRANGER).address, b"", value=amount)

    async def include_opening(self):
        await self.chain.send(self.chain.transactions[0])

    def open_another(self, requester):
        return self.market.open(requester=requester, named=[3], replicas=1, max_price=PRICE)

    async def renumber(self):
        """Move to a branch on which job 1 is a stranger's, and this job is job 2."""
        self.fork(self.before_opening)
        self.open_another(STRANGER)
        await self.include_opening()

    async def settle(self, charged, *, number=1, budget=BUDGET):
        """Close the job, and check its view, the vouchers, the chain's charge and the refund."""
        await self.kind.close()
        job = await read_job(self.chain, number)
        assert job.state is JobState.CLOSING
        close_blocks = (await read_rules(self.chain)).close_blocks
        async with self._in_time():
            while await self.committed(number) < charged:
                await asyncio.sleep(0.1)
                # A miner without an approval waits some blocks. The last ones are left for the commits.
                if self.market.block < job.closing_block + close_blocks - len(self.miners):
                    self.chain.mine()
        view = self.view()
        rows = await read_assignments(self.chain, number)
        assert (view.job, int(view.budget), int(view.free)) == (number, budget, job.free)
        assert [int(each.cap) for each in view.assignments] == [row.cap for row in rows]
        assert int(view.spent) == charged
        assert self.journal.jobs()[0].number == number
        assert self.vouchers
        assert all(total <= cap for total, cap in self.vouchers)
        assert not self.journal.bans(self.chain.genesis_root)

        # A miner commits all that it can before it stops, so a second charge would show.
        for miner in self.miners:
            await miner.stop()
        assert await self.committed(number) == charged
        balance = await self.contract.balance()
        self.market.pass_blocks(close_blocks + 1)
        await JobContract(self.chain, TransactionSender(self.chain, key_of(STRANGER))).refund(number)
        assert await self.contract.balance() - balance == budget - charged

    async def committed(self, number=1):
        return sum(row.committed for row in await read_assignments(self.chain, number))


@asynccontextmanager
async def a_world(folder, pool, program, kind, *, spec=None):
    async with AsyncExitStack() as stack:
        market = Market.start(folder / "chain", spec or market_spec(ask_price=PRICE))
        stack.callback(market.network.engine.close)
        chain = Chain(market)
        transport = await stack.enter_async_context(await requester_transport(chain))
        yield World(stack, folder, pool, program, kind, chain, transport)
