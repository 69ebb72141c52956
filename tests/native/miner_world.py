"""What `test_miner.py` shares with other tests."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from noria._core import MachineFailure
from noria.bindings.access import ChainAccessError
from noria.bindings.typed_data import details_hash, terms_hash
from noria.jail.connections.destinations import AllowList
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.machine import Ended, MachineSettings, Run
from noria.jail.miner.host import Host
from noria.jail.miner.kept import KeptResults
from noria.jail.protocol.calls import FOLDER_BYTES_MAX, FUEL_PER_CORE_SECOND, PROGRAM, Call, pack_header
from noria.jail.protocol.outputs import pack_output
from noria.market.messages import NATIVE_DETAILS, Native, native_digest
from noria.market.miner.storage.uploads import UploadStore
from noria.work.files.manifest import EMPTY_FOLDER, Entry, Folder
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from tests.market.miner.fake_chain import BOSS, ROOT
from tests.market.miner.world import Miner, Requester, a_miner

GIB = 1 << 30
RICH = 10**24
SECOND = FUEL_PER_CORE_SECOND


class FakeRun(Run):
    def __init__(self, call: Call, payload: bytes, spool: Path) -> None:
        super().__init__()
        self.call, self.payload, self.spool = call, payload, spool

    def stop(self) -> None:
        if not self.done():
            super().stop()
            self.settle(MachineFailure("stopped"))

    def end(self, stdout: bytes = b"out", *, file: bytes = b"", milliseconds: int = 1_000) -> None:
        if file:
            self.spool.write_bytes(file)
        folder = Folder([Entry("new", len(file), (blob_id(file),))]) if file else EMPTY_FOLDER
        self.settle(Ended(Status.OK, pack_output(stdout, folder), b"log", milliseconds))


@dataclass
class World:
    """Stands for the machine, the list of members and the clock."""

    cores: int = 2
    pythons: list[str] = field(default_factory=lambda: ["3.12"])
    runs: list[FakeRun] = field(default_factory=list)
    members: set[bytes] = field(default_factory=lambda: {BOSS.address})
    fixed: frozenset[bytes] = frozenset()
    is_unreadable: bool = False
    checks: int = 0
    now: float = 1e9
    gpus: tuple = ()
    has_project: bool = True
    allowed: AllowList = field(default_factory=AllowList)
    installer: Callable | None = None
    miner: Miner = field(init=False)

    def has_command(self, name):
        return name == "true"

    def start(self, owner, call, payload, folder, spool, on_log, gpus, requester, project):
        self.runs.append(FakeRun(call, bytes(payload), spool))
        self.runs[-1].on_log = on_log
        self.runs[-1].folder = folder
        self.runs[-1].gpus = gpus
        self.runs[-1].project = project
        self.runs[-1].requester = requester
        return self.runs[-1]

    def install(self, call, builds, requester, run, held):
        if self.installer is not None:
            self.installer(call, builds, requester, run, held)

    def release(self, owner):
        pass

    async def is_member(self, account):
        self.checks += 1
        if self.is_unreadable:
            raise ChainAccessError("the store is busy")
        return account in self.members

    @asynccontextmanager
    async def host(self, miner):
        folder, room = miner.folder / "native", 20 * GIB
        limits = {"quota_bytes": room, "share_bytes": room, "folder_bytes_max": FOLDER_BYTES_MAX}
        results = KeptResults(folder / "kept", miner.journal, GIB, lambda: self.now)
        await results.open()
        with closing(UploadStore(folder, pinned={}, program_bytes_max=0, durable=False, **limits)) as uploads:
            settings = MachineSettings(
                folder,
                self.cores,
                self.cores * GIB,
                room,
                gpus=self.gpus,
                connections=ConnectionPolicy(self.allowed),
            )
            host = Host(self, settings, uploads, results, self.fixed or self.is_member)
            yield host
            await host.close()

    async def hire(self, job=1, details=NATIVE_DETAILS, **changes):
        terms = {"terms": terms_hash(PROGRAM, details_hash(details)), "public": False, "directed": True}
        self.miner.chain.open(job, program=PROGRAM, cap=RICH, **{"replicas": 1} | terms | changes)
        boss = Requester(self.miner, PROGRAM, job)
        await boss.hello(details=details)
        return boss

    async def run(self, index):
        await self.until(lambda: len(self.runs) > index)
        return self.runs[index]

    async def until(self, check):
        await self.miner.wait_until(check)

    async def next_head(self):
        """Mine a block, and wait until the miner has asked for a member."""
        checks = self.checks
        self.miner.chain.mine()
        await self.until(lambda: self.checks > checks)

    def status(self, name):
        return self.miner.service.native.status()[name]

    def files(self):
        return list((self.miner.folder / "native" / "kept").iterdir())

    async def offer(self, key=BOSS, command="", peer="boss"):
        return await self.miner.ask(Native(key.sign(native_digest(ROOT, "boss")), command), peer)


@pytest.fixture
async def world(tmp_path, pool, pinned):
    made = World()
    async with a_miner(
        tmp_path, pool, pinned, workers=2, start_native=made.host, can_pause=True, is_member=made.is_member
    ) as made.miner:
        yield made


def call(boss, number, *parts, name=None, folder=None, **changes):
    fields = {"cores": 1, "memory_bytes": GIB, "seconds": 60, "command": ("true",)} | changes
    made = Call(nonce=b"%d" % (number if name is None else name), **fields)
    return boss.unit(number, pack_header(made), *parts, limit=made.fuel_limit, folder=folder)


async def settled(world, boss):
    """Approve the offers, and wait until the chain has paid all receipts."""
    async with asyncio.timeout(20):
        while not boss.last.earned == boss.last.committed != "0":
            world.miner.chain.mine()
            await boss.collect(50, flush=True, approvals=boss.approvals(boss.last.offers))
