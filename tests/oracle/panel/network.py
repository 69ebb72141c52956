"""Real reporters on the real hub, in virtual time. Only the transport and the website are in memory."""

import asyncio
import json
from collections import defaultdict
from contextlib import asynccontextmanager, closing
from functools import wraps

from structlog.testing import capture_logs

from noria.bindings.access import MinerContact
from noria.bindings.sending import TransactionSender
from noria.execution.system_contracts import ORACLE_HUB, REPORTER_REGISTRY
from noria.oracle.fetching.page import FetchError, Page
from noria.oracle.hub import calls, views
from noria.oracle.observer import observe
from noria.oracle.panel.guard import SigningGuard
from noria.oracle.panel.protocol import oracle_protocol
from noria.oracle.panel.records import RecordStore
from noria.oracle.panel.reporter import Reporter
from noria.oracle.panel.rounds import collectors
from noria.oracle.panel.signer import enlistment, signer_keys
from noria.oracle.panel.view import PanelView
from noria.oracle.sources.document import build_source
from noria.oracle.sources.staleness import PANEL_FRESHNESS, with_age_limits
from noria.oracle.terms import FeedDefinition, FeedTerms
from noria.primitives.types import NOR
from tests.network.memory import MemoryNetwork
from tests.node.hostile.bounds import BOUNDS, containers
from tests.oracle.chain import MINERS, TEST_ORACLE, oracle_chain, with_miners
from tests.oracle.events import decode_event, topic_of
from tests.virtual_time import run_virtually

BLOCK_SECONDS = 2
GET = [{"url": "https://api.test/price", "path": "$.last"}]
UNLIMITED_PRICE = build_source({"title": "Price", "returns": "number", "decimals": 0, "get": GET})
PRICE = with_age_limits(UNLIMITED_PRICE)
WORD = build_source({"title": "Word", "returns": "text", "get": GET})


def virtual(test):
    @wraps(test)
    def run(**arguments):
        run_virtually(test(**arguments))

    return run


class SharedAccess:
    """The chain of all members. It runs each call once per head, and names peers after their miners."""

    def __init__(self, chain):
        self._chain, self._results, self.moved = chain, {}, {}

    def __getattr__(self, name):
        return getattr(self._chain.access, name)

    async def call(self, to, data, **more):
        key = (self._chain.chain.head.hash, to, data, *more.items())
        if key not in self._results:
            self._results[key] = await self._chain.access.call(to, data, **more)
        return self._results[key]

    async def contact(self, miner):
        return MinerContact(self.moved.get(miner, miner.hex()), ())


class Member:
    """A reporter. Its website shows `value` after `delay` seconds, and is down if that is None."""

    def __init__(self, net, account):
        self.net, self.account, self.peer = net, account, account.address.hex()
        self.key = next(signer_keys(account, net.root))
        self.folder = net.folder / self.peer
        self.value, self.delay, self.clock_offset, self.fetches = 3_000, 0.05, 0, 0
        self.task = self.lacks = None
        self.names_requests = self.drops_stale = True
        self.page_age = 0

    def clock(self):
        return self.net.now() + self.clock_offset

    def start(self):
        net = self.net
        self.transport = net.wire.connect(self.peer)
        self.guard = guard = SigningGuard(self.folder / "signed", net.root, self.clock())
        self.records = RecordStore(self.folder / "records", 1 << 20, self.clock)
        sign = guard.sign

        def watched(key, observation, text):
            statement = sign(key, observation, text)
            net.signed[key.address, observation.question, observation.time].add(statement)
            return statement

        guard.sign = watched
        self.reporter = Reporter(
            net.access,
            self.transport,
            self.account,
            TransactionSender(net.access, self.account),
            observe=self._observe,
            guard=guard,
            records=self.records,
            clock=self.clock,
            is_behind=lambda: False,
            lacking=lambda: asyncio.sleep(0, self.lacks),
        )
        self.task = asyncio.create_task(self.reporter.run())

    async def kill(self):
        if self.task is not None:
            with closing(self.guard), closing(self.records):
                assert self.task.cancel(), self.task.exception()
                await asyncio.wait([self.task])
                await self.transport.close()
            self.task = None

    def answer_with(self, reply: bytes | None):
        """Answer each request with `reply` and do nothing; None never answers."""

        async def answer(request):
            return await asyncio.Future() if reply is None else reply

        self.transport.serve(self.net.protocol.name, answer)

    @property
    def status(self):
        return self.reporter.status()

    async def _observe(self, source, args, time, priority, rank, request):
        request = request if self.names_requests else None
        freshness = PANEL_FRESHNESS if self.drops_stale else None
        return await observe(source, args, time, self._fetch, None, request=request, freshness=freshness)

    async def _fetch(self, url, headers):
        self.fetches += 1
        await asyncio.sleep(self.delay)
        if self.value is None:
            raise FetchError("connection", "the site is down")
        return Page(
            url,
            200,
            int(self.clock()),
            bytes(32),
            json.dumps({"last": self.value}).encode(),
            age=self.page_age,
        )


class PanelNetwork:
    """Blocks come only while a test waits for them."""

    def __init__(self, chain, folder, size):
        self.chain, self.folder, self.root = chain, folder, chain.genesis_root
        self.access, self.protocol = SharedAccess(chain), oracle_protocol(self.root)
        self.wire = MemoryNetwork((), [self.protocol])
        self.members = [Member(self, account) for account in MINERS[:size]]
        self.signed = defaultdict(set)
        self.outsider = self.wire.connect("outsider")
        self.view = PanelView(self.access, self.outsider, None, self.now)
        self.set_time(chain.now())

    def now(self):
        return self._offset + asyncio.get_running_loop().time()

    def set_time(self, seconds):
        self._offset = seconds - asyncio.get_running_loop().time()

    async def blocks(self, count=1):
        for _ in range(count):
            time = (int(self.now()) // BLOCK_SECONDS + 1) * BLOCK_SECONDS
            await asyncio.sleep(time - self.now() + 0.01)
            await self.chain.chain.mine(time)
            await asyncio.sleep(0.01)

    async def until(self, condition, blocks=20):
        for _ in range(blocks):
            if condition():
                return
            await self.blocks()
        assert condition(), [member.status for member in self.members[:2]]

    async def run(self, work):
        """Make blocks until a coroutine ends."""
        task = asyncio.create_task(work)
        await self.until(task.done)
        return task.result()

    async def events(self, kind, first=0):
        logs = await self.access.logs([ORACLE_HUB, REPORTER_REGISTRY], [[topic_of(kind)]], first, 2**62)
        return [decode_event(log) for log in logs]

    async def next(self, kind, blocks=20):
        """Return the first new event of a kind, which must come within so many blocks."""
        for _ in range(blocks):
            await self.blocks()
            if found := await self.events(kind, self.chain.chain.head.number):
                return found[0]
        raise AssertionError(f"no {kind.__name__} in {blocks} blocks: {self.members[0].status}")

    async def send(self, data, value=0):
        await self.run(TransactionSender(self.access, self.chain.keys[0]).send_call(ORACLE_HUB, data, value))

    async def open(self, every=10, heartbeat=600, money=100 * NOR, source=PRICE):
        feed = FeedDefinition(source.name, b"", FeedTerms(every, heartbeat, 100, 3_600, decimals=0))
        await self.send(calls.open_call(feed), money)
        return feed

    async def ask(self, source=PRICE):
        """Return a new request before any member has its page."""
        await self.send(calls.ask_call(source.name, b"", 100_000), NOR)
        return (await views.read_open_requests(self.access))[-1]

    async def skip_terms(self, terms=1):
        """Let the clocks leap to the second epoch of a later term."""
        calendar = await views.read_calendar(self.access)
        self.set_time(calendar.term_start(calendar.term(self.chain.now()) + terms) + calendar.epoch_seconds)

    def show(self, value, members=None):
        for member in members or self.members:
            member.value = value

    def collectors(self, question, time):
        members = {member.key.address: member for member in self.members}
        return [members[signer] for signer in collectors(list(members), (question, time))]


@asynccontextmanager
async def panel_network(folder, size=31, *, drawn=True, oracle=TEST_ORACLE, **fields):
    """Run reporters. At the end, none may have signed twice or met an unexpected error."""
    fields = with_miners(size) | fields
    async with oracle_chain(folder / "chain", 0, oracle, automine=False, **fields) as chain:
        for source in (PRICE, WORD):
            await chain.publish(source.terms, source.data)
        if drawn:
            for miner in MINERS[:size]:
                await chain.transact(miner, *await enlistment(chain.access, miner), REPORTER_REGISTRY)
            await chain.next_panel()
        net = PanelNetwork(chain, folder, size)
        try:
            with capture_logs() as logs:
                for member in net.members:
                    member.start()
                await net.blocks()
                yield net
            assert [line for line in logs if line["log_level"] == "error"] == []
            assert all(len(statements) == 1 for statements in net.signed.values())
            reporter = net.members[0].reporter
            for name, owner, length in containers(reporter, reporter.links.local.__self__):
                assert length <= BOUNDS[name](owner, None), name
        finally:
            for member in net.members:
                await member.kill()
