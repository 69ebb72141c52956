"""Clients that come and go, with real miners, contracts and transports. A call returns its nonce."""

import asyncio
import sqlite3
import time
from contextlib import asynccontextmanager, contextmanager, nullcontext
from dataclasses import replace

from noria.bindings.market.views import read_job, read_job_count
from noria.inference.models.store import ModelStore
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND, PROGRAM, Call, pack_header
from noria.jail.protocol.outputs import split_output
from noria.market.requester.lifecycle.warnings import MachineTrouble, NetworkTrouble
from noria.market.requester.units import WorkUnit, make_part
from noria.native.detached.book import OrderBook
from noria.native.detached.context import DetachedContext
from noria.native.detached.hiring import DetachedOpener
from noria.native.detached.runner import DetachedRunner
from noria.native.matchmaking.search import MinerOffer, NativeSearch, NoNativeOffer
from noria.native.matchmaking.software import SoftwareSurvey
from noria.network.errors import PeerNotConnected
from tests.contracts.market import REQUESTER, key_of
from tests.inference.streaming.world import PRICE, Miner
from tests.market.lifecycle.world import ACCOUNT, GIB
from tests.market.requester.sinks import sink_for
from tests.native import miner_world

LIMIT = FUEL_PER_CORE_SECOND * PRICE
"""The price of a call's whole limit, which is one second."""
COST = LIMIT // 100
DAY = 86_400


class Machine(miner_world.World):
    """Ends as many calls as `allowance` says, each after a hundredth of its limit."""

    allowance = 0
    commands = ("true",)
    padding = b""
    file = b""

    def __init__(self, cores):
        super().__init__(cores=cores, fixed=frozenset({ACCOUNT}))
        self.finished = []

    def has_command(self, name):
        return name in self.commands

    def start(self, *arguments, **options):
        run = super().start(*arguments, **options)
        self.finish(0)
        return run

    def finish(self, count=10**6):
        self.allowance += count
        for run in self.runs:
            if self.allowance and not run.done():
                self.allowance -= 1
                self.finished.append(run.call.nonce)
                run.end(run.call.nonce + self.padding, file=self.file, milliseconds=10)


class Cable:
    """A transport that can be unplugged."""

    def __init__(self, transport):
        self._transport = transport
        self.is_plugged = True

    def __getattr__(self, name):
        return getattr(self._transport, name)

    async def request(self, *arguments, **options):
        if self.is_plugged:
            answer = await self._transport.request(*arguments, **options)
            if self.is_plugged:
                return answer
        raise PeerNotConnected("unplugged")


class DyingDatabase:
    """Fails for good at a moment. Each write has two: just before it, and just after it."""

    def __init__(self, book, moment):
        self._book = book
        self._database = book._database
        self._left = moment
        book._database = self

    def _pass(self, moments):
        self._left -= moments
        if self._left < 0:
            raise self._book._failure(sqlite3.OperationalError("database or disk is full"))

    @contextmanager
    def transaction(self):
        self._pass(1)
        with self._database.transaction() as connection:
            yield connection
        self._pass(1)

    def query(self, statement, *values):
        self._pass(not statement.startswith("select"))
        rows = self._database.query(statement, *values)
        self._pass(not statement.startswith("select"))
        return rows


class Client:
    def __init__(self, group, budget, patience, connect=()):
        world = group.world
        self.connect = connect
        self.group = group
        self.cable = Cable(world.transport)
        self.book = OrderBook(group.folder)
        self.units = {}
        self.results = {}
        self.errors = {}
        survey = SoftwareSurvey(lambda miner, command: self.search.offer_of(miner, command))
        context = DetachedContext(
            chain=world.contract,
            transport=self.cable,
            journal=world.journal,
            book=self.book,
            warn=sink_for({NetworkTrouble: group.warnings, MachineTrouble: group.warnings}),
            folder="sweep",
            survey=survey,
            ask_offer=lambda miner: self.search.offer_of(miner, ""),
        )
        config = replace(world._config(0), tops_up=group.tops_up)
        config = replace(config, patience=patience, plan=replace(config.plan, budget=budget))

        def note(miner, _, software):
            survey.note(miner, software)

        self.search = NativeSearch(world.chain, self.cable, key_of(REQUESTER), connect, note)
        hiring = DetachedOpener(
            context=context,
            config=config,
            seconds=DAY,
            ask=self._ask,
            choose=self._choose,
            fund=self._fund,
            renew=self.search.renew,
        )
        self.runner = DetachedRunner(hiring, nullcontext)

    async def _fund(self, budget):
        self.group.budgets.append(budget)

    async def _choose(self, units):
        offers, _ = await self._ask(units[0], [each.address for each in self.group.miners])
        return offers, units[0]

    async def _ask(self, work, miners):
        answers = {miner: await self.search.offer_of(miner, "") for miner in miners}
        problems = {miner: each.reason for miner, each in answers.items() if isinstance(each, NoNativeOffer)}
        return {
            miner: MinerOffer(PRICE, answers[miner]) for miner in miners if miner not in problems
        }, problems

    def submit(self, names, payload=b"code" * 500, **fields):
        for name in names:
            call = Call(1, GIB, 1, b"%d" % name, ("true",), is_resumable=True, connect=self.connect)
            self.units[name] = WorkUnit(
                PROGRAM,
                (make_part(pack_header(call)), make_part(payload, is_shared=True)),
                call.fuel_limit,
                on_result=lambda result, name=name: self.results.update({name: result}),
                on_error=lambda error, name=name: self.errors.update({name: error}),
                **fields,
            )
            self.runner.add(self.units[name])

    @property
    def held(self):
        return self.runner.job and self.runner.job.view().detached

    async def until(self, check):
        try:
            await until(check)
        except TimeoutError:
            raise AssertionError((self.errors, self.runner.job and self.runner.job.view())) from None

    async def can_leave(self):
        await self.until(lambda: self.held and self.held.can_leave)

    async def is_kept_by(self, words):
        await self.until(lambda: self.held and words in self.held.obstacle)

    async def ended(self):
        await self.until(lambda: len(self.results) + len(self.errors) == len(self.units))

    async def has_all(self):
        await self.ended()
        assert not self.errors
        assert all(int(split_output(each.output)[0]) == name for name, each in self.results.items())


async def until(check):
    async with asyncio.timeout(60):
        while not check():
            await asyncio.sleep(0.02)


class Group:
    def __init__(self, world):
        self.world = world
        self.folder = world.folder / "book"
        self.miners = world.miners
        self.machines = []
        self.warnings = []
        self.budgets = []
        self.tops_up = False
        self.skipped_seconds = 0
        self.final_block = None
        head = world.chain.head
        blocks = {}

        async def timely_head():
            found = replace(await head(), timestamp=int(time.time()) + self.skipped_seconds)
            blocks[found.number] = found
            return found

        async def block(number):
            return blocks.get(number)

        async def finalised_number():
            return world.market.block if self.final_block is None else self.final_block

        world.chain.head = timely_head
        world.chain.block = block
        world.chain.finalised_number = finalised_number

    async def start(self, *cores):
        for number, count in enumerate(cores):
            machine = Machine(count)
            miner = Miner(self.world, number, ModelStore(), GIB, False, start_native=machine.host)
            self.machines.append(machine)
            self.miners.append(miner)
            self.world._stack.push_async_callback(miner.stop)
            await miner.start()

    @asynccontextmanager
    async def client(
        self, names=(), *, budget=10 * LIMIT, patience=300.0, collects=False, connect=(), **options
    ):
        client = Client(self, budget, patience, connect)
        client.runner.collects = collects
        client.submit(names, **options)
        running = asyncio.create_task(client.runner.run())
        try:
            yield client
        finally:
            await client.runner.close()
            await running
            client.book.close()

    async def detach(self, names, **options):
        async with self.client(names, **options) as client:
            await client.can_leave()
        return client.held

    async def collect(self, names, **options):
        self.finish()
        async with self.client(names, **options) as client:
            await client.has_all()
        return client.results

    async def stop(self, index):
        await self.miners[index].service.commit_before_stop()
        await self.miners[index].stop()

    def finish(self):
        for machine in self.machines:
            machine.finish()

    def sides(self):
        """Return the miners' own state of the latest job."""
        return [list(each.service._assignments)[-1].assignment for each in self.miners]

    async def released(self, count):
        await until(lambda: sum(len(each.results) for each in self.sides()) == count)

    def pass_deadline(self):
        self.skipped_seconds += DAY + 60
        self.world.chain.mine()

    async def state(self, number=1):
        return (await read_job(self.world.chain, number)).state.name

    async def charged(self):
        """Return for how many calls the chain has charged, once the miners have committed all."""
        await asyncio.gather(*(each.service.commit_before_stop() for each in self.miners))
        assert not self.world.journal.bans(self.world.chain.genesis_root)
        jobs = range(1, await read_job_count(self.world.chain) + 1)
        return sum([await self.world.committed(number) for number in jobs]) / COST
