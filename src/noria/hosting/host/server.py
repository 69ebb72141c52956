"""Answers the calls of gateways, owners and other hosts, each within its rights and limits."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import AsyncExitStack, contextmanager, suppress
from typing import Final

from noria.hosting import machine
from noria.hosting import messages as wire
from noria.hosting.heads import UPDATE_BYTES_MAX, Certificate, Write, signer
from noria.hosting.host import events
from noria.hosting.host.entries import AGE_SECONDS_MAX
from noria.hosting.host.replica import RUN_ERRORS, RUN_SECONDS, Replica
from noria.hosting.host.rescues import RescueFolder
from noria.hosting.host.rules import MALFORMED_UPDATE
from noria.hosting.host.shares import WorkerShares
from noria.hosting.hub.calls import app_id
from noria.hosting.hub.money import BYTE_FUEL
from noria.hosting.messages import Response, Visit
from noria.hosting.start_ups import UNDER_WAY
from noria.hosting.travel import travel_seconds
from noria.hosting.version import Update
from noria.network.errors import Refusal
from noria.network.transport import Request
from noria.primitives.concurrency.background import loop_time
from noria.primitives.concurrency.fair_semaphore import FairSemaphore
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.primitives.types import HASH_BYTES, Address, Hash32
from noria.work.units.ids import BlobId

CLOCK_SECONDS: Final = 30
EARLY_WRITES_MAX: Final = 256
"""Hosts remember only the latest stamps. Writes from the future must leave room for those of the present."""
WRITE_SECONDS: Final = 40.0
OPEN_PER_APP: Final = 64
OPEN_PER_PEER: Final = 24
"""Fewer than the transport allows, so that notes always pass between two hosts."""
OPEN_PER_PEER_AND_APP: Final = 16
SPARE_PER_PEER: Final = 4
"""How many of a peer's requests are reserved for applications that have none open.

Two slow applications can therefore not take them all.
"""
UPLOADS_MAX: Final = 2
"""Each upload or patch holds one of the few threads in which all applications store their heads."""
READS: Final = (b"GET ", b"HEAD ")
"""No other request runs on trial. A visitor could otherwise try passwords, and leave no count of failures."""
WOULD_WRITE: Final = Response(b"This request may change the state.", status=409)
FROZEN: Final = Response(b"This application's budget is used up. Its owner can top it up.", status=402)
EXHAUSTED: Final = Response(b"This application has used its allowance for now. Try later.", status=429)
LINE_FULL: Final = Response(
    b"Nothing was changed: other large requests are under way. Try later.", status=503
)
STOPPED: Final = Response(b"Nothing was changed: the application is being restored. Try later.", status=503)
STOP_ANSWER_SECONDS: Final = 5.0
"""How long the answer to a stop waits for a head. The owner takes a host for silent after twice that."""
UNCONFIRMED: Final = Response(
    b"The hosts have not confirmed this request. It may still take effect.", status=504
)
UPDATING: Final = Response(b"the hosts are still working on the update", status=UNDER_WAY)
WAITING: Final = "a host has failed, and writes wait until it returns or the chain has finally dropped it"
HIDDEN_PROBLEM: Final = "it has a problem that only the application's owner sees"


class OpenRequestLimiter:
    """Limits the open requests of each peer, of each application, and of each pair of the two."""

    def __init__(self) -> None:
        self._open: Counter[object] = Counter()

    @contextmanager
    def take(self, peer: str, app: object) -> Iterator[None]:
        """Hold a place during the block, or raise `Refusal`."""
        spare = SPARE_PER_PEER if self._open[peer, app] else 0
        limits = {peer: OPEN_PER_PEER - spare, app: OPEN_PER_APP, (peer, app): OPEN_PER_PEER_AND_APP}
        if any(self._open[key] >= limit for key, limit in limits.items()):
            raise Refusal("too many open requests: try again later")
        self._open.update(limits.keys())
        try:
            yield
        finally:
            self._open -= Counter(limits.keys())


class HostServer:
    """Answers the calls of hosting's protocol for one host. `replicas` has its applications by their ids."""

    def __init__(
        self,
        genesis_root: Hash32,
        key: PrivateKey,
        replicas: Mapping[Hash32, Replica],
        workers: WorkerShares,
        rescues: RescueFolder,
    ) -> None:
        self._genesis_root = genesis_root
        self._key = key
        self._replicas = replicas
        self._rescues = rescues
        self._places = OpenRequestLimiter()
        self._workers = workers
        self._uploads = FairSemaphore(UPLOADS_MAX)

    async def answer(self, request: Request) -> bytes:
        """Answer a call, or raise `Refusal`."""
        try:
            call = wire.decode(request.data, wire.Call)
            caller = call.caller and signer(wire.caller_digest(self._genesis_root, request.peer), call.caller)
            if caller and isinstance(call.body, wire.GetRescued):
                with self._places.take(request.peer, None):
                    return wire.encode(await self._rescues.answer(app_id(call.name), caller, call.body))
            if (replica := self._replicas.get(app_id(call.name))) is None:
                raise Refusal("this miner does not host the application")
            is_owner = caller == replica.app.owner
            is_host = replica.trusts(caller or None)
            if caller and is_host and isinstance(call.body, wire.Replicate | wire.PackedNote):
                if replica.is_seated:
                    replica.courier(caller).receive(call.body)
                return b""
            if is_host and isinstance(call.body, wire.GetWrite):
                return replica.large_writes.give(call.body)
            # Strangers cannot take the places of the owner and the hosts.
            with self._places.take(request.peer, (call.name, is_owner or is_host)):
                found = await self._answer(replica, call.body, request.peer, is_owner, is_owner or is_host)
            if caller and is_host and isinstance(found, wire.Chunks):
                await _note_supply(replica, caller, found)
            return b"" if found is None else wire.encode(found)
        except wire.MalformedAppMessage as error:
            raise Refusal(str(error)) from None
        except RUN_ERRORS as error:
            reason = (
                str(error)
                if isinstance(error, ValueError)
                else "this host is too busy, or cannot read its files"
            )
            raise Refusal(reason) from error

    async def _answer(
        self, replica: Replica, body: wire.Body, peer: str, is_owner: bool, is_trusted: bool
    ) -> object:
        match body:
            case Visit():
                response = await self._visit(replica, body, peer)
                replica.meter.charge(0 if response.status else BYTE_FUEL * len(response.data), peer)
                return response
            case wire.Report():
                await self._check(replica, body, peer)
                return None
            case wire.GetStatus():
                return await _status(replica, is_trusted)
            case wire.GetChunks(ids) if is_trusted:
                return wire.Chunks(await replica.content.give(ids, pins=True))
            case wire.GetChunks(ids):
                return wire.Chunks(await _publish(replica, ids, peer))
            case wire.GetPatches() if is_trusted:
                async with self._uploads.take(replica.app.id):
                    return wire.Chunks(await replica.content.give_patches(body))
            case wire.GetLogs(after) if is_trusted:
                return wire.Logs(await replica.log(after))
            case wire.Offer(manifest) if is_owner and replica.is_seated:
                async with self._uploads.take(replica.app.id):
                    return wire.Missing(tuple(await replica.content.offer(manifest)))
            case wire.Chunks(chunks) if is_owner and replica.is_seated:
                async with self._uploads.take(replica.app.id):
                    await replica.content.upload(chunks)
                return None
            case wire.Install(update) if is_owner and update:
                # This host could store a longer one, but neither it nor the others could read it.
                if len(update) > UPDATE_BYTES_MAX:
                    raise Refusal(f"an update has at most {UPDATE_BYTES_MAX} bytes")
                return await _install(replica, update)
            case wire.StopWrites() if is_owner:
                return await _stop_writes(replica, body)
        raise Refusal(
            "only the application's owner or its seated hosts may ask this, and only of a seated host"
        )

    async def _visit(self, replica: Replica, visit: Visit, peer: str) -> Response:
        if not (replica.is_seated and replica.roots.update and visit.request):
            raise Refusal("this host has no version of the application to run")
        if Update.decode(replica.roots.update).is_static:
            raise Refusal("a static site runs no requests")
        if replica.is_service:
            raise Refusal("a native service takes its requests through the services' protocol")
        age_max = CLOCK_SECONDS * (3 if visit.at else 1) + travel_seconds(len(visit.request))
        if not -CLOCK_SECONDS <= time.time() - visit.time <= age_max:
            raise Refusal(f"the clocks of the gateway and the host differ by more than {CLOCK_SECONDS} s")
        if replica.app.is_frozen:
            return FROZEN
        if not (visit.is_read or visit.at):
            if replica.are_writes_stopped:
                return STOPPED
            leads = replica.record.term.members[0] == self._key.address
            if replica.meter.overdraft > 0 or (leads and not replica.meter.allows(peer)):
                return EXHAUSTED
            if _is_crowding(replica, visit):
                raise Refusal("the gateway's clock is ahead, and too many writes have come early")
            return await _write(replica, Write(visit.time, visit.nonce, visit.request), peer) or UNCONFIRMED
        if not visit.request.startswith(READS):
            return WOULD_WRITE
        async with asyncio.timeout(RUN_SECONDS) as limit:
            if visit.at:
                found = replica.heads.get(visit.at, (None,))[0]
                is_stale = False
            else:
                served = await replica.read()
                found = served.certificate
                is_stale = served.is_stale
            if found is None or (not visit.at and found.head.counter < visit.floor[1]):
                raise Refusal("this host lacks that head")
            return await self._read(replica, visit, peer, found, limit, is_stale=is_stale)

    async def _read(
        self,
        replica: Replica,
        visit: Visit,
        peer: str,
        at: Certificate,
        limit: asyncio.Timeout,
        *,
        is_stale: bool,
    ) -> Response:
        head = at.head
        write = machine.Write(max(visit.time, head.time), visit.nonce, visit.request)
        async with self._workers.take(replica.app.id, is_read=True):
            if not replica.meter.allows(peer):
                return EXHAUSTED
            # Ending a run ends its worker. In a long queue, each read would otherwise end one.
            if not limit.expired():
                limit.reschedule(loop_time() + RUN_SECONDS)
            done, response = await replica.step(head.roots, write, peer)
        if done.position != await replica.content.load(head.roots):
            return WOULD_WRITE
        signature = self._key.sign(wire.read_digest(head.hash, visit, blake3(response)))
        return Response(response, at.encode(), signature, is_stale=is_stale)

    async def _check(self, replica: Replica, report: wire.Report, peer: str) -> None:
        """Repeat a reported read, and fail the member that has signed another response."""
        visit = report.visit
        host = visit.at and signer(wire.read_digest(visit.at, visit, report.response), report.signature)
        if not host or host not in replica.app.hosts:
            raise Refusal("no host has signed this read")
        own = await self._visit(replica, visit, peer)
        if own.status == 409 or (own.signature and blake3(own.data) != report.response):
            replica.put(events.Caught(host))


def _is_crowding(replica: Replica, visit: Visit) -> bool:
    """Return whether a write is from the future, and `EARLY_WRITES_MAX` of the remembered ones still are."""
    recent = replica.record.entry.recent if replica.record.entry else b""
    soon = time.time() + 1
    at = len(recent) - EARLY_WRITES_MAX * HASH_BYTES
    return at >= 0 and min(visit.time, int.from_bytes(recent[at : at + 8])) > soon


async def _install(replica: Replica, update: bytes) -> Response:
    """Submit an update, or go on waiting for it.

    An update can outlast a call. If the owner's next call made a new write, the owner would never get the
    log of a slow start-up that fails, and the hosts would run it again.
    """
    now = int(time.time())
    write = replica.awaited_update
    if write is None or write.update != update or write.time < now - AGE_SECONDS_MAX:
        # The first update's nonce becomes the application's secret key.
        write = replica.awaited_update = Write(now, secrets.token_bytes(16), update=update)
    if (response := await _write(replica, write, None)) is None:
        return UPDATING
    if replica.awaited_update is write:
        replica.awaited_update = None
    return response


async def _stop_writes(replica: Replica, order: wire.StopWrites) -> Response:
    """Obey a stop, and submit a write that the leader refuses. Its head follows any write that still runs."""
    await replica.stop_writes(order.lease, order.seconds)
    if order.seconds:
        marker = Write(int(time.time()), secrets.token_bytes(16), update=MALFORMED_UPDATE)
        with suppress(Refusal, TimeoutError):
            async with asyncio.timeout(STOP_ANSWER_SECONDS):
                return await _write(replica, marker, None) or UNCONFIRMED
    return UNCONFIRMED


async def _write(replica: Replica, write: Write, gateway: str | None) -> Response | None:
    """Return a write's response, or None if the write is still open when the call must be answered."""
    if not (replica.is_seated and replica.record.is_active):
        raise Refusal("this host is no member of the current term")
    travel = travel_seconds(len(write.request))
    try:
        async with asyncio.timeout(WRITE_SECONDS + travel), AsyncExitStack() as held:
            # Even a refused write must reach all members, so large ones wait here, and small ones pass them.
            if travel and not await _take_turn(held, replica.large_turn, RUN_SECONDS + travel / 2):
                return LINE_FULL
            reply = await replica.write(write, gateway)
    except TimeoutError:
        return None
    if reply.is_turned_away:
        return Response(f"Nothing was changed: {WAITING}. Try later.".encode(), status=503)
    if reply.certificate is None:
        return UNCONFIRMED
    return Response(reply.response, reply.certificate.encode())


async def _take_turn(held: AsyncExitStack, turn: asyncio.Lock, seconds: float) -> bool:
    try:
        async with asyncio.timeout(seconds):
            await held.enter_async_context(turn)
    except TimeoutError:
        return False
    return True


async def _note_supply(replica: Replica, host: Address, given: wire.Chunks) -> None:
    """Tell the rules how a joining host's copy proceeds."""
    confirmed = replica.record.confirmed
    if confirmed and host not in confirmed.head.members:
        position = await replica.content.load(replica.roots)
        folders = position.version, position.state, position.start_state
        sizes = {folder.id: len(folder.manifest) + folder.size for folder in folders}
        replica.put(events.Supplied(host, sum(map(len, given.chunks)), sum(sizes.values())))


async def _publish(replica: Replica, ids: tuple[BlobId, ...], peer: str) -> tuple[bytes, ...]:
    """Return chunks of the current version to a stranger, if it is a static site."""
    roots = replica.roots
    is_public = replica.is_seated and roots.update and Update.decode(roots.update).is_static
    site = (await replica.content.load(roots)).version
    if not (is_public and all(chunk == site.id or chunk in site.chunks for chunk in ids)):
        raise Refusal("only the application's owner and its hosts get these chunks")
    if replica.app.is_frozen or not replica.meter.allows(peer):
        refusal = FROZEN if replica.app.is_frozen else EXHAUSTED
        raise Refusal(f"{refusal.status} {refusal.data.decode()}")
    chunks = await replica.content.give(ids, pins=False)
    replica.meter.charge(BYTE_FUEL * sum(map(len, chunks)), peer)
    return chunks


async def _status(replica: Replica, is_trusted: bool) -> wire.Status:
    position = await replica.content.load(replica.roots)
    confirmed = replica.record.confirmed
    entry = replica.record.entry
    pending = entry.certificate if entry else None
    # The text of an error can describe this machine and the application's files.
    problem = replica.problem if is_trusted else replica.problem and HIDDEN_PROBLEM
    return wire.Status(
        confirmed.encode() if confirmed else b"",
        confirmed.head.members if confirmed else (),
        tuple(update.encode() for update in replica.versions),
        position.state.size,
        replica.meter.fuel,
        WAITING if replica.is_waiting else problem,
        pending.encode()
        if pending and not (confirmed and confirmed.head.counter >= pending.head.counter)
        else b"",
    )
