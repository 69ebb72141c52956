"""Real miners, contracts and simulated enclaves in the test's process, with a tap on every message."""

import asyncio
import threading
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from noria import EnclaveRule, Executor
from noria.account.providers.rpc_access import ChainFacts
from noria.account.wallet import Wallet
from noria.attestation.identities import report_data
from noria.attestation.quotes import KINDS
from noria.attestation.simulator import SimulatedMachine
from noria.bindings.access import Head, MinerContact
from noria.bindings.attestation_registry import ATTESTATION_REGISTRY, register_call
from noria.bindings.market.views import read_rules
from noria.bindings.sending import TransactionSender
from noria.chain.certificates.work_archive import WorkArchive
from noria.client.job import thread as job_thread
from noria.client.job.setup import Connected
from noria.execution.spec.forks import ENCLAVES
from noria.market.messages import (
    Attestation,
    decode_answer,
    decode_request,
    encode_message,
    endorsement_digest,
)
from noria.market.miner.context import MinerContext
from noria.market.miner.contract_client import MinerContracts
from noria.market.miner.payment.batch_archive import BatchArchive
from noria.market.miner.service import MinerService
from noria.market.miner.storage.journal import open_journal
from noria.market.miner.storage.uploads import UploadStore
from noria.market.miner.units import ReceiptSigner
from noria.market.protocol import work_protocol
from noria.work.folders import compiled_folder
from noria.work.units.receipts import WeightRules
from noria.work.workers import WorkerPool
from tests.client.network_world import UNIT_FUEL_MAX, WorldAccess
from tests.client.runtime import python_runtime
from tests.contracts.market import PRICE, REQUESTER, Market, key_of, market_spec
from tests.contracts.network import GENESIS_SECONDS, address
from tests.enclave.enclaves import simulated_enclave
from tests.market.chains import EngineAccess
from tests.network.memory import MemoryNetwork

BONDED, UNBONDED = 0, 4
"""The accounts that run enclaves. Accounts 1 to 3 are bonded miners whose nodes are offline."""
SIMULATED = EnclaveRule(simulated=True)
WAIT_SECONDS = 120


class Access(EngineAccess):
    """A chain for several threads. Each transaction makes a block."""

    url = "memory:"
    facts: ChainFacts
    lock = threading.Lock()

    async def send(self, raw):
        with self.lock:
            return await super().send(raw)

    async def wait_head(self, after, timeout_seconds):
        deadline = time.monotonic() + timeout_seconds
        while self.market.block <= after and time.monotonic() < deadline:
            await asyncio.sleep(0.02)
        return await self.head()

    def block_now(self, number):
        engine = self.market.network.engine
        if (found := engine.canonical_hash(number)) is None:
            return None
        return Head(number, found, engine.header(found).timestamp, 1)

    async def block(self, number):
        return self.block_now(number)

    async def contact(self, miner):
        return MinerContact(
            str([address(number) for number in range(10)].index(miner)), ("/ip4/127.0.0.1/tcp/1",)
        )

    async def close(self):
        pass


class Tap:
    """The requester's transport. `EnclaveWorld.host` handles each request on the miners' loop."""

    peer_id = "requester"
    agent = ""
    """The agent string of every miner."""

    def __init__(self, world):
        self.world = world

    def peers(self):
        return [SimpleNamespace(peer=str(number), agent=self.agent) for number in range(10)]

    async def request(self, peer, protocol, data, *, timeout_seconds=None):
        world = self.world
        world.frames.append(data)
        world.requests.append((int(peer), request := decode_request(data)))
        handled = asyncio.run_coroutine_threadsafe(world.host(int(peer), request), world.loop)
        answer = encode_message(await asyncio.wrap_future(handled))
        world.frames.append(answer)
        return answer

    async def close(self):
        pass

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        pass


class EnclaveWorld:
    """A chain and its miners. Replace `host` to make them hostile; `forward` is the honest behaviour."""

    def __init__(
        self, folder: Path, has_fork: bool = True, change_spec=lambda spec: spec, science=None
    ) -> None:
        self.folder, self.runtime = folder, python_runtime()
        self.science, runtimes = science, [self.runtime, *filter(None, [science])]
        self.programs = {each.program_id: each.path for each in runtimes}
        spec = replace(market_spec(), programs=tuple(self.programs))
        if has_fork:
            spec = replace(spec, forks=((ENCLAVES, 0),), simulated_enclaves=True)
        self.market = Market.start(folder / "chain", change_spec(spec))
        self.market.network.extend(slot=int(time.time() - GENESIS_SECONDS) // spec.parameters.slot_seconds)
        self.access = Access(self.market)
        self.access.facts = WorldAccess({each.name: each.program_id for each in runtimes}).facts
        self.recent = self.access.block_now(self.market.block)
        self.market.pass_blocks(1)
        offered = self.attestation(UNBONDED)
        names = ("signer", "seal_key", "block_number", "quote", "collateral")
        call = register_call(
            **{name: getattr(offered, name) for name in names}, ask_price=PRICE + 1, peer="4"
        )
        if has_fork:
            self.market.network.send_data(UNBONDED, ATTESTATION_REGISTRY, call, gas=5_000_000)
        self.protocol = work_protocol(self.access.genesis_root)
        self.network = MemoryNetwork([], [self.protocol], delay=(0, 0))
        self.transport = self.network.connect(Tap.peer_id)
        self.loop, self.stack = asyncio.new_event_loop(), AsyncExitStack()
        self.enclaves: dict[int, Any] = {}
        self.miners: dict[int, MinerService] = {}

    def attestation(
        self, number, *, endorser=None, issued=None, lifetime=30 * 86400, block=None, named=(), **machine
    ):
        """Make up a miner's attestation. `named` changes what the quote names, and `machine` its hardware."""
        simulated, block = SimulatedMachine(**{"seed": address(number)} | machine), block or self.recent
        keys = {"signer": b"s" * 20, "seal_key": b"k" * 32}
        true = {"genesis_root": self.access.genesis_root, "miner": address(number), "block_hash": block.hash}
        quote = simulated.quote(report_data(**true | keys | dict(named)))
        return Attestation(
            kind=KINDS.index(simulated.kind),
            block_number=block.number,
            quote=quote,
            collateral=simulated.collateral(issued, lifetime_seconds=lifetime),
            signature=key_of(number if endorser is None else endorser).sign(endorsement_digest(quote)),
            **keys,
        )

    async def start_miner(self, number: int) -> None:
        key, root, stack = key_of(number), self.access.genesis_root, self.stack
        folder, programs = self.folder / f"miner-{number}", self.programs
        science = self.science and self.science.path
        folder.mkdir()
        self.enclaves[number] = await stack.enter_async_context(
            simulated_enclave(folder, key, root, science=science, recent_block=lambda: self.recent)
        )
        journal = await open_journal(folder / "journal.sqlite", root, key.address)
        stack.push_async_callback(journal.close)
        uploads = UploadStore(
            folder / "jobs", quota_bytes=1 << 30, pinned=programs, program_bytes_max=1, durable=False
        )
        stack.callback(uploads.close)
        work = WorkArchive(folder / "work", durable=False)
        signer = ReceiptSigner(root, key, b"secret", lambda _: WeightRules(UNIT_FUEL_MAX, 256 << 10))
        context = MinerContext(
            access=self.access,
            chain=MinerContracts(self.access, TransactionSender(self.access, key)),
            journal=journal,
            uploads=uploads,
            archive=BatchArchive(journal, uploads, work, signer),
            pool=stack.enter_context(WorkerPool(1, cache=compiled_folder())),
            workers=1,
            signer=signer,
            domain=self.market.domain,
            rules=await read_rules(self.access),
            pinned=frozenset(programs),
            enclave=self.enclaves[number],
        )
        service = self.miners[number] = MinerService(
            context, self.network.connect(str(number)), self.protocol.name
        )
        await service.start()
        stack.push_async_callback(service.stop)

    async def forward(self, number, request):
        return decode_answer(
            await self.transport.request(str(number), self.protocol.name, encode_message(request))
        )

    def run(self, work):
        """Run a coroutine on the miners' loop."""
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(900)

    def keys_sent(self) -> list[bytes]:
        return [request.data for _, request in self.requests if getattr(request, "kind", "") == "key"]

    def install(self, monkeypatch: pytest.MonkeyPatch, home: Path) -> "EnclaveWorld":
        """Connect the executors and commands of one test to this world."""
        self.host, self.frames, self.requests = self.forward, [], []

        def returning(value):
            async def stand_in(*_):
                return value

            return stand_in

        @asynccontextmanager
        async def connected(node):
            yield self.access

        monkeypatch.setattr(Connected, "transport", returning(Tap(self)))
        monkeypatch.setattr(job_thread, "connect", returning(Connected(self.access)))
        monkeypatch.setattr(job_thread, "open_wallet", lambda: Wallet(key_of(REQUESTER)))
        for name in ("watch_finality", "close_orphaned_jobs"):
            monkeypatch.setattr(job_thread, name, returning(None))
        for module in ("noria.cli.job.commands", "noria.cli.enclave.listing"):
            monkeypatch.setattr(f"{module}.requester_access", connected)
        monkeypatch.setenv("NORIA_JOBS", str(home / "jobs.sqlite"))
        return self


@contextmanager
def enclave_world(folder: Path, miners: tuple[int, ...], **options: Any) -> Iterator[EnclaveWorld]:
    world = EnclaveWorld(folder, **options)
    thread = threading.Thread(target=world.loop.run_forever, daemon=True)
    thread.start()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("noria.enclave.supervisor.RESTART_SECONDS", (0.01, 0.01))
        try:
            for number in miners:
                world.run(world.start_miner(number))
            yield world
        finally:
            world.run(world.stack.aclose())
            world.run(world.loop.shutdown_default_executor())
            world.loop.call_soon_threadsafe(world.loop.stop)
            thread.join(WAIT_SECONDS)
            world.loop.close()
            world.market.network.engine.close()


@contextmanager
def confidential(*numbers: int, **options: Any) -> Iterator[Executor]:
    """An executor for these miners, or for all. Its fuel limit spares most tests a local worker."""
    rule = EnclaveRule(simulated=True, miners=map(address, numbers)) if numbers else SIMULATED
    executor = Executor(**{"confidential": rule, "progress": False, "fuel_limit": 10**10} | options)
    try:
        yield executor
    except BaseException:
        executor.shutdown(stop_running=True)
        raise
    executor.shutdown()
