"""A miner service on an in-memory chain, and a scripted requester for it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence, Set
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar

import pytest

from noria.bindings.typed_data import (
    Domain,
    sign_approval,
    sign_session,
    sign_voucher,
)
from noria.chain.certificates.work_archive import WorkArchive
from noria.market.messages import (
    VERSION,
    Allow,
    Approval,
    BatchOffer,
    BlobPart,
    BytesPart,
    Collect,
    Collected,
    Hello,
    Order,
    Ordered,
    Piece,
    Put,
    Read,
    Stored,
    Unit,
    Welcome,
    WorkRequest,
    decode_answer,
    encode_message,
)
from noria.market.miner.admission import Declined
from noria.market.miner.confidential import Enclave
from noria.market.miner.context import MinerContext
from noria.market.miner.native import NativeHost
from noria.market.miner.pause import Pause
from noria.market.miner.payment.batch_archive import BatchArchive
from noria.market.miner.runtimes import RuntimeOffers
from noria.market.miner.service import MinerService
from noria.market.miner.storage.journal import MinerJournal, open_journal
from noria.market.miner.storage.uploads import UploadStore
from noria.market.miner.terms import MarketChain
from noria.market.miner.units import ReceiptSigner
from noria.network.peers import PeerId
from noria.network.transport import Request
from noria.primitives.hashes import blake3, keccak256
from noria.primitives.keys import PrivateKey, recover_address
from noria.primitives.types import Hash32
from noria.work.files.manifest import folder_program
from noria.work.units.ids import BlobId, ProgramId, unit_id
from noria.work.units.receipts import Receipt, Status, WeightRules
from noria.work.workers import ProgramSource, WorkerPool
from tests.market.miner.fake_chain import DOMAIN, MINER, PRICE, RULES, SESSION, FakeChain
from tests.network.memory import MemoryNetwork
from tests.work.modules import ECHO, SPIN, place

STRANGER = PrivateKey(keccak256(b"stranger"))
WEIGHT = WeightRules(fuel_limit_max=10**8, input_bytes_max=256 << 10)
PROTOCOL = "/noria/work/1"
FUEL = 10**7
GROUP_COMMIT_SECONDS = 64
T = TypeVar("T")


# ---------------------------------------------------------------- the miner


@dataclass
class Miner:
    """A miner service with its stores, which a test can stop, kill and restart."""

    folder: Path
    chain: Any
    """A `FakeChain`, or another access to a chain if `market` is set."""
    pool: WorkerPool
    programs: dict[ProgramId, Path]
    network: MemoryNetwork
    quota_bytes: int = 64 << 20
    work_bytes: int | None = None
    workers: int = 1
    roots_in_window: Callable[[], Set[Hash32] | None] | None = None
    enclave: Enclave | None = None
    can_pause: bool = False
    key: PrivateKey = MINER
    domain: Domain = DOMAIN
    market: MarketChain | None = None
    start_native: Callable[[Miner], AbstractAsyncContextManager[NativeHost]] | None = None
    gets_logs: Callable[[bytes], Awaitable[bool]] | None = None
    is_member: Callable[[bytes], Awaitable[bool]] | None = None
    cluster: Any = None
    batch_cores: int = 0
    cores_per_member: int | None = None
    is_halted: bool = False
    runtimes: RuntimeOffers = field(default_factory=lambda: RuntimeOffers({}))
    commit_seconds: int | None = None
    """By default a group's interval on the real contracts, and none on a `FakeChain`."""
    steady_commit_seconds: int = 0
    service: MinerService = field(init=False)
    journal: MinerJournal = field(init=False)
    work: WorkArchive = field(init=False)
    uploads: UploadStore = field(init=False)

    async def start(self) -> None:
        root = self.domain.genesis_root
        self.journal = await open_journal(self.folder / "journal.sqlite", root, self.key.address)
        self.uploads = UploadStore(
            self.folder / "deliveries",
            quota_bytes=self.quota_bytes,
            pinned=self.programs,
            program_bytes_max=4 << 20,
            durable=False,
        )
        self.work = WorkArchive(self.folder / "work", durable=False, quota_bytes=self.work_bytes)
        signer = ReceiptSigner(root, self.key, b"secret", lambda _: WEIGHT)
        self.transport = self.network.connect("miner")
        self._stack = AsyncExitStack()
        native = self.start_native and await self._stack.enter_async_context(self.start_native(self))
        usual_seconds = GROUP_COMMIT_SECONDS if self.market else 0
        context = MinerContext(
            access=self.chain,
            chain=self.market or self.chain,
            journal=self.journal,
            uploads=self.uploads,
            archive=BatchArchive(self.journal, self.uploads, self.work, signer),
            pool=self.pool,
            workers=self.workers,
            signer=signer,
            domain=self.domain,
            rules=RULES,
            pinned=frozenset(self.programs),
            commit_seconds=usual_seconds if self.commit_seconds is None else self.commit_seconds,
            steady_commit_seconds=self.steady_commit_seconds,
            clock=lambda: self.chain.times[-1],
            enclave=self.enclave,
            pause=Pause(self.folder) if self.can_pause else None,
            native=native,
            gets_logs=self.gets_logs,
            is_member=self.is_member,
            cluster=self.cluster,
            batch_cores=self.batch_cores,
            cores_per_member=self.cores_per_member,
            is_halted=lambda: self.is_halted,
            runtimes=self.runtimes,
        )
        self.service = MinerService(context, self.transport, PROTOCOL, roots_in_window=self.roots_in_window)
        await self.service.start()

    async def stop(self) -> None:
        await self.service.stop()
        await self._stack.aclose()
        await self.journal.close()
        self.uploads.close()
        await self.transport.close()

    async def restart(self) -> None:
        await self.stop()
        await self.start()

    async def ask(self, message: WorkRequest, peer: str = "boss") -> Any:
        answer = await self.service.answer(Request(PROTOCOL, PeerId(peer), encode_message(message)))
        return decode_answer(answer)

    async def wait_until(self, check: Callable[[], T | None], seconds: float = 20.0) -> T:
        """Poll until `check` returns a true value, without driving the service."""
        end = asyncio.get_running_loop().time() + seconds
        while True:
            found = check()
            if found:
                return found
            assert asyncio.get_running_loop().time() < end, "it did not come about"
            await asyncio.sleep(0.01)


@asynccontextmanager
async def a_miner(
    folder: Path, pool: WorkerPool, programs: dict[ProgramId, Path], chain: Any = None, **changes: Any
) -> AsyncIterator[Miner]:
    """Start a miner with a chain of its own."""
    miner = Miner(folder, chain or FakeChain(), pool, programs, MemoryNetwork((), ()), **changes)
    await miner.start()
    try:
        yield miner
    finally:
        await miner.stop()


# ---------------------------------------------------------------- the requester


@dataclass
class Requester:
    """A requester with one job on one miner. It verifies every response."""

    miner: Miner
    program: ProgramId
    job: int = 1
    k: int = 0
    peer: str = "boss"
    key: PrivateKey = SESSION
    price: int = PRICE
    results: dict[int, Any] = field(default_factory=dict)
    failures: dict[int, str] = field(default_factory=dict)
    seals: dict[int, bytes] = field(default_factory=dict)
    units: dict[int, Unit] = field(default_factory=dict)
    allowed: int = 0
    last: Collected | None = None

    async def hello(self, **changes: Any) -> Welcome:
        signature = sign_session(self.key, self.miner.domain, self.job, self.k, self.peer)
        hello = Hello(VERSION, self.job, self.k, self.program, b"details", signature)
        answer = await self.miner.ask(_changed(hello, changes), self.peer)
        assert isinstance(answer, Welcome)
        return answer

    def voucher(self, total: int) -> Allow:
        self.allowed = max(total, self.allowed)
        return Allow(str(total), sign_voucher(self.key, self.miner.domain, self.job, self.k, total))

    def unit(
        self,
        number: int,
        *parts: bytes | BlobPart,
        limit: int = FUEL,
        sealed: bool = False,
        folder: bytes | None = None,
    ) -> Unit:
        made = [part if isinstance(part, BlobPart) else BytesPart(part) for part in parts]
        unit = Unit(number, limit, list(made), sealed, folder)
        self.units[number] = unit
        return unit

    async def order(self, *units: Unit, voucher: int | None = None) -> list[tuple[int, str]]:
        message = Order(self.job, self.k, list(units), None if voucher is None else self.voucher(voucher))
        answer = await self.miner.ask(message, self.peer)
        assert isinstance(answer, Ordered)
        return [(refused.number, refused.reason) for refused in answer.refused]

    async def collect(self, wait: int = 5_000, *, acknowledge: bool = True, **fields: Any) -> Collected:
        """Poll for results. The next poll acknowledges them."""
        if acknowledge and "taken" not in fields:
            fields["taken"] = [*self.results, *self.failures][-4096:]
        answer = await self.miner.ask(Collect(self.job, self.k, wait, **fields), self.peer)
        assert isinstance(answer, Collected)
        for result in answer.results:
            self._check(result)
            known = self.results.setdefault(result.number, result)
            assert known.index == result.index, "one unit has one receipt"
        self.failures |= {failure.number: failure.reason for failure in answer.failures}
        self.seals |= {seal.number: seal.seal for seal in answer.seals}
        assert int(answer.earned) <= max(self.allowed, 0)
        self.last = answer
        return answer

    async def collect_all(self, count: int, *, seconds: float = 30.0, **fields: Any) -> None:
        async with asyncio.timeout(seconds):
            while len(self.results) < count:
                await self.collect(1_000, **fields)

    def receipt(self, result: Any) -> Receipt:
        unit = self.units[result.number]
        data = b"".join(part.data for part in unit.parts if isinstance(part, BytesPart))
        program = unit.runtime or self.program
        program = program if unit.folder is None else folder_program(program, BlobId(unit.folder))
        return Receipt(
            self.miner.domain.genesis_root,
            self.job,
            self.k,
            self.miner.key.address,
            result.index,
            unit_id(program, BlobId(blake3(b"noria/blob/1" + data)), unit.fuel_limit),
            BlobId(Hash32(result.output_id)),
            Status(result.status),
            result.fuel,
            result.weight,
        )

    def _check(self, result: Any) -> None:
        if any(isinstance(part, BlobPart) for part in self.units[result.number].parts):
            return
        assert recover_address(self.receipt(result).leaf().hash, result.signature) == self.miner.key.address

    def approvals(self, offers: Sequence[BatchOffer]) -> list[Approval]:
        return [
            Approval(offer.root, sign_approval(self.key, self.miner.domain, self.job, self.k, offer))
            for offer in offers
        ]

    async def put(
        self, blob: bytes, data: bytes, kind: str = "input", offset: int = 0, size: int = -1
    ) -> Stored:
        size = len(data) if size < 0 else size
        answer = await self.miner.ask(Put(self.job, self.k, blob, kind, size, offset, data), self.peer)
        assert isinstance(answer, Stored)
        return answer

    async def read(self, number: int, offset: int) -> bytes:
        answer = await self.miner.ask(Read(self.job, self.k, number, offset), self.peer)
        assert isinstance(answer, Piece)
        return answer.data


def _changed(message: Any, changes: dict[str, Any]) -> Any:
    fields = {name: getattr(message, name) for name in message.__struct_fields__}
    return type(message)(**fields | changes)


async def declined(work: Any) -> str:
    """Await a request that must fail, and return its rejection name."""
    with pytest.raises(Declined) as caught:
        await work
    assert str(caught.value).startswith(caught.value.kind + ": ")
    return caught.value.kind


def programs(folder: Path) -> tuple[ProgramSource, ProgramSource]:
    """Build two programs: one echoes its input, and the other burns fuel."""
    return place(folder, ECHO), place(folder, SPIN)
