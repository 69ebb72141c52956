"""In-memory miners, honest or faulty, and a fake chain that holds a job's money."""

import asyncio
import itertools
from collections import deque
from collections.abc import Awaitable, Callable, Hashable
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec

from noria.bindings.access import CallReverted, Head, MinerContact
from noria.bindings.market.values import ChainAssignment, Job, JobState
from noria.bindings.typed_data import Domain, approval_digest, session_digest, signer_of, voucher_digest
from noria.market.compression import deflate_if_smaller, inflate
from noria.market.inline_folders import unpack_inline
from noria.market.messages import (
    FOLDER_MISSING,
    FOLDER_REFUSED,
    INLINE_BYTES_MAX,
    LEAN_INLINE_BYTES_MAX,
    NO_ROOM,
    PIECE_BYTES_MAX,
    VERSION,
    Approval,
    Ask,
    BatchOffer,
    BlobPart,
    Collect,
    Collected,
    Deflated,
    Detach,
    Detached,
    Failure,
    Hello,
    Order,
    Ordered,
    Piece,
    ProveOutput,
    Put,
    PutChunks,
    Quote,
    Read,
    ReadChunks,
    Refused,
    Result,
    ResultCommitment,
    Stored,
    Tailed,
    TailLogs,
    Unit,
    Welcome,
    decode_request,
    encode_message,
    missing_bits,
    possession_proof,
)
from noria.market.requester.errors import FundingUnknown, NotFunded, OpeningOverdue
from noria.market.requester.job_contract import JobPlan, OpenedJob
from noria.market.requester.units import WorkUnit, make_part
from noria.market.requester.verification.claim_checks import ClaimRules, receipt_commitment
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.network.errors import DialFailed, PeerNotConnected, RequestRefused, RequestTimeout
from noria.network.peers import PeerId, PeerInfo
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, ZERO_ADDRESS, ZERO_HASH, Address, Hash32, Wei
from noria.work.files.manifest import Folder, folder_program
from noria.work.files.source import FolderSource
from noria.work.units.batches import build_batch
from noria.work.units.ids import ProgramId, blob_id, program_id, unit_id
from noria.work.units.receipts import Receipt, Status, WeightRules
from noria.work.workers import Outcome, ProgramSource
from tests.releases import OWN
from tests.work.files.folders import raw_output

PROGRAM = program_id(b"a program")
ROOT = Hash32(blake3(b"a chain"))
DOMAIN = Domain(4_242, ROOT)
UNIT_FUEL_MAX = 200_000_000
RULES = ClaimRules(WeightRules(UNIT_FUEL_MAX, 256 << 10), pinned=True, public=True, output_bytes_max=64 << 20)
PRICE = 1_000_000
HEAVY_FUEL = 450_000_000
PROTOCOL = "/noria/test/work/1"


def truth(data: bytes, fuel_limit: int, files: bytes | None = None) -> Outcome:
    """Return the correct outcome of a fake unit. With `files`, it returns their hash in a file."""
    if files is not None:
        outcome = truth(data, fuel_limit)
        output = raw_output(outcome.output, [(b"hash", blake3(files))])
        return replace(outcome, output=output) if outcome.status is Status.OK else outcome
    fuel = 1_000_000 + 1_000 * len(data)
    if data.startswith(b"heavy"):
        fuel += HEAVY_FUEL
    if data.startswith(b"endless") or fuel > fuel_limit:
        return Outcome(Status.OUT_OF_FUEL, b"", b"", fuel_limit, 0.001)
    if data.startswith(b"long"):
        return Outcome(Status.OK, data * (INLINE_BYTES_MAX // len(data) + 2), b"a log", fuel, 0.001)
    return Outcome(Status.OK, blake3(data), b"a log", fuel, 0.001)


def content_of(source: FolderSource | None) -> bytes | None:
    return None if source is None else b"".join(map(source.read, source.folder.chunks))


def key_of(number: int) -> PrivateKey:
    return PrivateKey(blake3(b"key %d" % number))


@dataclass
class Behaviour:
    """A miner's behaviour; honest by default."""

    lie: Callable[[Outcome, bytes], Outcome] | None = None
    change_result: Callable[[Result], Result] | None = None
    change_offer: Callable[[BatchOffer], BatchOffer] | None = None
    delay_seconds: float = 0.0
    answers: bool = True
    dies_after: int | None = None
    fails_machine: bool = False
    workers: int = 4
    is_vague: bool = False
    window: int = 100
    signs_with: PrivateKey | None = None
    offers_every: int = 8
    shows_unasked: bool = False
    resigns: bool = False
    tells_running: bool = False
    run: Callable[..., Awaitable[Outcome]] | None = None
    store: Path | None = None
    """A folder for chunks. With it, `run` also gets a unit's folder."""
    program: ProgramId = PROGRAM
    pinned: bool = True
    last_first: bool = False
    """Release held results in reverse order."""
    releases: bool = True
    demands: int = 0
    """Wei demanded on top of the next result's price."""
    fuel_limit_max: int = 2**45
    sends_logs: bool = True
    takes_folders: bool = True
    room_bytes: int = 1 << 30
    """Room for the folders of one assignment's unreleased units."""
    chunk_seconds: float = 0.0
    loses: Callable[[], bool] = bool
    """Whether to lose a chunk while a unit runs."""
    weighs_folders: bool = False
    """Whether to claim weight for units with a folder or a runtime."""
    runtime: ProgramSource | None = None
    """The runtime that units may name. Without one, the miner refuses all."""
    preparing_answers: float = 0


@dataclass
class Entry:
    unit: Unit
    data: bytes
    outcome: Outcome | None = None
    nonce: bytes = bytes(32)
    seal: bytes | None = None
    sealed: bool = False
    opened: bool = False
    result: Result | None = None
    task: asyncio.Task[None] | None = None


class FakeMiner:
    """One miner's node with all its assignments. Its agent string names its `release`."""

    release = OWN
    has_public_job = True
    """`FakeChain` sets this when it opens a job. Only the units of a public one carry weight."""

    def __init__(self, number: int, behaviour: Behaviour | None = None, release: str = "") -> None:
        self.release = release or self.release
        self.key = key_of(number)
        self.behaviour = behaviour or Behaviour()
        self.peer = PeerId(f"12D3Koo{number}")
        self.is_up = True
        self.assignments: dict[tuple[int, int], FakeAssignment] = {}
        self.requests = 0
        self.chunks: dict[bytes, bytes] = {}
        self.uploads: list[bytes] = []
        """The id of every chunk that has arrived, in an upload or in an order."""

    @property
    def agent(self) -> str:
        return f"noria/v{self.release}/linux"

    @property
    def address(self) -> Address:
        return self.key.address

    async def handle(self, data: bytes, session_key: Address, peer: str) -> bytes:
        self.requests += 1
        request = decode_request(data)
        if not isinstance(request, Deflated):
            return encode_message(await self.respond(request, session_key, peer))
        answer = encode_message(await self.respond(decode_request(inflate(request.data)), session_key, peer))
        deflated = deflate_if_smaller(answer)
        return answer if deflated is None else encode_message(Deflated(request.job, request.k, deflated))

    async def respond(self, request, session_key: Address, peer: str):
        if isinstance(request, Ask):
            is_vague = self.behaviour.is_vague
            workers = 1 if is_vague else self.behaviour.workers
            return Quote(VERSION, self.address, str(PRICE), workers, 0, 0, is_vague=is_vague)
        assignment = self.assignments.get((request.job, request.k))
        if isinstance(request, Hello):
            digest = session_digest(DOMAIN, request.job, request.k, peer)
            if signer_of(digest, request.signature) != session_key:
                raise RequestRefused("wrong-signature: not the session key")
            if assignment is None:
                assignment = self.assignments[request.job, request.k] = self.open_assignment(request)
            assignment.session_key = session_key
            return assignment.welcome()
        if assignment is None:
            raise RequestRefused("no-session: say hello")
        match request:
            case Put(kind="runtime"):
                return self.put_runtime(request)
            case Put():
                return await self.put(assignment, request)
            case PutChunks():
                await asyncio.sleep(self.behaviour.chunk_seconds)
                for chunk in request.chunks:
                    self.store(chunk)
                return Stored(0, True)
            case Order():
                return assignment.order(request)
            case Collect():
                return assignment.lean(await assignment.collect(request), request.seen)
            case Read():
                return assignment.read(request)
            case ReadChunks():
                return Piece(b"".join(map(assignment.read_chunk, request.chunks)))
            case ProveOutput():
                return Piece(possession_proof(self.address, assignment.outputs[request.number]))
            case TailLogs() if self.behaviour.sends_logs:
                return Tailed([])
            case TailLogs():
                raise RequestRefused("not-member: only members get live logs")
            case Detach():
                return Detached()
        raise AssertionError(f"the fake miner does not know {request}")

    def open_assignment(self, hello: Hello) -> "FakeAssignment":
        return FakeAssignment(self, hello.job, hello.k)

    async def put(self, assignment: "FakeAssignment", put: Put) -> Stored:
        is_chunk = any(put.blob in each.chunks for each in assignment.folders.values())
        if is_chunk:
            await asyncio.sleep(self.behaviour.chunk_seconds)
        # A piece waits briefly for those before it.
        for _ in range(50):
            if put.offset > len(assignment.blobs.get(put.blob, b"")):
                await asyncio.sleep(0.1)
        if put.kind == "folder":
            return assignment.put_folder(put)
        stored = assignment.put(put)
        if is_chunk and stored.complete:
            assert self.store(bytes(assignment.blobs.pop(put.blob))) == put.blob
        return stored

    def store(self, chunk: bytes) -> bytes:
        name = blob_id(chunk)
        self.chunks[name] = chunk
        self.uploads.append(name)
        return name

    def put_runtime(self, put: Put) -> Stored:
        if self.behaviour.runtime is None or put.blob != self.behaviour.runtime.id:
            raise RequestRefused("runtime-refused: this miner's owner has not installed it")
        self.behaviour.preparing_answers -= 1
        return Stored(0, self.behaviour.preparing_answers < 0)

    def is_gone(self) -> bool:
        return not self.is_up

    def forget(self) -> None:
        """Restart and lose all unreleased units."""
        for assignment in self.assignments.values():
            assignment.units.clear()
            assignment.blobs.clear()
            assignment.folders.clear()


class FakeAssignment:
    def __init__(self, miner: FakeMiner, job: int, k: int) -> None:
        self.miner, self.job, self.k = miner, job, k
        self.session_key = ZERO_ADDRESS
        self.units: dict[int, Entry] = {}
        self.results: dict[int, Result] = {}
        self.failures: dict[int, Failure] = {}
        self.blobs: dict[bytes, bytearray] = {}
        self.folders: dict[bytes, Folder] = {}
        self.outputs: dict[int, bytes] = {}
        self.held: deque[Entry] = deque()
        self.receipts: list[Receipt] = []
        self.offers: list[BatchOffer] = []
        self.approved: list[Approval] = []
        self.unbatched: list[Receipt] = []
        self.next_index = 0
        self.earned = 0
        self.allowed = 0
        self.ran = 0
        self.wake = asyncio.Event()
        self.collects = 0
        self.tasks: set[asyncio.Task[None]] = set()

    def welcome(self) -> Welcome:
        behaviour = self.miner.behaviour
        known = sorted({*self.units, *self.results})
        return Welcome(
            self.miner.address,
            behaviour.workers,
            behaviour.window,
            self.next_index,
            str(self.earned),
            "0",
            known,
        )

    def put(self, put: Put) -> Stored:
        blob = self.blobs.setdefault(put.blob, bytearray())
        if put.offset <= len(blob):
            blob += put.data[len(blob) - put.offset :]
        return Stored(len(blob), len(blob) == put.size)

    def put_folder(self, put: Put) -> Stored:
        if not self.miner.behaviour.takes_folders:
            raise RequestRefused(f"{FOLDER_REFUSED}: it takes no files")
        if not (stored := self.put(put)).complete:
            return stored
        folder = Folder.parse(bytes(self.blobs[put.blob]))
        if reason := self.room_problem(folder):
            raise RequestRefused(f"{reason}: the quota is {self.miner.behaviour.room_bytes}")
        self.folders[folder.id] = folder
        return Stored(put.size, True, missing_bits(folder.chunks, folder.chunks.keys() - self.miner.chunks))

    def room_problem(self, folder: Folder) -> str:
        held = [self.folders[each.unit.folder] for each in self.units.values() if each.unit.folder]
        sizes = {chunk: size for each in (folder, *held) for chunk, size in each.chunks.items()}
        if folder.size > self.miner.behaviour.room_bytes:
            return FOLDER_REFUSED
        return NO_ROOM if sum(sizes.values()) > self.miner.behaviour.room_bytes else ""

    def files(self, unit: Unit) -> bytes | None:
        """Return the content of a unit's folder, or raise `KeyError`."""
        if unit.folder is None:
            return None
        return b"".join(self.miner.chunks[chunk] for chunk in self.folders[unit.folder].chunks)

    def sources(self, unit: Unit) -> list[FolderSource]:
        if unit.folder is None or (store := self.miner.behaviour.store) is None:
            return []
        folder = self.folders[unit.folder]
        places = {chunk: (store / chunk.hex(), 0) for chunk in folder.chunks}
        for chunk, (path, _) in places.items():
            if not path.exists():
                path.write_bytes(self.miner.chunks[chunk])
        return [FolderSource(folder, places)]

    def put_inline(self, unit: Unit) -> None:
        source = unpack_inline(unit.files, unit.folder)
        self.folders[source.folder.id] = source.folder
        for chunk in source.folder.chunks.keys() - self.miner.chunks:
            self.miner.store(source.read(chunk))

    def folder_problem(self, unit: Unit) -> str:
        if unit.folder is not None and not self.miner.behaviour.takes_folders:
            return FOLDER_REFUSED
        try:
            self.files(unit)
        except KeyError:
            return FOLDER_MISSING
        return "" if unit.folder is None else self.room_problem(self.folders[unit.folder])

    def has_program(self) -> bool:
        behaviour = self.miner.behaviour
        return (
            behaviour.pinned or program_id(bytes(self.blobs.get(behaviour.program, b""))) == behaviour.program
        )

    def order(self, order: Order) -> Ordered:
        if order.allow is not None:
            self.allow(int(order.allow.total), order.allow.signature)
        refused = []
        if not self.has_program():
            return Ordered([Refused(unit.number, "program", "put it first") for unit in order.units])
        for unit in order.units:
            if unit.number in self.units or unit.number in self.results:
                continue
            if unit.fuel_limit > self.miner.behaviour.fuel_limit_max:
                refused.append(Refused(unit.number, "fuel-limit"))
                continue
            assert unit.runtime is None or self.miner.behaviour.preparing_answers < 0
            if unit.files is not None and self.miner.behaviour.takes_folders:
                self.put_inline(unit)
            if reason := self.folder_problem(unit):
                refused.append(Refused(unit.number, reason))
                continue
            parts = []
            for part in unit.parts:
                if isinstance(part, BlobPart):
                    blob = self.blobs.get(part.blob)
                    if blob is None or blob_id(bytes(blob)) != part.blob:
                        refused.append(Refused(unit.number, "blob-missing"))
                        break
                    parts.append(bytes(blob))
                else:
                    parts.append(part.data)
            else:
                entry = self.units[unit.number] = Entry(unit, b"".join(parts), sealed=unit.sealed)
                task = entry.task = asyncio.get_running_loop().create_task(self.run(entry))
                self.tasks.add(task)
                task.add_done_callback(self.tasks.discard)
        self.release()
        return Ordered(refused)

    def allow(self, total: int, signature: bytes) -> None:
        assert signer_of(voucher_digest(DOMAIN, self.job, self.k, total), signature) == self.session_key
        # Orders and polls carry vouchers and may overtake each other, so a miner keeps the highest.
        self.allowed = max(self.allowed, total)

    async def run(self, entry: Entry) -> None:
        behaviour = self.miner.behaviour
        await asyncio.sleep(behaviour.delay_seconds)
        self.ran += 1
        if behaviour.dies_after is not None and self.ran > behaviour.dies_after:
            self.miner.is_up = False
            return
        if self.units.get(entry.unit.number) is not entry:
            return
        if behaviour.fails_machine:
            del self.units[entry.unit.number]
            self.failures[entry.unit.number] = Failure(entry.unit.number, "machine", "no memory")
            self.wake.set()
            return
        if entry.unit.folder is not None and behaviour.loses():
            self.miner.chunks.pop(next(iter(self.folders[entry.unit.folder].chunks)), None)
        if self.folder_problem(entry.unit) == FOLDER_MISSING:
            del self.units[entry.unit.number]
            self.failures[entry.unit.number] = Failure(entry.unit.number, FOLDER_MISSING)
            self.wake.set()
            return
        if behaviour.run is None:
            outcome = truth(entry.data, entry.unit.fuel_limit, self.files(entry.unit))
        else:
            try:
                named = {"runtime": behaviour.runtime} if entry.unit.runtime else {}
                outcome = await behaviour.run(
                    entry.data, entry.unit.fuel_limit, *self.sources(entry.unit), **named
                )
            except asyncio.CancelledError:
                return
            if self.units.get(entry.unit.number) is not entry:
                return
        if behaviour.lie is not None:
            outcome = behaviour.lie(outcome, entry.data)
        entry.outcome = outcome
        if entry.sealed:
            entry.nonce = blake3(b"nonce %d" % entry.unit.number)
            entry.seal = receipt_commitment(self.receipt(entry, 0), Hash32(entry.nonce))
        if not entry.sealed or entry.opened or behaviour.shows_unasked:
            self.held.append(entry)
            self.release()
        self.wake.set()

    def receipt(self, entry: Entry, index: int) -> Receipt:
        outcome = entry.outcome
        assert outcome is not None
        program, folder = entry.unit.runtime or self.miner.behaviour.program, entry.unit.folder
        program = program if folder is None else folder_program(program, self.folders[folder].id)
        return Receipt(
            genesis_root=ROOT,
            job=self.job,
            k=self.k,
            miner=self.miner.address,
            index=index,
            unit_id=unit_id(program, blob_id(entry.data), entry.unit.fuel_limit),
            output_id=blob_id(outcome.output),
            status=outcome.status,
            fuel=outcome.fuel,
            weight=outcome.fuel if self.carries_weight(entry) else 0,
        )

    def carries_weight(self, entry: Entry) -> bool:
        behaviour = self.miner.behaviour
        pinned = behaviour.pinned and (
            not (entry.unit.folder or entry.unit.runtime) or behaviour.weighs_folders
        )
        return RULES.weight.carries_weight(
            fuel_limit=entry.unit.fuel_limit,
            input_bytes=len(entry.data),
            pinned=pinned,
            public=self.miner.has_public_job,
        )

    def release(self) -> None:
        behaviour = self.miner.behaviour
        while self.held and behaviour.releases:
            entry = self.held[0]
            receipt = self.receipt(entry, self.next_index)
            price = receipt.fuel * PRICE
            if self.earned + price > self.allowed:
                return
            self.held.popleft()
            self.next_index += 1
            self.earned += price
            outcome = entry.outcome
            assert outcome is not None
            number = entry.unit.number
            self.units.pop(number, None)
            self.outputs[number] = outcome.output
            result = Result(
                number=number,
                index=receipt.index,
                status=int(receipt.status),
                fuel=receipt.fuel,
                weight=receipt.weight,
                output_id=receipt.output_id,
                nonce=entry.nonce,
                output=outcome.output if len(outcome.output) <= INLINE_BYTES_MAX else None,
                output_bytes=len(outcome.output),
                log=outcome.log,
                milliseconds=1,
                signature=(behaviour.signs_with or self.miner.key).sign(receipt.leaf().hash),
            )
            if behaviour.change_result is not None:
                result = behaviour.change_result(result)
                if behaviour.resigns:
                    changed = replace(receipt, index=result.index)
                    result = msgspec.structs.replace(
                        result, signature=self.miner.key.sign(changed.leaf().hash)
                    )
            self.results[number] = result
            self.receipts.append(receipt)
            self.unbatched.append(receipt)
            if len(self.unbatched) >= behaviour.offers_every:
                self.offer()
            self.wake.set()

    def offer(self) -> None:
        if not self.unbatched:
            return
        made = build_batch(self.unbatched).commitment
        self.unbatched = []
        offer = BatchOffer(made.root, made.first_index, made.count, made.fuel, made.weight)
        if self.miner.behaviour.change_offer is not None:
            offer = self.miner.behaviour.change_offer(offer)
        self.offers.append(offer)

    async def collect(self, collect: Collect) -> Collected:
        self.collects += 1
        mine = self.collects
        self.wake.set()
        for number in collect.taken:
            self.results.pop(number, None)
            self.failures.pop(number, None)
        for number in collect.open:
            entry = self.units.get(number)
            if entry is not None and entry.sealed and not entry.opened:
                entry.opened = True
                if entry.outcome is not None:
                    (self.held.appendleft if self.miner.behaviour.last_first else self.held.append)(entry)
        for number in collect.cancel:
            cancelled = self.units.pop(number, None)
            if cancelled is not None:
                if cancelled in self.held:
                    self.held.remove(cancelled)
                self.failures[number] = Failure(number, "cancelled")
                if cancelled.task is not None:
                    cancelled.task.cancel()
        if collect.allow is not None:
            self.allow(int(collect.allow.total), collect.allow.signature)
        for approval in collect.approvals:
            for offer in [each for each in self.offers if each.root == approval.root]:
                digest = approval_digest(DOMAIN, self.job, self.k, offer)
                assert signer_of(digest, approval.signature) == self.session_key
                self.offers.remove(offer)
                self.approved.append(approval)
        self.release()
        if collect.flush:
            self.offer()
        loop = asyncio.get_running_loop()
        end = loop.time() + collect.wait_milliseconds / 1000
        told = collect.flush or bool(self.offers)
        while mine == self.collects and not (self.news() or told) and loop.time() < end:
            self.wake.clear()
            try:
                async with asyncio.timeout_at(end):
                    await self.wake.wait()
            except TimeoutError:
                break
        if mine != self.collects:
            return self.answer(empty=True)
        return self.answer()

    def news(self) -> bool:
        seals = any(entry.seal is not None and not entry.opened for entry in self.units.values())
        return bool(self.results or self.failures or self.needed() or (seals and not self.told_seals()))

    def told_seals(self) -> bool:
        return all(getattr(entry, "told", False) for entry in self.units.values() if entry.seal is not None)

    def needed(self) -> int:
        if not self.held:
            return 0
        return self.earned + self.receipt(self.held[0], 0).fuel * PRICE + self.miner.behaviour.demands

    def answer(self, *, empty: bool = False) -> Collected:
        seals = []
        if not empty:
            for number, entry in self.units.items():
                if entry.seal is not None and not entry.opened:
                    seals.append(ResultCommitment(number, entry.seal))
                    entry.completions = True  # type: ignore[attr-defined]
        return Collected(
            results=[] if empty else list(self.results.values())[:200],
            seals=seals,
            failures=[] if empty else list(self.failures.values())[:200],
            running=len(self.units) if self.miner.behaviour.tells_running else 0,
            queued=0,
            held=len(self.held),
            needed=str(self.needed()),
            earned=str(self.earned),
            offers=[] if empty else self.offers[:10],
            committed="0",
            paid="0",
        )

    def lean(self, answer: Collected, seen) -> Collected:
        """Leave out the results that the client is downloading, and the outputs that are worth a request."""
        results = [
            msgspec.structs.replace(each, output=None) if each.output_bytes > LEAN_INLINE_BYTES_MAX else each
            for each in answer.results
            if each.number not in seen
        ]
        return msgspec.structs.replace(answer, results=results)

    def read(self, read: Read) -> Piece:
        data = self.outputs[read.number] if read.chunk is None else self.read_chunk(read.chunk)
        return Piece(data[read.offset : read.offset + (read.size or PIECE_BYTES_MAX)])

    def read_chunk(self, chunk: bytes) -> bytes:
        raise RequestRefused("malformed: only the results of native units have chunks")


class FakeNetwork:
    """A requester's transport that routes requests to fake miners by peer id."""

    def __init__(self, miners: list[FakeMiner], session_key: Address) -> None:
        self.peer_id = PeerId("12D3KooRequester")
        self.session_key = session_key
        self._miners = {miner.peer: miner for miner in miners}
        self.connected: set[PeerId] = set()

    def peers(self) -> list[PeerInfo]:
        return [
            PeerInfo(peer, "", (), True, self._miners[peer].agent, (), 0.0, None, 0.0)
            for peer in self.connected
            if self._miners[peer].is_up
        ]

    def disconnect(self, peer: PeerId) -> None:
        self.connected.discard(peer)

    async def dial(self, address: str) -> PeerId:
        peer = PeerId(address.split("/")[2])
        if any(info.peer == peer for info in self.peers()):
            raise DialFailed("it is connected, or being dialled already")
        miner = self._miners.get(peer)
        if miner is None or not miner.is_up:
            raise DialFailed(f"{address}: connection refused")
        self.connected.add(peer)
        return peer

    async def request(
        self, peer: PeerId, protocol: str, data: bytes, *, timeout_seconds: float | None = None
    ) -> bytes:
        miner = self._miners[peer]
        if not miner.is_up:
            self.connected.discard(peer)
            raise PeerNotConnected("the peer is gone")
        await asyncio.sleep(0)
        if not miner.behaviour.answers:
            await asyncio.sleep(min(timeout_seconds or 0.05, 0.05))
            raise RequestTimeout("no answer in time")
        work = asyncio.ensure_future(miner.handle(data, self.session_key, self.peer_id))
        while not work.done():
            await asyncio.wait([work], timeout=0.02)
            if miner.is_gone():
                self.connected.discard(peer)
                work.cancel()
                raise PeerNotConnected("the peer is gone")
        return work.result()


@dataclass
class FakeChain:
    """A fake `JobContract` that produces a block whenever a caller waits for one."""

    miners: list[FakeMiner]
    requester: Address = field(default_factory=lambda: key_of(1_000).address)
    money: int = 100 * NOR
    block: int = 10
    stored: Job | None = None
    rows: list[ChainAssignment] = field(default_factory=list)
    spare: list[FakeMiner] = field(default_factory=list)
    calls: list[str] = field(default_factory=list)
    refuses: set[str] = field(default_factory=set)
    block_seconds: float = 0.005
    takes_openings: bool = True
    """If false, no block ever includes an opening."""
    overdue_seconds: float | None = None
    """Time after which the sender of an opening gives up."""
    wages: bool = True
    confirmation_wait_seconds: int = 0
    allowance: int = 0
    """What the wallet's sponsor still pays."""
    is_sponsor_up: bool = True
    access = None
    turn = nullcontext

    async def fund(self, amount: int) -> Wei:
        if (missing := amount - self.money) > 0:
            self._called("fund")
            if not self.is_sponsor_up:
                raise FundingUnknown("the sponsor is off")
            if missing > self.allowance:
                raise NotFunded("the allowance is too small")
            self.allowance -= missing
            self.money += missing
        return Wei(self.money)

    async def has_wages(self) -> bool:
        return self.wages

    async def assign_within(self) -> int:
        return 1024 if self.wages else 64

    async def balance(self) -> Wei:
        return Wei(self.money)

    async def nonce(self) -> int:
        return 3

    def _called(self, name: str) -> None:
        self.calls.append(name)
        if name in self.refuses:
            raise CallReverted(f"{name} is refused here")

    async def open(self, plan: JobPlan, session_key: Address) -> OpenedJob:
        self._called("open")
        if self.money < plan.budget:
            raise NotFunded("too little")
        if not self.takes_openings:
            await asyncio.sleep(3_600 if self.overdue_seconds is None else self.overdue_seconds)
            raise OpeningOverdue("no block has taken it; it may still come")
        self.money -= plan.budget
        await asyncio.sleep(self.block_seconds)
        self.block += 1
        for miner in (*self.miners, *self.spare):
            miner.has_public_job = plan.public
        self.stored = Job(
            number=7,
            state=JobState.OPEN,
            requester=self.requester,
            session_key=session_key,
            terms=ZERO_HASH,
            opened_block=self.block,
            closing_block=0,
            miners=plan.miners,
            assignments=0,
            replicas=plan.replicas,
            public=plan.public,
            directed=False,
            max_price=plan.max_price,
            free=Wei(plan.budget),
            share=plan.share,
            deadline=plan.deadline,
            developer=plan.developer or ZERO_ADDRESS,
            royalty=0,
        )
        return OpenedJob(7, self.block)

    async def find(self, opened: OpenedJob, session_key: Address) -> Job | None:
        return await self.job(opened.number) or self.stored

    async def is_hired(self, assignment: ChainAssignment, session_key: Address) -> bool:
        return True

    async def job(self, number: int) -> Job | None:
        return self.stored if self.stored is not None and self.stored.number == number else None

    async def assignments(self, number: int) -> list[ChainAssignment]:
        return list(self.rows)

    @property
    def job_now(self) -> Job:
        assert self.stored is not None
        return self.stored

    def _draw(self, miner: FakeMiner, share: int) -> None:
        job = self.job_now
        if share > job.free:
            raise CallReverted("not so much is free")
        row = ChainAssignment(
            job=job.number,
            k=len(self.rows),
            miner=miner.address,
            price=PRICE,
            cap=Wei(share),
            committed=Wei(0),
            next_index=0,
        )
        self.rows.append(row)
        self.stored = replace(job, free=Wei(job.free - share), assignments=len(self.rows))

    async def assign(self, number: int, *, is_certain: bool = False) -> None:
        self._called("assign")
        for miner in self.miners[: self.job_now.miners]:
            self._draw(miner, self.job_now.share)
        self.stored = replace(self.job_now, state=JobState.ASSIGNED)

    async def extend(self, number: int, share: int) -> None:
        self._called("extend")
        if not self.spare:
            raise CallReverted("no miner")
        self._draw(self.spare.pop(0), share)

    async def raise_cap(self, number: int, k: int, amount: int) -> None:
        self._called("raise_cap")
        await asyncio.sleep(self.block_seconds)
        if amount > self.job_now.free:
            raise CallReverted("not so much is free")
        self.rows[k] = replace(self.rows[k], cap=Wei(self.rows[k].cap + amount))
        self.stored = replace(self.job_now, free=Wei(self.job_now.free - amount))

    async def top_up(self, number: int, amount: int) -> None:
        self._called("top_up")
        self.money -= amount
        self.stored = replace(self.job_now, free=Wei(self.job_now.free + amount))

    async def close(self, number: int, session_key: Address | None = None) -> None:
        self._called("close")
        self.stored = replace(self.job_now, state=JobState.CLOSING, closing_block=self.block)

    async def refund(self, number: int, session_key: Address | None = None) -> None:
        self._called("refund")

    async def head(self) -> Head:
        return Head(self.block, ZERO_HASH, self.block, 1)

    async def wait_head(self, after: int, timeout_seconds: float) -> Head:
        await asyncio.sleep(self.block_seconds)
        self.block += 1
        return await self.head()

    async def contact(self, miner: Address) -> MinerContact | None:
        found = next(each for each in (*self.miners, *self.everybody) if each.address == miner)
        return MinerContact(found.peer, (f"/dns/{found.peer}/tcp/30400",))

    everybody: list[FakeMiner] = field(default_factory=list)


class TruthfulRuns:
    """Local execution without a sandbox."""

    def __init__(self) -> None:
        self.runs = 0

    async def is_ready(self) -> bool:
        return True

    async def run(self, input: bytes, fuel_limit: int, folder: FolderSource | None = None) -> Outcome:
        self.runs += 1
        await asyncio.sleep(0)
        return truth(input, fuel_limit, content_of(folder))


class UninstalledRuns(TruthfulRuns):
    """Local execution that must install its program first, and so probes no call."""

    async def is_ready(self) -> bool:
        return False


class TrackedUnit:
    """A submitted unit that records its callbacks."""

    def __init__(
        self,
        data: bytes,
        *,
        fuel_limit: int = 100_000_000,
        shared: bytes = b"",
        long_limit: int | None = None,
        kind: Hashable = None,
        folder: FolderSource | None = None,
        runtime: ProgramSource | None = None,
    ) -> None:
        self.future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self.completions = 0
        self.started = 0
        self.is_wanted = True
        parts = (make_part(shared, is_shared=True), make_part(data)) if shared else (make_part(data),)
        self.unit = WorkUnit(
            ProgramId(Hash32(PROGRAM)) if runtime is None else runtime.id,
            parts,
            fuel_limit,
            on_result=self._settled,
            on_error=self._failed,
            on_start=self._started,
            long_limit=long_limit,
            kind=kind,
            folder=folder,
            runtime=runtime,
            on_retry=lambda settled: self.attempts.append(settled),
        )
        self.attempts: list[VerifiedResult] = []
        self.expected = truth(shared + data, long_limit or fuel_limit, content_of(folder))

    def _settled(self, settled: Any) -> None:
        self.completions += 1
        self.future.set_result(settled)

    def _failed(self, error: Exception) -> None:
        self.completions += 1
        self.future.set_exception(error)
        self.future.exception()

    def _started(self) -> bool:
        self.started += 1
        return self.is_wanted


numbers = itertools.count(1)
