"""The miner's request handlers for the work protocol."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from noria.bindings.access import ChainAccessError
from noria.bindings.market.values import JobState
from noria.bindings.typed_data import signer_of
from noria.market.compression import deflate_if_smaller, inflate
from noria.market.messages import (
    CONFIDENTIAL_DETAILS,
    CORES_RESERVED,
    FOLDER_REFUSED,
    KEY_MISSING,
    NOT_MEMBER,
    OWNER_ENDED,
    RUNTIME_KIND,
    RUNTIME_REFUSED,
    VERSION,
    Allow,
    Ask,
    AskActivity,
    AskEnclave,
    AskScript,
    Attest,
    Collect,
    Collected,
    Deflated,
    Detach,
    Detached,
    EnclaveOffer,
    Follow,
    Followed,
    Granted,
    Hello,
    MalformedWorkMessage,
    ModelList,
    Models,
    Native,
    NativeOffer,
    OnBehalf,
    Order,
    Ordered,
    ProjectReply,
    ProveOutput,
    Put,
    PutChunks,
    Quote,
    Read,
    ReadChunks,
    Refused,
    Replied,
    ScriptAnswer,
    SessionRequest,
    Stored,
    Stream,
    TailLogs,
    Unit,
    Welcome,
    WorkAnswer,
    WorkRequest,
    activity_digest,
    decode_request,
    encode_message,
    native_digest,
    script_digest,
)
from noria.market.miner import admission
from noria.market.miner.activity import ActivityServer
from noria.market.miner.admission import Declined
from noria.market.miner.assignment import UNRELEASED_MAX, WINDOW, Assignment
from noria.market.miner.assignment_table import SHUTTING_DOWN, ActiveAssignment, AssignmentTable
from noria.market.miner.confidential import AdmittedKeys, Enclave, check_confidential
from noria.market.miner.context import MinerContext
from noria.market.miner.native import NativeHost, NativeOrder, is_native
from noria.market.miner.output_reads import OutputServer
from noria.market.miner.storage import journal_records
from noria.market.miner.storage.journal import MinerJournalError
from noria.market.miner.storage.order_inputs import OrderInputs
from noria.market.miner.tails import LogTailServer
from noria.market.miner.terms import agreement_hash
from noria.network.peers import PeerId
from noria.network.releases import refuse_other_release
from noria.network.transport import Request, TransportProtocol
from noria.primitives.types import Hash32
from noria.work.units.ids import ProgramId

HELLOS_MAX: Final = 16
"""Most concurrent `Hello`, `Native` and signed `Ask` requests, each. Bounds the load from strangers."""
RESEND_SECONDS: Final = 2.0
"""Delay before the miner resends unacknowledged results."""
GATHER_SECONDS: Final = 0.004
"""Time to wait for more results if responses follow each other closely."""
WRITE_SECONDS: Final = 0.05
"""Longest wait for the journal, so that the response includes the results that its request has released."""
SHARED_QUESTION_BYTES_MAX: Final = 256 << 10
"""Longer questions leave without results, because both together could exceed a message."""
MALFORMED_PENALTY: Final = -5.0
"""Change of a peer's score for a malformed message."""


class WorkRequestHandler:
    """Serves the work protocol. `answer` is the transport's request handler.

    Parameters
    ----------
    transport
        Used to learn a peer's release, and to penalise peers that send malformed messages.

    Attributes
    ----------
    ask_price
        The miner's price in wei per fuel; None if it is not registered.
    """

    def __init__(
        self, context: MinerContext, transport: TransportProtocol, assignments: AssignmentTable
    ) -> None:
        self._chain = context.chain
        self._transport = transport
        self._assignments = assignments
        self._uploads = context.uploads
        self._uploads_of = context.uploads_of
        self._runtimes = context.runtimes
        self._journal = context.journal
        self._signer = context.signer
        self._domain = context.domain
        self._clock = context.clock
        self._trusts = context.gets_logs
        self._is_owner = context.is_owner
        self._is_invited = context.is_invited
        self._grants = context.grants
        self._pause = context.pause
        self._is_halted = context.is_halted
        self._labels = context.labels
        self._hellos = asyncio.Semaphore(HELLOS_MAX)
        self._offers = asyncio.Semaphore(HELLOS_MAX)
        self._quotes = asyncio.Semaphore(HELLOS_MAX)
        self._hello_lock = asyncio.Lock()
        self._tails = LogTailServer(context)
        self._outputs = OutputServer(context, self._host)
        self.activity = ActivityServer(context, assignments)
        self._stopped = False
        self.ask_price: int | None = None

    def stop(self) -> None:
        """Refuse all further requests."""
        self._stopped = True

    # ------------------------------------------------------------ requests

    async def answer(self, request: Request) -> bytes:
        """Handle one request and return the encoded response.

        Raises
        ------
        Refusal
            If the miner refuses the request. The message starts with the rejection name.
        """
        if self._stopped:
            raise Declined("not-mining", SHUTTING_DOWN)
        try:
            message = decode_request(request.data)
            # A session has begun with a checked `Hello`, and any release may ask who runs what.
            if not isinstance(message, SessionRequest | AskActivity):
                await refuse_other_release(self._transport, request.peer, "miner")
            if not isinstance(message, Deflated):
                return await self._answer(message, request)
            # Only a job's requester may make this miner unpack anything.
            self._authorised(request.peer, message)
            unpacked = decode_request(await asyncio.to_thread(inflate, message.data))
            answer = await self._answer(unpacked, request)
        except MalformedWorkMessage as error:
            # Another release has other messages, which is no misbehaviour.
            await refuse_other_release(self._transport, request.peer, "miner")
            self._transport.score(request.peer, MALFORMED_PENALTY, "a malformed work message")
            raise Declined("malformed", str(error)) from None
        deflated = await asyncio.to_thread(deflate_if_smaller, answer)
        return answer if deflated is None else encode_message(Deflated(message.job, message.k, deflated))

    async def _answer(self, message: WorkRequest, request: Request) -> bytes:
        try:
            match message:
                case Deflated():
                    raise MalformedWorkMessage("a compressed message cannot hold another")
                case Ask():
                    answer: WorkAnswer = await self._quote_for(message, request.peer)
                case Attest():
                    answer = self._enclave().attestation()
                case AskEnclave():
                    answer = EnclaveOffer(list(self._enclave().programs))
                case Models():
                    models = self._assignments.scheduler.models
                    answer = ModelList([]) if models is None else await models.answer(message, request.peer)
                case Native():
                    answer = await self._offer(message, request.peer)
                case AskScript():
                    answer = await self._script(message, request.peer)
                case AskActivity():
                    answer = await self.activity.answer(message, request.peer)
                case OnBehalf():
                    answer = await self._accept_grant(message)
                case Hello():
                    answer = await self._hello(message, request.peer)
                case Put() | PutChunks():
                    answer = await self._put(message, self._authorised(request.peer, message))
                case Order():
                    answer = await self._order(message, self._authorised(request.peer, message))
                case Follow():
                    answer = await self._follow(message, self._authorised(request.peer, message))
                case Collect():
                    answer = await self._poll(message, self._authorised(request.peer, message))
                case Read() | ReadChunks() | ProveOutput():
                    active = self._authorised(request.peer, message)
                    answer = await self._outputs.answer(message, active.assignment)
                    self.activity.reads += 1
                case ProjectReply():
                    self._authorised(request.peer, message).assignment.questions.take(message)
                    answer = Replied()
                case Detach():
                    self._assignments.orders.detach(self._authorised(request.peer, message).assignment)
                    answer = Detached()
                case TailLogs():
                    active = self._authorised(request.peer, message)
                    answer = await self._tails.answer(message, active.assignment)
            if isinstance(message, Hello | Order | Collect | Detach):
                await self._until_stored(message.job, message.k)
        except ChainAccessError as error:
            raise Declined("busy", f"this miner cannot read the chain: {error}") from error
        except MinerJournalError as error:
            raise Declined("busy", "this miner cannot write its journal") from error
        return encode_message(answer)

    async def _until_stored(self, job: int, k: int) -> None:
        """Hold back a finished answer until a power cut cannot undo what it tells a detached job."""
        active = self._assignments.at(job, k)
        if active is not None and active.assignment.orders is not None:
            await active.assignment.orders.until_written()

    async def _put(self, put: Put | PutChunks, active: ActiveAssignment) -> Stored:
        record = active.assignment.record
        keys = active.assignment.keys
        # The account may have been admitted again since its expulsion.
        if active.assignment.is_expelled:
            await self._host().check_member(active.assignment.job.requester)
            active.assignment.is_expelled = False
        if isinstance(put, PutChunks):
            self._check_takes_folders(active.assignment)
            return await self._uploads_of(active.assignment).put_chunks(record.id, put.chunks)
        if put.kind == "key":
            if keys is None:
                raise Declined("malformed", f"job {record.job} is not confidential and has no key")
            return await keys.admit(self._enclave(), ProgramId(Hash32(record.program)), put)
        if put.kind == RUNTIME_KIND:
            if not self._takes_runtimes(active.assignment):
                raise Declined(RUNTIME_REFUSED, "a confidential, native or model's job has only one program")
            return Stored(0, await self._runtimes.request(put.blob))
        if put.kind == "program" and put.blob != record.program:
            raise Declined("malformed", f"wrong program: job {record.job} runs {record.program.hex()}")
        if put.kind == "folder":
            self._check_takes_folders(active.assignment)
        return await self._uploads_of(active.assignment).put(record.id, put, self._assignments.programs())

    def _check_takes_folders(self, assignment: Assignment, *, is_streamed: bool = False) -> None:
        if assignment.keys is not None:
            raise Declined(FOLDER_REFUSED, "a confidential job must seal its files")
        if self._assignments.scheduler.model(assignment) is not None:
            raise Declined(FOLDER_REFUSED, "a model's units cannot have files")
        if is_streamed:
            raise Declined(FOLDER_REFUSED, "a streamed unit cannot have files")

    def _takes_runtimes(self, assignment: Assignment) -> bool:
        is_model = self._assignments.scheduler.model(assignment) is not None
        return assignment.keys is None and not assignment.is_native and not is_model

    def _check_runtime(self, assignment: Assignment, unit: Unit) -> Refused | None:
        if unit.runtime is None or assignment.has_seen(unit.number):
            return None
        if self._takes_runtimes(assignment) and self._runtimes.source(unit.runtime) is not None:
            return None
        return Refused(unit.number, RUNTIME_REFUSED, "the runtime is not ready for this job")

    def _enclave(self) -> Enclave:
        enclave = self._assignments.scheduler.enclave
        if enclave is None:
            raise Declined("no-enclave", "this miner runs no enclave: choose another miner")
        return enclave

    def _host(self) -> NativeHost:
        host = self._assignments.scheduler.native
        if host is None:
            raise Declined(
                "no-native", "this miner runs no native code: its owner can start it with --native"
            )
        return host

    async def _offer(self, native: Native, peer: PeerId) -> NativeOffer:
        host = self._host()
        if self._offers.locked():
            raise Declined("busy", "too many concurrent Native requests: try again later")
        account = signer_of(native_digest(self._signer.genesis_root, peer), native.signature)
        if account is None:
            raise Declined("wrong-signature", "the request for a native offer has no valid signature")
        async with self._offers:
            await host.check_member(account)
            offer = await host.offer(account, native.command, native.connect)
        return replace(offer, labels=self._labels, scripts=host.script_offer())

    async def _script(self, script: AskScript, peer: PeerId) -> ScriptAnswer:
        owner = signer_of(script_digest(self._signer.genesis_root, peer), script.signature)
        if owner is None:
            raise Declined("wrong-signature", "the request about a script has no valid signature")
        return await self._host().answer_script(owner, script)

    async def _accept_grant(self, request: OnBehalf) -> Granted:
        if self._grants is None:
            raise Declined(NOT_MEMBER, "a public network runs no submitted scripts")
        if self._offers.locked():
            raise Declined("busy", "too many concurrent OnBehalf requests: try again later")
        async with self._offers:
            await self._grants.accept(request.grant)
        return Granted()

    async def _quote_for(self, request: Ask, peer: PeerId) -> Quote:
        """Return a quote, which is vague for a group's outsiders. It is never refused: a draw needs it."""
        quote = self._quote()
        if self._is_invited is None or any(each.assignment.peer == peer for each in self._assignments):
            return quote
        if request.signature is not None and not self._quotes.locked():
            async with self._quotes:
                account = signer_of(activity_digest(self._signer.genesis_root, peer), request.signature)
                if account is not None and await self._is_invited(account):
                    return quote
        return msgspec.structs.replace(
            quote, workers=min(1, quote.workers), running=0, queued=0, is_vague=True
        )

    def _quote(self) -> Quote:
        # A client hires the miners that offer workers. A paused, resting or halted miner would keep that job
        # waiting, so it offers none.
        is_paused = self._pause is not None and bool(self._pause.rest or self._pause.notice)
        is_off = is_paused or self._is_halted()
        return Quote(
            version=VERSION,
            miner=self._signer.key.address,
            ask_price=str(self.ask_price or 0),
            workers=0 if is_off else self._assignments.scheduler.announced_workers,
            running=self._assignments.scheduler.running,
            queued=self._assignments.scheduler.queued,
        )

    def _authorised(self, peer: PeerId, message: SessionRequest) -> ActiveAssignment:
        job = message.job
        k = message.k
        active = self._assignments.at(job, k)
        if active is None or active.assignment.peer != peer:
            raise Declined("no-session", f"send Hello for assignment {k} of job {job} first")
        if not active.assignment.is_canonical:
            raise Declined("unknown-job", f"job {job} is not on this node's canonical chain")
        if active.settler.finished:
            raise Declined("closed", f"job {job} is over")
        if self._assignments.problem:
            raise Declined("busy", self._assignments.problem)
        return active

    async def _hello(self, hello: Hello, peer: PeerId) -> Welcome:
        admission.check_version(hello)
        is_confidential = hello.details == CONFIDENTIAL_DETAILS
        workers = (
            self._enclave().workers if is_confidential else self._assignments.scheduler.announced_workers
        )
        if self._hellos.locked():
            raise Declined("busy", "too many concurrent Hello requests: try again later")
        async with self._hellos, self._hello_lock:
            if self._assignments.problem:
                raise Declined("busy", self._assignments.problem)
            job = await self._chain.job(hello.job)
            found = None if job is None else await self._chain.assignment(hello.job, hello.k)
            on_chain = admission.check_assignment(job, found, self._signer.key.address, hello.job, hello.k)
            assert job is not None
            admission.check_hello(self._domain, job, hello, peer)
            if is_confidential:
                check_confidential(job)
            if is_native(hello, job):
                await self._host().check_member(job.requester)
            active = self._assignments.at(hello.job, hello.k)
            agreement = agreement_hash(job, on_chain)
            if active is None or active.assignment.record.agreement_hash != agreement:
                admission.check_running(job, int(self._clock()))
                if refusal := self._assignments.refusal(hello.job, hello.k, agreement):
                    raise Declined("not-mining", refusal)
                # A named miner's units wait. One that `extend` has drawn refuses, so that another is drawn.
                is_named = job.directed and hello.k < job.miners
                if not is_named and (rest := self._assignments.scheduler.rest):
                    raise Declined("not-mining", rest)
                active = await self._assignments.admit(Hash32(hello.program), job, on_chain)
            elif job.state is JobState.ENDED or active.settler.finished:
                raise Declined("closed", f"job {hello.job} is over")
            if self._assignments.scheduler.is_large and self._trusts and not active.assignment.is_native:
                active.assignment.is_trusted = await self._trusts(job.requester)
            if self._is_owner is not None:
                active.assignment.is_owners = await self._is_owner(job.requester)
        assignment = active.assignment
        assignment.is_canonical = True
        assignment.job = job
        assignment.on_chain = on_chain
        if is_confidential and assignment.keys is None:
            assignment.keys = AdmittedKeys()
        assignment.set_peer(peer)
        window = WINDOW if is_confidential else assignment.window
        is_barred = self._pause is not None and self._pause.is_barred(hello.job, agreement)
        return Welcome(
            miner=self._signer.key.address,
            workers=workers,
            window=0 if is_barred and assignment.is_native and not assignment.is_detached else window,
            next_index=assignment.record.next_index,
            earned=str(assignment.durable_earned),
            committed=str(assignment.on_chain.committed),
            known=assignment.known(),
        )

    # ------------------------------------------------------------ orders

    async def _order(self, order: Order, active: ActiveAssignment) -> Ordered:
        assignment = active.assignment
        if streamed := isinstance(order, Stream):
            if assignment.job.public or any(unit.sealed for unit in order.units):
                raise Declined("malformed", "streamed units need a private job and no result commitment")
            assignment.streams.on_request()
        self._update_voucher(active, order.allow)
        if order.units:
            assignment.flush = False
        refused = await self._check_program(assignment, order)
        if not refused:
            with ExitStack() as uses:
                check = partial(self._check_takes_folders, assignment, is_streamed=streamed)
                inputs = OrderInputs(self._uploads_of(assignment), assignment, check, uses)
                lacks = [await inputs.hold(unit) for unit in order.units]
                if assignment.orders is not None:
                    lacks = await inputs.sync(order.units, lacks)
                calls = await self._calls(assignment, order.units, lacks)
                refusal = self._assignments.refusal(order.job, order.k, assignment.record.agreement_hash)
                for unit, call in zip(order.units, calls, strict=True):
                    folder = inputs.folder_of(unit)
                    found = self._check_new(assignment, unit, call, refusal)
                    found = found or self._check_runtime(assignment, unit)
                    if isinstance(call, Refused):
                        found = found or (None if assignment.has_seen(unit.number) else call)
                        call = None
                    found = found or assignment.order(unit, streamed=streamed, folder=folder, native=call)
                    if found is not None:
                        refused.append(found)
        self._assignments.release(assignment)
        self._assignments.scheduler.fill()
        return Ordered(refused)

    async def _calls(
        self, assignment: Assignment, units: Sequence[Unit], lacks: Sequence[Refused | None]
    ) -> Sequence[NativeOrder | Refused | None]:
        """Return each unit's native call, or the reason to refuse it unless the order is a repetition."""
        if not assignment.is_native or not units:
            return lacks
        host = self._host()
        await host.check_member(assignment.job.requester)
        return [
            lack
            or assignment.check_limits(unit)
            or self._assignments.scheduler.within_quota(unit, await host.prepare(assignment, unit))
            for unit, lack in zip(units, lacks, strict=True)
        ]

    def _check_new(
        self, assignment: Assignment, unit: Unit, call: NativeOrder | Refused | None, refusal: str | None
    ) -> Refused | None:
        number = unit.number
        if assignment.closing or not (refusal or self._assignments.scheduler.lacks_key(assignment)):
            return None
        # A repeated order must not be refused: the unit may have run before a pause or an enclave's restart.
        if assignment.has_seen(number):
            return None
        record = assignment.record
        is_barred = self._pause is not None and self._pause.is_barred(record.job, record.agreement_hash)
        if refusal and is_barred and assignment.is_native and call is not None:
            if isinstance(call, Refused):
                return call
            # A kept result takes no cores, and another miner would charge for it again.
            return None if call.is_known else Refused(number, OWNER_ENDED, refusal)
        if refusal:
            return Refused(number, "closing", refusal)
        return Refused(number, KEY_MISSING, "the enclave has no key for this job: send it first")

    async def _check_program(self, assignment: Assignment, order: Order) -> list[Refused]:
        program = ProgramId(Hash32(assignment.record.program))
        if self._assignments.scheduler.model(assignment) is not None:
            return []
        if assignment.is_native and not isinstance(order, Stream):
            return []
        problem = self._uploads.refused(program)
        if isinstance(order, Stream):
            problem = "this miner does not offer the model: choose another miner"
        if not problem and not await self._uploads.has_program(program):
            problem = "the program's module is missing: upload it first"
        if not problem:
            return []
        return [Refused(unit.number, "program", problem[:500]) for unit in order.units]

    def _update_voucher(self, active: ActiveAssignment, voucher: Allow | None) -> None:
        if voucher is None:
            return
        assignment = active.assignment
        held = admission.check_voucher(
            self._domain, assignment.job, assignment.record.k, voucher, assignment.voucher
        )
        if held is None:
            return
        record = assignment.record
        record.voucher_total = held.total
        record.voucher_signature = held.signature
        statement = journal_records.update_voucher(record.id, held.total, held.signature)
        if assignment.orders is None:
            # No need to wait: the journal writes the voucher before the receipts that depend on it.
            self._journal.write_soon(statement)
        else:
            assignment.orders.write(statement)

    # ------------------------------------------------------------ results

    async def _follow(self, follow: Follow, active: ActiveAssignment) -> Followed:
        assignment = active.assignment
        assignment.streams.on_request(follow.received, follow.wait_milliseconds / 1000)
        if not await self._collect(follow, active) or self._assignments.problem:
            return Followed(assignment.collected(empty=True), [])
        return Followed(assignment.collected(), assignment.streams.partials(assignment.spare_fuel))

    async def _poll(self, collect: Collect, active: ActiveAssignment) -> Collected:
        assignment = active.assignment
        assignment.want(collect.wanted)
        assignment.questions.on_poll(collect.next_question)
        is_latest = await self._collect(collect, active)
        if assignment.is_native and assignment.failures and (self._stopped or self._assignments.is_stopping):
            # The stop may have caused these failures, for which a client would never send the calls again.
            raise Declined("not-mining", SHUTTING_DOWN)
        seen = None if collect.seen is None else set(collect.seen)
        questions = assignment.questions.due() if is_latest else []
        is_full = sum(len(each.data) for each in questions) > SHARED_QUESTION_BYTES_MAX
        answer = assignment.collected(empty=is_full or not is_latest, seen=seen)
        if questions:
            answer = replace(answer, questions=tuple(questions))
        scheduler = self._assignments.scheduler
        if not assignment.is_native or (queue := scheduler.queue_state(assignment)) is None:
            return answer
        forecast = scheduler.forecast(assignment, collect.forecast)
        return replace(answer, queue=replace(queue, forecast=forecast))

    async def _collect(self, collect: Collect, active: ActiveAssignment) -> bool:
        """Apply a poll and wait for an update; return False if a newer poll has replaced it."""
        assignment = active.assignment
        self._update_voucher(active, collect.allow)
        saved = [assignment.results[number].unit for number in collect.taken if number in assignment.results]
        if indices := assignment.acknowledge(collect.taken):
            self._journal.write_soon(
                *(journal_records.mark_acknowledged(assignment.record.id, index) for index in indices)
            )
            if assignment.is_native:
                self._host().acknowledge(assignment.job, saved)
                self._assignments.sweep()
        assignment.reveal(collect.open)
        assignment.recall(collect.recall)
        self._assignments.scheduler.cancel(assignment, collect.cancel)
        assignment.awaits_chain = False  # A requester that polls has cancelled what it no longer wants.
        written = self._assignments.release(assignment)
        self._assignments.scheduler.fill()
        if collect.approvals and await active.settler.approve(collect.approvals):
            active.wake.set()
        if collect.flush:
            assignment.flush = True
            active.wake.set()
        is_latest = await assignment.wait_for_update(collect.wait_milliseconds / 1000, RESEND_SECONDS)
        if not is_latest:
            return False
        loop = asyncio.get_running_loop()
        # If no native call runs, no further result can come, and the next order waits for this answer.
        may_gather = assignment.running > 0 or not assignment.is_native
        # While answers follow each other closely, a short wait lets one answer carry several results.
        is_soon = loop.time() - active.answered_seconds < 2 * GATHER_SECONDS
        if collect.gather_milliseconds and not await assignment.gather(collect.gather_milliseconds / 1000):
            return False
        may_wait = collect.wait_milliseconds and not assignment.questions.due()
        if may_wait and written is not None and not written.done():
            await asyncio.wait([written], timeout=WRITE_SECONDS)
        elif may_wait and may_gather and is_soon and not collect.gather_milliseconds:
            await asyncio.sleep(GATHER_SECONDS)
        active.answered_seconds = loop.time()
        assignment.unplaced = self._assignments.scheduler.unplaced(assignment)
        assignment.note = self._note(assignment)
        return True

    def _note(self, assignment: Assignment) -> str:
        if assignment.results:
            return ""
        if assignment.running:
            return self._assignments.scheduler.note(assignment)
        if assignment.queued and (rest := self._assignments.scheduler.rest):
            return rest
        host = self._assignments.scheduler.native
        if assignment.queued and host is not None:
            if assignment.is_native and not host.has_storage(assignment.principal):
                return "uncollected results fill this miner's storage"
            if assignment.may_begin() and host.load:
                # The other call's own note would show a stranger its packages.
                cause = ", and one waits for an installation or a GPU" if host.is_preparing else ""
                return CORES_RESERVED + cause
        if assignment.queued and assignment.abandoned >= UNRELEASED_MAX:
            return f"{assignment.abandoned} units were cancelled after starting: new units are delayed"
        return ""
