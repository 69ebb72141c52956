"""Real hosts with real jails in one process, and an owner who deploys a small server to them."""

import asyncio
import json
import secrets
import sys
import time
from contextlib import asynccontextmanager
from functools import partial

import msgspec

from noria.bindings.members import is_member, vouch
from noria.hosting import messages as hosting
from noria.hosting.host.events import Timing
from noria.hosting.host.service import Host
from noria.hosting.hub.calls import app_id
from noria.hosting.services import messages as wire
from noria.hosting.services.host.consent import Consents, ServiceMachine
from noria.hosting.services.host.intervals import ServiceIntervals
from noria.hosting.services.host.server import ServiceServer
from noria.hosting.services.pipe.client import PipeClient
from noria.hosting.services.settings import SERVICE, ServiceSettings
from noria.hosting.services.tickets import TicketAudience, sign_ticket
from noria.hosting.version import CHUNK_BYTES, SETTINGS, Settings, Update
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.machine import MachineSettings
from noria.jail.mounts.view import View
from noria.node.services.market_access import FinalAccess
from noria.primitives.concurrency.background import stop_tasks
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import blob_id
from tests.hosting.chain import OWNER, hosting_chain
from tests.hosting.cluster import Cluster
from tests.native.jails import require_jail
from tests.network.memory import MemoryNetwork

NAME = "notes"
ORIGIN = "http://notes.localhost:8088"
PYTHON = f"3.{sys.version_info[1]}"
FAST = ServiceIntervals(
    tick=0.02, check=0.05, copy=3600, restart=0.05, grace=2, membership=0.1, poll=0.5, opening=30
)
BRISK = Timing(silence=3)
STEADY = Timing(silence=8)
"""A restarted leader keeps its seat, and soon has a new promise."""
SERVER = """
import json, os, socket, socketserver, sqlite3, struct, time

def database():
    db = sqlite3.connect("app.db", timeout=60, isolation_level=None)
    db.execute("PRAGMA synchronous = OFF")
    return db

kept = database()
kept.execute("PRAGMA journal_mode = WAL")
kept.execute("CREATE TABLE IF NOT EXISTS rows (name, filler)")

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        word, _, rest = self.rfile.readline().decode().strip().partition(" ")
        answer = None
        if word == "add":
            database().execute("INSERT INTO rows VALUES (?, randomblob(3000))", (rest,))
        elif word == "rows":
            assert database().execute("PRAGMA integrity_check").fetchall() == [("ok",)]
            answer = [name for (name,) in database().execute("SELECT name FROM rows")]
        elif word == "read":
            answer = open(rest).read() if os.path.exists(rest) else None
        elif word == "burn":
            end = time.thread_time() + float(rest)
            while time.thread_time() < end:
                pass
        elif word == "echo":
            while data := self.rfile.read1():
                self.wfile.write(data)
            return
        elif word == "reset":
            self.request.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            return os.close(self.request.detach())
        elif word == "exit":
            os._exit(3)
        self.wfile.write(json.dumps(answer).encode())

socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("127.0.0.1", 8000), Handler).serve_forever()
"""


def settings_of(**fields) -> ServiceSettings:
    defaults = {"command": ("python3", "app.py"), "python": PYTHON, "memory_bytes": 512 << 20}
    return ServiceSettings(**defaults | fields)


class Group(Cluster):
    """`reserved` is the memory that each miner's services use.

    `policy_of` gives a miner's connections.
    """

    def __init__(self, folder, chain, timing, intervals, policy_of=None):
        super().__init__(folder, chain, None, timing)
        self.intervals = intervals
        self.policy_of = policy_of or (lambda _: ConnectionPolicy())
        self.service_protocol = wire.service_protocol(chain.access.genesis_root)
        self.network = MemoryNetwork((), (self.protocol, self.service_protocol), delay=(0, 0.001))
        self.owner = self.links()
        self.services = {}
        self.reserved = {}
        self.packages = None
        self.number = 0
        self._service_tasks = {}
        self._pipes = {}
        self._view = View((), (), ())

    def start(self, miner, limit=16):
        key, links, folder = self.chain.miners[miner], self.links(self.peer(miner)), self.folder / miner.hex()

        machine = ServiceMachine(
            MachineSettings(folder, 2, 1 << 30, 64 << 20, niceness=0, connections=self.policy_of(miner)),
            self._view,
            self.packages,
            partial(is_member, links.access),
            partial(self.reserved.__setitem__, miner),
        )
        consents = Consents(miner, links.access, machine, self.intervals.membership)
        self.hosts[miner] = host = Host(
            folder,
            key,
            links,
            FinalAccess(self.chain.access._chain, None),
            self.chain.sender(key),
            None,
            timing=self.timing,
            limit=limit,
            consents=consents.accepts,
            service_timing=self.timing,
        )
        services = ServiceServer(folder, key, host, wire.service_links(links), consents, self.intervals)
        self.services[miner] = services
        links.transport.serve(self.protocol.name, host.answer)
        links.transport.serve(self.service_protocol.name, services.answer)
        self._running[miner] = asyncio.create_task(host.run()), links
        self._service_tasks[miner] = asyncio.create_task(services.run())

    async def stop(self, miner, *, is_clean=False):
        """Stop a host. Unless that `is_clean`, it can tell nobody and takes no last copy."""
        if not is_clean:
            await super().stop(miner)
        await stop_tasks([self._service_tasks.pop(miner)])
        if is_clean:
            await super().stop(miner)
        if pipe := self._pipes.pop(miner, None):
            await pipe.close()

    @property
    def leader(self):
        return self.members()[0]

    def supervisor(self, miner=None):
        return self.services[miner or self.leader].supervisor(app_id(NAME))

    def status(self, miner=None):
        supervisor = self.supervisor(miner)
        return supervisor.status() if supervisor else wire.ServiceStatus("standby")

    async def log(self, miner=None):
        return b"".join(text for *_, text in await self.replica(miner or self.leader).log(0)).decode()

    async def vouch(self, key, yes):
        await vouch(self.chain.sender(next(iter(self.chain.miners.values()))), key.address, yes)

    async def call(self, body, kind, miner=None, key=OWNER, name=NAME):
        digest = hosting.caller_digest(self.chain.access.genesis_root, self.owner.transport.peer_id)
        call = wire.ServiceCall(name, body, key.sign(digest) if key else b"")
        return hosting.decode(await wire.service_links(self.owner).call(miner or self.leader, call), kind)

    async def deploy(self, files=None, state=None, waits=True, **fields):
        """Install a version, and wait until it serves."""
        contents = {
            f"app/{path}": text.encode() for path, text in ({"app.py": SERVER} | (files or {})).items()
        }
        contents[SETTINGS] = msgspec.json.encode(Settings("native"))
        contents[SERVICE] = settings_of(**fields).encode()
        entries = [Entry(path, len(data), (blob_id(data),)) for path, data in contents.items()]
        version = Folder(entries, CHUNK_BYTES, secrets.token_bytes(32))
        chunks = {blob_id(data): data for data in contents.values()}
        leader = self.leader
        for chunk in (await self.ask(leader, hosting.Offer(version.manifest), hosting.Missing)).ids:
            await self.ask(leader, hosting.Chunks((chunks[chunk],)))
        self.number += 1
        update = Update(self.number, version.id, state, is_native=True)
        signed = update.signed((await self.chain.app()).lease, OWNER)
        await self.ask(leader, hosting.Install(signed.encode()))
        await self.until(lambda: self.status().version == self.number)
        if waits:
            await self.serving()

    async def serving(self):
        await self.until(lambda: self.leader in self.hosts and self.status().phase == "running")

    async def restart(self, miner):
        await self.stop(miner)
        self.start(miner)

    async def finish(self, work):
        """Return the result of an owner's work, while the chain makes blocks."""
        task = asyncio.ensure_future(work)
        await self.until(task.done)
        return task.result()

    async def copy(self, stop_seconds=0, session=b""):
        order = wire.TakeCopy(secrets.token_bytes(16), stop_seconds, session)
        while not ((copied := await self.call(order, wire.Copied)).is_done or copied.problem):
            await self.chain.mine()
        return copied.problem

    def order(self, script):
        return wire.Exec(self.status().run, secrets.token_bytes(16), ("sh", "-c", script))

    async def execute(self, order):
        """Return a command's output and its last progress."""
        pieces = []
        deadline = time.monotonic() + 30
        while True:
            assert time.monotonic() < deadline, (pieces, self.status())
            progress = await self.call(msgspec.structs.replace(order, offset=len(pieces)), wire.Progress)
            pieces += progress.output
            if progress.exit_code is not None:
                return b"".join(data for _, data in pieces), progress

    def ticket(self, key=OWNER, now=None, **changes):
        app = self.replica(next(iter(self.hosts))).app
        fields = {"app": app.id, "gateway": self.owner.transport.peer_id, "origin": ORIGIN} | changes
        audience = TicketAudience(self.chain.access.genesis_root, owner=app.owner, **fields)
        return sign_ticket(key, audience, now or time.time())

    def channel(self, ticket=None, miner=None, is_probe=False):
        miner = miner or self.leader
        if miner not in self._pipes:
            links = wire.service_links(self.owner)
            self._pipes[miner] = PipeClient(lambda body: links.call(miner, wire.ServiceCall(NAME, body)))
        opening = wire.Opening(ORIGIN, self.ticket() if ticket is None else ticket, is_probe)
        return self._pipes[miner].open(hosting.encode(opening))

    async def request(self, line, **options):
        channel = self.channel(**options)
        try:
            await channel.write(f"{line}\n".encode())
            answer = b""
            while data := await channel.read():
                answer += data
            return json.loads(answer)
        finally:
            channel.close()


@asynccontextmanager
async def service_group(folder, timing=STEADY, intervals=FAST, policy_of=None, **terms):
    """Run three hosts, with an open application of a member."""
    require_jail()
    async with hosting_chain(folder / "chain", 3, base_fee_per_gas=7) as chain:
        await chain.advance(int(time.time()) - chain.now())
        group = Group(folder, chain, timing, intervals, policy_of)
        try:
            await group.vouch(OWNER, True)
            for miner in chain.miners:
                group.start(miner)
            await group.open(allowed=list(chain.miners), **terms)
            yield group
        finally:
            await asyncio.gather(*map(group.stop, list(group.hosts)))
