"""A miner on an in-memory chain that runs submitted scripts in real jails, without a group."""

from __future__ import annotations

import asyncio
import time
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass, field

import pytest

from noria.bindings.typed_data import details_hash, terms_hash
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.driver import hosting, supervisor, support, terms
from noria.jail.machine import Machine, MachineSettings
from noria.jail.miner.host import Host
from noria.jail.miner.kept import KeptResults
from noria.jail.packages import Packages
from noria.jail.protocol.calls import FOLDER_BYTES_MAX, PROGRAM, Call, pack_header
from noria.market.messages import (
    NATIVE_DETAILS,
    AskScript,
    Detach,
    Native,
    Order,
    native_digest,
    script_digest,
)
from noria.market.miner import replay
from noria.market.miner.storage.uploads import UploadStore
from noria.native.driver.account import make_grant
from tests.market.miner.fake_chain import BOSS, MINER, ROOT, SESSION
from tests.market.miner.folder_uploads import upload
from tests.market.miner.world import Requester, a_miner
from tests.native.jails import require_jail, source_of
from tests.native.miner_world import GIB, RICH, World

NAME = terms.driver_name(SESSION.address)
PLACE = "/home/ada/project"
WITHOUT_ACCOUNT = """
import sys, types
sys.modules["noria.native.driver.client"] = types.SimpleNamespace(enter=lambda: None)
"""


@dataclass
class HostWorld(World):
    """Also stands for the purse. `ahead_seconds` moves the host's clock."""

    places: int = 1
    storage_bytes: int = GIB
    ahead_seconds: float = 0
    purse: int = 0
    channels: dict = field(default_factory=dict)
    machine: Machine = field(init=False)

    async def balance(self, account):
        return self.purse

    async def nonce(self, account):
        return 0

    async def search_job(self, owner, session, **_):
        jobs = [await self.miner.chain.job(number) for number in self.miner.chain.state.jobs]
        return next((job for job in jobs if job.session_key == session), None)

    @property
    def folder(self):
        return self.miner.folder / "native" / terms.HOST_FOLDER / BOSS.address.hex() / NAME

    @asynccontextmanager
    async def host(self, miner):
        folder = miner.folder / "native"
        limits = {"quota_bytes": GIB, "share_bytes": GIB, "folder_bytes_max": FOLDER_BYTES_MAX}
        results = KeptResults(folder / "kept", miner.journal, GIB, time.time)
        await results.open()
        (folder / "network").mkdir(0o755, exist_ok=True)
        entry = "members.example.org:30400"
        network = support.DriverNetwork(folder / "network", entry, ConnectionPolicy.parse(entry))
        settings = MachineSettings(
            folder / "machine",
            1,
            2 * GIB,
            self.storage_bytes,
            niceness=0,
            reserve_bytes=1,
            conda_channels=self.channels,
        )
        own = hosting.HostTerms(folder / terms.HOST_FOLDER, self.places, MINER.address, ROOT, self.is_member)
        with (
            closing(UploadStore(folder, pinned={}, program_bytes_max=0, durable=False, **limits)) as uploads,
            closing(Machine(settings, Packages(folder / "packages", GIB))) as self.machine,
        ):
            host = Host(self.machine, settings, uploads, results, self.is_member)
            drivers = hosting.Drivers(own, self.machine, network, self, self.clock)
            await drivers.open()
            host.add_drivers(drivers)
            yield host
            await drivers.close()
            await host.close()

    def clock(self):
        return time.time() + self.ahead_seconds

    async def order(
        self,
        script,
        files=None,
        *,
        job=1,
        session=SESSION,
        grant=None,
        start=("sh", "-c"),
        keeps_files=False,
        further_env=(),
        data=b"",
        **changes,
    ):
        """Order a shell script as a driver. Return the requester, and the refusal if there is one."""
        private = {"public": False, "directed": True, "replicas": 1, "session_key": session.address}
        agreed = terms_hash(PROGRAM, details_hash(NATIVE_DETAILS))
        self.miner.chain.open(job, program=PROGRAM, cap=RICH, terms=agreed, **private)
        boss = Requester(self.miner, PROGRAM, job, key=session)
        await boss.hello(details=NATIVE_DETAILS)
        await self.miner.ask(Detach(job, 0))
        source = source_of(files or {"data": b"sent"}, self.miner.folder / f"sent-{job}")
        await upload(boss, source)
        grant = grant or make_grant(BOSS, ROOT, MINER.address, session.address, 0, int(self.clock()) + 3600)
        fields = {
            "command": (*terms.COMMAND, *start, script),
            "env": (
                *further_env,
                (terms.GRANT_VARIABLE, terms.encode_grant(grant)),
                (terms.KEEP_VARIABLE, "1" * keeps_files),
                (terms.KEY_VARIABLE, "5ec2e7" * 8),
            ),
            "driver": terms.driver_name(session.address),
            "memory_bytes": GIB // 4,
            "seconds": 3720,
            "input_bytes": len(data),
        } | changes
        made = Call(**{"cores": 1, "nonce": b"", "folder": PLACE} | fields)
        unit = boss.unit(
            0, *filter(None, (pack_header(made), data)), limit=made.fuel_limit, folder=source.folder.id
        )
        answer = await self.miner.ask(Order(job, 0, [unit], boss.voucher(RICH)))
        return boss, answer.refused[0].message if answer.refused else ""

    async def script(self, action, path="", offset=0, *, key=BOSS, name=NAME, paths=()):
        signature = key.sign(script_digest(ROOT, "laptop"))
        return await self.miner.ask(AskScript(signature, name, action, path, offset, paths), "laptop")

    async def state(self):
        return (await self.script("state")).state

    async def log(self):
        return (await self.script("log")).data.decode()

    async def eventually(self, read, check):
        async with asyncio.timeout(60):
            while not check(found := await read()):
                await asyncio.sleep(0.02)
        return found

    async def ended(self):
        return await self.eventually(self.state, lambda state: state.phase == "ended")

    async def printed(self, text, count=1):
        return await self.eventually(self.log, lambda log: log.count(f"\n{text}\n") >= count)

    async def scripts(self):
        request = Native(BOSS.sign(native_digest(ROOT, "boss")))
        return await self.miner.ask(request)


@pytest.fixture
async def world(tmp_path, pool, pinned, monkeypatch):
    require_jail()
    made = HostWorld()
    stub = tmp_path / "sitecustomize.py"
    stub.write_text(WITHOUT_ACCOUNT)
    stub.chmod(0o644)
    entries = {**support.own_entries(), stub.name: stub}
    monkeypatch.setattr(support, "own_entries", lambda: entries)
    monkeypatch.setattr(hosting, "search_job", HostWorld.search_job)
    monkeypatch.setattr(hosting, "read_assignment", lambda _, *at: made.miner.chain.assignment(*at))
    monkeypatch.setattr(hosting, "LOOK_SECONDS", 0.05)
    monkeypatch.setattr(supervisor, "POLL_SECONDS", 0.02)
    monkeypatch.setattr(replay, "LOOK_SECONDS", 0.01)
    # The whole file system may be busy with other tests.
    monkeypatch.setattr(supervisor.DriverFolder, "sync", lambda _: None)
    async with a_miner(
        tmp_path, pool, pinned, start_native=made.host, can_pause=True, is_member=made.is_member
    ) as made.miner:
        yield made
