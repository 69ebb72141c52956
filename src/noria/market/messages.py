"""Messages between a requester and a miner about one assignment (protocol 5.2 to 5.4).

The work protocol is a request-response protocol in MessagePack. The requests are `Hello`, `Put`, `Order`,
`Collect`, `Read`, `Ask`, `Attest`, `Models`, `Native`, `Stream`, `Follow`, `TailLogs` and `Detach`; each
names its response. Only the requester sends requests, and it long-polls for results with `Collect`. A `Hello`
signed by the job's session key authorises the sending peer until another peer sends a valid `Hello`.
A miner of `TRANSFER_VERSION` also takes `PutChunks`, `ReadChunks`, `ProveOutput` and `Deflated`.

On the wire, ``allow`` is a payment voucher, ``seal`` a result commitment, ``open`` its reveal, and ``taken``
an acknowledgement.

The schema bounds every number and length, and the decoder builds only the types that it names.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container
from typing import Annotated, Final, TypeAlias, TypeVar

import msgspec
from msgspec import Meta

from noria._core import blake3_of
from noria.attestation.quotes import MAX_COLLATERAL_BYTES, MAX_QUOTE_BYTES
from noria.primitives.errors import Error
from noria.primitives.hashes import keccak256
from noria.primitives.types import Hash32
from noria.work.units.ids import blob_id, program_id

T = TypeVar("T")

VERSION: Final = 1
"""Protocol version. A miner rejects a `Hello` with another version and reports its own."""
TRANSFER_VERSION: Final = 2
"""The `Welcome.version` of miners after 0.5.0. Older ones refuse the messages and fields that need it."""

MESSAGE_BYTES_MAX: Final = 4 << 20
PIECE_BYTES_MAX: Final = 1 << 20
"""Longest piece of a blob or an output in one message."""
BLOB_BYTES_MAX: Final = 64 << 20
INLINE_BYTES_MAX: Final = 256 << 10
"""Largest inline input part or output. Larger data is transferred in pieces."""
LEAN_INLINE_BYTES_MAX: Final = 32 << 10
"""Largest inline output if the poll has `Collect.seen`. A smaller one is not worth a request of its own."""
CHUNKS_MAX: Final = 256
"""Most chunks in one `PutChunks` or `ReadChunks`. Together they have at most `PIECE_BYTES_MAX` bytes."""
PARTS_MAX: Final = 16
"""Most parts per input."""
LOG_BYTES_MAX: Final = 64 << 10
TAILED_BYTES_MAX: Final = 1 << 20
"""Most bytes of logs in one `Tailed`. Its units get equal shares."""
REASON_CHARACTERS_MAX: Final = 500
PARTIAL_BYTES_MAX: Final = 8 << 10
"""Most streamed output of one unit that the requester has not confirmed."""
UNITS_MAX: Final = 256
"""Most units in one `Order`, and most results or failures in one `Collected`."""
NATIVE_WINDOW: Final = 2_048
"""Most calls that wait or run in one native assignment. Miners of 0.3.0 take 512."""
UNIT_NUMBERS_MAX: Final = 4096
"""Most unit numbers or result commitments in one list."""
WAIT_MILLISECONDS_MAX: Final = 20_000
"""Longest wait of a `Collect`. Must be shorter than `WORK_SECONDS`."""
WORK_SECONDS: Final = 30.0
"""The protocol's limit on the silence during one request."""
DETAILS_BYTES_MAX: Final = 1024
MODELS_MAX: Final = 256
BLOBS_MAX: Final = 65_536
"""Most blobs that a miner holds for one assignment. Even the smallest blob takes a file."""

CONFIDENTIAL_DETAILS: Final = b"confidential"
"""The `Hello.details` of a job whose units run in an enclave."""
NATIVE_DETAILS: Final = b"native"
"""The `Hello.details` of a job whose units run in a jail."""
NATIVE_PROGRAM: Final = program_id(b"noria/native/1")
"""The program of every native job. Its calls may need different packages, so each names its own."""
NATIVE_FUEL_MAX: Final = 72 * 10**15
"""Highest fuel limit of a native unit: 2,000 core hours, which one batch can still hold."""
NOT_MEMBER: Final = "not-member"
"""The name of a refusal if the miner runs no native code for this account, or sends it no live logs."""
KEY_MISSING: Final = "key-missing"
"""The reason of a refusal or failure if the enclave lacks the job key. Send the key and order again."""
FOLDER_MISSING: Final = "folder-missing"
"""The reason of a refusal or failure if the miner lacks a manifest or a chunk. Upload the folder again."""
NO_ROOM: Final = "no-room"
"""The name of a refusal if the assignment's units and results leave no room for a folder. Try again later."""
FOLDER_REFUSED: Final = "folder-refused"
"""The name of a refusal if this miner will never take the folder in this job. Choose another miner."""

Hash: TypeAlias = Annotated[bytes, Meta(min_length=32, max_length=32)]
Miner: TypeAlias = Annotated[bytes, Meta(min_length=20, max_length=20)]
Signed: TypeAlias = Annotated[bytes, Meta(min_length=65, max_length=65)]
GPUS_MAX: Final = 64
"""The most GPUs of one machine."""
GPU_CORES: Final = 16
"""By default, a GPU costs as much as this many cores."""
GPU_CORES_MAX: Final = 1024

Count: TypeAlias = Annotated[int, Meta(ge=0, le=2**53)]
Fuel: TypeAlias = Annotated[int, Meta(ge=0, le=2**63 - 1)]
WeiText: TypeAlias = Annotated[str, Meta(pattern=r"^(0|[1-9][0-9]{0,28})$")]
"""An amount in wei as decimal text, because MessagePack integers have at most 64 bits."""
Name: TypeAlias = Annotated[str, Meta(max_length=128)]
Reason: TypeAlias = Annotated[str, Meta(max_length=REASON_CHARACTERS_MAX)]
Entries: TypeAlias = Annotated[tuple[Annotated[str, Meta(max_length=261)], ...], Meta(max_length=64)]
"""A list of network destinations. The longest has ``*.``, a name of 253 characters, a colon and a port."""
Numbers: TypeAlias = Annotated[list[Count], Meta(max_length=UNIT_NUMBERS_MAX)]


# ---------------------------------------------------------------- parts of messages


class Message(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Base class of all messages and their parts."""


class Allow(Message, frozen=True):
    """A payment voucher: the cumulative total that an assignment may charge. See `typed_data`."""

    total: WeiText
    signature: Signed


class Approval(Message, frozen=True):
    """The requester's signed approval of a batch, which permits immediate payment. See `typed_data`."""

    root: Hash
    signature: Signed


class BlobPart(Message, frozen=True, tag="blob"):
    """An input part that refers to an uploaded blob of `size` bytes."""

    blob: Hash
    size: Count


class BytesPart(Message, frozen=True, tag="bytes"):
    """An input part sent inline with its unit."""

    data: Annotated[bytes, Meta(max_length=INLINE_BYTES_MAX)]


class Unit(Message, frozen=True, omit_defaults=True):
    """An order for one call of the job's program.

    Attributes
    ----------
    number
        Id chosen by the requester, unique per assignment. Ordering the same unit again has no effect.
    fuel_limit
        Most fuel that the unit may use.
    parts
        The input is the concatenation of these parts.
    sealed
        Whether the miner first sends a result commitment and reveals the result only on `Collect.open`.
    folder
        The id of the unit's folder. A unit without one omits the field, because older miners reject it.
    """

    number: Count
    fuel_limit: Fuel
    parts: Annotated[list[BytesPart | BlobPart], Meta(max_length=PARTS_MAX)]
    sealed: bool = msgspec.field(default_factory=bool)  # The factory keeps False on the wire.
    folder: Hash | None = None


class Refused(Message, frozen=True):
    """The miner's refusal of a unit.

    `reason` is ``full`` (the window is full; retry later), ``unpaid`` (send a higher voucher first),
    ``blob-missing`` (upload the blob and order again), ``blob-size`` (the declared size is wrong),
    ``input-too-large``, ``fuel-limit``, ``number-taken``, ``program``, ``key-missing``, ``folder-missing``,
    ``no-room``, ``folder-refused``, ``closing`` or ``machine`` (this miner cannot run the native call).
    """

    number: Count
    reason: Name
    message: Reason = ""


class ResultCommitment(Message, frozen=True):
    """The result commitment for one unit; see `noria.bindings.typed_data.result_commitment`."""

    number: Count
    seal: Hash


class Result(Message, frozen=True, omit_defaults=True):
    """The outcome of a unit, with the miner's receipt.

    Attributes
    ----------
    number
        The unit's number from the order.
    index
        Receipt index. Indices are consecutive in order of release.
    status, fuel, weight, output_id
        The receipt's fields (protocol 3).
    nonce
        Nonce of the result commitment; zeros if there was no commitment.
    output
        The output, or None if it must be fetched with `Read`.
    output_bytes
        Length of the full output.
    log
        The program's stderr, at most `LOG_BYTES_MAX` bytes.
    milliseconds
        Run time on the miner.
    signature
        Signature of the miner's account over the receipt's leaf hash.
    enclave
        The enclave's signature of the run. Only confidential jobs have this field on the wire, because
        requesters without support for them reject it.
    """

    number: Count
    index: Count
    status: Annotated[int, Meta(ge=0, le=5)]
    fuel: Fuel
    weight: Fuel
    output_id: Hash
    nonce: Hash
    output: Annotated[bytes, Meta(max_length=INLINE_BYTES_MAX)] | None
    output_bytes: Count
    log: Annotated[bytes, Meta(max_length=LOG_BYTES_MAX)]
    milliseconds: Count
    signature: Signed
    enclave: Signed | None = None


class Failure(Message, frozen=True):
    """A unit that this miner could not run, or that was cancelled: no receipt, no price.

    `reason` is ``machine``, ``cancelled``, ``program``, ``key-missing``, ``folder-missing``, ``closing``
    or ``not-member``.
    """

    number: Count
    reason: Name
    message: Reason = ""


class BatchOffer(Message, frozen=True):
    """A batch that the miner offers for approval before committing it."""

    root: Hash
    first_index: Count
    count: Annotated[int, Meta(ge=1, le=4096)]
    fuel: Fuel
    weight: Fuel


class Partial(Message, frozen=True):
    """Output of a streamed unit from byte `offset`, and the unit's fuel when it wrote the last byte."""

    number: Count
    offset: Count
    data: Annotated[bytes, Meta(max_length=PARTIAL_BYTES_MAX)]
    fuel: Fuel


class Position(Message, frozen=True):
    """The requester has the first `offset` bytes of a streamed unit's output, or of a unit's log."""

    number: Count
    offset: Count


class LogPiece(Message, frozen=True):
    """A unit's log from byte `offset`. An offset beyond the requested position marks a gap."""

    number: Count
    offset: Count
    data: Annotated[bytes, Meta(max_length=LOG_BYTES_MAX)]


# ---------------------------------------------------------------- requests


class Ask(Message, frozen=True, tag="ask"):
    """Request the miner's price and load. Any peer may send it. The response is `Quote`."""


class Attest(Message, frozen=True, tag="attest"):
    """Request the evidence for the miner's enclave. Any peer may send it. The response is `Attestation`."""


class AskEnclave(Message, frozen=True, tag="ask-enclave"):
    """Ask what the miner's enclave can run. Any peer may send it. The response is `EnclaveOffer`."""


class Hello(Message, frozen=True, tag="hello"):
    """Authenticate this peer for an assignment. The response is `Welcome`.

    Attributes
    ----------
    version
        The sender's protocol `VERSION`.
    job, k
        Job number and assignment index.
    program, details
        The job's program id and other terms. Their `terms_hash` must match the chain.
    signature
        The session key's signature of `noria.bindings.typed_data.session_digest`, which names this peer.
    """

    version: Count
    job: Count
    k: Count
    program: Hash
    details: Annotated[bytes, Meta(max_length=DETAILS_BYTES_MAX)]
    signature: Signed


class Put(Message, frozen=True, tag="put"):
    """Upload the next piece of a blob, or query the progress with empty `data`. The response is `Stored`.

    `kind` is ``input`` (`blob` is a `noria.work.units.ids.blob_id`), ``program`` (`blob` is a `program_id`),
    ``key`` (see `key_upload`) or ``folder`` (`blob` is a manifest's blob id). A folder's chunks follow its
    manifest as inputs. At a miner of `TRANSFER_VERSION`, a piece waits briefly for those before it.
    """

    job: Count
    k: Count
    blob: Hash
    kind: Name
    size: Annotated[int, Meta(ge=0, le=BLOB_BYTES_MAX)]
    offset: Count
    data: Annotated[bytes, Meta(max_length=PIECE_BYTES_MAX)] = b""


class PutChunks(Message, frozen=True, tag="put-chunks"):
    """Upload whole chunks of folders. The response is `Stored`. The miner drops those that none lacks."""

    job: Count
    k: Count
    chunks: Annotated[list[Annotated[bytes, Meta(max_length=PIECE_BYTES_MAX)]], Meta(max_length=CHUNKS_MAX)]


def key_upload(job: int, k: int, wrapped_key: bytes) -> Put:
    """Return the request that gives a job key, encrypted to `Attestation.seal_key`, to a miner's enclave."""
    return Put(job, k, blob_id(wrapped_key), "key", len(wrapped_key), 0, wrapped_key)


class Order(Message, frozen=True, tag="order"):
    """Order units, optionally with a higher payment voucher. The response is `Ordered`."""

    job: Count
    k: Count
    units: Annotated[list[Unit], Meta(max_length=UNITS_MAX)]
    allow: Allow | None = None


class Collect(Message, frozen=True, tag="collect"):
    """Poll for results. The response is `Collected`, after at most `wait_milliseconds`.

    A newer `Collect` for the same assignment ends an older one with an empty response.

    Attributes
    ----------
    taken
        Units whose results or failures the requester has safely received. The miner may drop them.
    open
        Units whose results the miner should now reveal.
    cancel
        Units to cancel. Unreleased units are free, but started ones temporarily stay in the miner's window.
    allow
        A higher payment voucher, if any.
    approvals
        Approvals of offered batches.
    flush
        The requester has no more units for now, so the miner should offer a batch immediately.
    seen
        Units whose results the requester is downloading, so that the answer leaves them out. This field needs
        `TRANSFER_VERSION`, and asks for a *lean* answer, which keeps polls quick on a slow line.
    """

    job: Count
    k: Count
    wait_milliseconds: Annotated[int, Meta(ge=0, le=WAIT_MILLISECONDS_MAX)]
    taken: Numbers = msgspec.field(default_factory=list)
    open: Numbers = msgspec.field(default_factory=list)
    cancel: Numbers = msgspec.field(default_factory=list)
    allow: Allow | None = None
    approvals: Annotated[list[Approval], Meta(max_length=64)] = msgspec.field(default_factory=list)
    flush: bool = False
    seen: Numbers | msgspec.UnsetType = msgspec.UNSET


class Read(Message, frozen=True, tag="read", omit_defaults=True):
    """Download a piece of a released output, or a `chunk` of its native files. The response is `Piece`.

    A `size`, and an `offset` within a chunk, need `TRANSFER_VERSION`.
    """

    job: Count
    k: Count
    number: Count
    offset: Count
    chunk: Hash | None = None
    size: Annotated[int, Meta(ge=1, le=PIECE_BYTES_MAX)] | None = None


class ReadChunks(Message, frozen=True, tag="read-chunks"):
    """Download whole chunks of a native result's files. The response is a `Piece` that joins them."""

    job: Count
    k: Count
    number: Count
    chunks: Annotated[list[Hash], Meta(max_length=CHUNKS_MAX)]


class ProveOutput(Message, frozen=True, tag="prove-output"):
    """Ask for the `possession_proof` of a released output, instead of its bytes. The response is `Piece`."""

    job: Count
    k: Count
    number: Count


def possession_proof(miner: bytes, output: bytes) -> bytes:
    """Return a hash that needs the whole output. Neither its id nor another miner's proof gives it."""
    return blake3_of([b"noria/possession/1", miner, output])


class Deflated(Message, frozen=True, tag="deflated"):
    """Another message of a session, in zlib's format. Only such a request may get such a response."""

    job: Count
    k: Count
    data: bytes


class Native(Message, frozen=True, tag="native", omit_defaults=True):
    """Request a miner's native offer, which only members get. The response is `NativeOffer`.

    Attributes
    ----------
    signature
        The requester's account signs `native_digest`, which names the sending peer.
    command
        A program that the miner should look for; empty for none.
    wants_shapes
        Whether the offer may describe single machines and GPUs. Older miners refuse this as malformed.
    connect
        The destinations that the job's calls need. Miners of 0.4.0 refuse any as malformed.
    """

    signature: Signed
    command: Annotated[str, Meta(max_length=4096)] = ""
    wants_shapes: bool = False
    connect: Entries = ()


def native_digest(genesis_root: Hash32, peer: str) -> Hash32:
    """Return the hash that an account signs to ask for native offers as this peer."""
    return keccak256(b"noria/native-request/1" + genesis_root + peer.encode())


class Models(Message, frozen=True, tag="models"):
    """Request the miner's models. Any peer may send it. The response is `ModelList`.

    A miner that installs models on request fetches `install` from the sender.
    """

    install: Hash | None = None


class Stream(Order, frozen=True, tag="stream"):
    """An `Order` for units whose output the miner sends while they run."""


class Follow(Collect, frozen=True, tag="follow"):
    """A `Collect` that also fetches and confirms streamed output. The response is `Followed`."""

    received: Annotated[list[Position], Meta(max_length=UNITS_MAX)] = msgspec.field(default_factory=list)


class TailLogs(Message, frozen=True, tag="tail"):
    """Request new bytes of the logs of unacknowledged units. The response is `Tailed`.

    A miner answers only members, because a stranger could read a result from the log and never pay.
    """

    job: Count
    k: Count
    positions: Annotated[list[Position], Meta(max_length=UNITS_MAX)]


class Detach(Message, frozen=True, tag="detach"):
    """Announce that the requester may disconnect while its calls run. The response is `Detached`.

    Such a job closes before its deadline only if the user cancels it, so the miner may then end the calls.
    """

    job: Count
    k: Count


# ---------------------------------------------------------------- responses


class Quote(Message, frozen=True, tag="quote"):
    """A miner's ask price in wei per fuel, and its current load."""

    version: Count
    miner: Miner
    ask_price: WeiText
    workers: Count
    running: Count
    queued: Count


class Attestation(Message, frozen=True, tag="attestation"):
    """The evidence for a miner's enclave. The receiver must verify all of it.

    Attributes
    ----------
    kind
        0 for SGX, 1 for TDX.
    block_number
        The block whose hash is in the quote's report data.
    signer
        Address of the key with which the enclave signs results.
    seal_key
        The X25519 key to which requesters encrypt job keys.
    quote, collateral
        The hardware's quote, and the encoded collateral that verifies it.
    signature
        The miner's account signs `endorsement_digest`, because anybody's enclave can name any miner.
    """

    kind: Annotated[int, Meta(ge=0, le=1)]
    block_number: Count
    signer: Miner
    seal_key: Hash
    quote: Annotated[bytes, Meta(max_length=MAX_QUOTE_BYTES)]
    collateral: Annotated[bytes, Meta(max_length=MAX_COLLATERAL_BYTES)]
    signature: Signed


class EnclaveOffer(Message, frozen=True, tag="enclave-offer"):
    """The programs that a miner's enclave runs, with or without a sealed folder. No quote proves it."""

    programs: Annotated[list[Hash], Meta(max_length=16)]


def endorsement_digest(quote: bytes) -> Hash32:
    """Return the hash that a miner signs to declare a quote its own."""
    return keccak256(b"noria/endorsement/1" + quote)


class Welcome(Message, frozen=True, tag="welcome"):
    """The miner has accepted the session and is ready for units.

    Attributes
    ----------
    version
        The highest version that the miner speaks.
    miner
        Address of the miner's account, which receives payment.
    workers
        Number of units that the miner runs in parallel.
    window
        Most units of this assignment that may be ordered but not yet released.
    next_index
        Index of the next receipt.
    earned, committed
        Price in wei of all released receipts, and of those committed on chain.
    known
        Units that are in flight or unacknowledged. The requester does not need to order these again.
    """

    version: Count
    miner: Miner
    workers: Count
    window: Count
    next_index: Count
    earned: WeiText
    committed: WeiText
    known: Numbers


class Stored(Message, frozen=True, tag="stored", omit_defaults=True):
    """Upload progress: the miner has the first `have` bytes of the blob, or all of it if `complete`.

    Only the answer to a complete manifest has the field `missing`. See `missing_chunks`.
    """

    have: Count
    complete: bool
    missing: Annotated[bytes, Meta(max_length=BLOBS_MAX // 8)] | None = None


def missing_bits(chunks: Collection[T], missing: Container[T]) -> bytes:
    """Return `Stored.missing`: one bit for each of a folder's distinct chunks, lowest bit first."""
    bits = bytearray(-(-len(chunks) // 8))
    for index, chunk in enumerate(chunks):
        if chunk in missing:
            bits[index // 8] |= 1 << index % 8
    return bytes(bits)


def missing_chunks(chunks: Collection[T], stored: Stored) -> list[T]:
    """Return those of a folder's distinct `chunks` that the miner lacks, or raise `MalformedWorkMessage`."""
    bits = stored.missing
    if bits is None or len(bits) != -(-len(chunks) // 8):
        raise MalformedWorkMessage(f"the answer to a manifest needs a bit for each of {len(chunks)} chunks")
    return [chunk for index, chunk in enumerate(chunks) if bits[index // 8] >> index % 8 & 1]


class Ordered(Message, frozen=True, tag="ordered"):
    """The refused units of an order. The miner has accepted all others."""

    refused: Annotated[list[Refused], Meta(max_length=UNITS_MAX)]


class Collected(Message, frozen=True, tag="collected"):
    """The results and status of an assignment.

    Attributes
    ----------
    results, seals, failures
        The miner repeats results and failures until acknowledged, and result commitments until revealed.
    running, queued
        Number of this assignment's units in each state.
    held
        Number of results that wait for a higher payment voucher.
    needed
        The voucher total in wei that releases the next result; 0 if no result is held.
    earned
        Price of all released receipts in wei.
    offers
        Batches that wait for approval.
    committed, paid
        Price in wei of the committed and of the paid batches, according to the miner's node.
    note
        Human-readable reason for a delay, such as ``compiling the program, 40 %``.
    """

    results: Annotated[list[Result], Meta(max_length=UNITS_MAX)]
    seals: Annotated[list[ResultCommitment], Meta(max_length=UNIT_NUMBERS_MAX)]
    failures: Annotated[list[Failure], Meta(max_length=UNITS_MAX)]
    running: Count
    queued: Count
    held: Count
    needed: WeiText
    earned: WeiText
    offers: Annotated[list[BatchOffer], Meta(max_length=64)]
    committed: WeiText
    paid: WeiText
    note: Reason = ""


class Piece(Message, frozen=True, tag="piece"):
    """Part of an output."""

    data: Annotated[bytes, Meta(max_length=PIECE_BYTES_MAX)]


class ModelList(Message, frozen=True, tag="model-list"):
    """The program ids of a miner's models, and whether it is still busy with `Models.install` or why not."""

    models: Annotated[list[Hash], Meta(max_length=MODELS_MAX)]
    installing: bool = False
    problem: Reason = ""


class Shape(Message, frozen=True):
    """A kind of machine on which a miner runs native calls, described by its resources.

    Attributes
    ----------
    gpus
        The memory of each GPU, in bytes.
    seconds
        The longest time limit of a call; 0 for any.
    """

    cores: Count
    memory_bytes: Count
    gpus: Annotated[tuple[Count, ...], Meta(max_length=GPUS_MAX)] = ()
    seconds: Count = 0


class NativeOffer(Message, frozen=True, tag="native-offer", omit_defaults=True):
    """What a miner offers to native calls.

    Attributes
    ----------
    cores, memory_bytes
        The totals that running calls share.
    storage_bytes
        The room for files, packages and scratch space.
    pythons
        The versions of Python, such as ``3.12``.
    has_command
        Whether the jail has the requested program.
    kept
        The ids of this requester's resumable units that still run, or whose results it has not acknowledged.
    shapes
        The kinds of machine, of which one must fit a call. Without any, one machine has the totals.
    gpus, gpu_cores
        The total of GPUs, and the number of cores whose price each costs.
    has_agents
        Whether a call may lose its machine, and start again on another.
    connect, missing
        The request's destinations, and those of them that the miner does not allow. If it allows all, the
        offer describes only the machines that do.
    """

    cores: Count
    memory_bytes: Count
    storage_bytes: Count
    pythons: Annotated[list[Name], Meta(max_length=64)]
    has_command: bool
    kept: Annotated[list[Hash], Meta(max_length=UNIT_NUMBERS_MAX)]
    shapes: Annotated[tuple[Shape, ...], Meta(max_length=64)] = ()
    gpus: Count = 0
    gpu_cores: Annotated[int, Meta(ge=0, le=GPU_CORES_MAX)] = 0
    has_agents: bool = False
    connect: Entries = ()
    missing: Entries = ()

    def without_shapes(self) -> NativeOffer:
        """Return the offer for an older client, which refuses further fields."""
        return msgspec.structs.replace(self, shapes=(), gpus=0, gpu_cores=0, has_agents=False)


class Followed(Message, frozen=True, tag="followed"):
    """The status of an assignment, and the unconfirmed output of its streamed units."""

    collected: Collected
    partials: Annotated[list[Partial], Meta(max_length=UNITS_MAX)]


class Tailed(Message, frozen=True, tag="tailed"):
    """The newest bytes of each requested log that has grown. No receipt covers them."""

    pieces: Annotated[list[LogPiece], Meta(max_length=UNITS_MAX)]


class Detached(Message, frozen=True, tag="detached"):
    """The answer to `Detach`: the miner will end the running calls if the job closes early."""


SessionRequest: TypeAlias = (
    Put
    | PutChunks
    | Order
    | Stream
    | Collect
    | Follow
    | Read
    | ReadChunks
    | ProveOutput
    | TailLogs
    | Detach
    | Deflated
)
"""The requests that need a `Hello` first."""
WorkRequest: TypeAlias = Ask | Attest | AskEnclave | Models | Native | Hello | SessionRequest
WorkAnswer: TypeAlias = (
    Quote
    | Attestation
    | Welcome
    | Stored
    | Ordered
    | Collected
    | Piece
    | ModelList
    | Followed
    | NativeOffer
    | EnclaveOffer
    | Tailed
    | Detached
    | Deflated
)

_ENCODER: Final = msgspec.msgpack.Encoder()
_REQUESTS: Final[msgspec.msgpack.Decoder[WorkRequest]] = msgspec.msgpack.Decoder(WorkRequest)
_ANSWERS: Final[msgspec.msgpack.Decoder[WorkAnswer]] = msgspec.msgpack.Decoder(WorkAnswer)
_PARTIALS: Final = msgspec.msgpack.Decoder(Partial)


class MalformedWorkMessage(Error, ValueError):
    """The bytes are not a valid work message, or the message exceeds a limit."""


def encode_message(message: WorkRequest | WorkAnswer) -> bytes:
    """Serialise a message."""
    return _ENCODER.encode(message)


def decode_request(data: bytes) -> WorkRequest:
    """Decode a peer's request; raise `MalformedWorkMessage` if it is invalid."""
    return _decode(_REQUESTS.decode, data)


def decode_answer(data: bytes) -> WorkAnswer:
    """Decode a peer's response; raise `MalformedWorkMessage` if it is invalid."""
    return _decode(_ANSWERS.decode, data)


def encode_last_partial(partial: Partial) -> bytes:
    """Return the `Result.log` of a shortened unit, which repeats the output that may not have arrived."""
    return _ENCODER.encode(partial)


def decode_last_partial(log: bytes) -> Partial:
    """Decode the log of a shortened unit; raise `MalformedWorkMessage` if it is invalid."""
    return _decode(_PARTIALS.decode, log)


def _decode(decode: Callable[[bytes], T], data: bytes) -> T:
    if len(data) > MESSAGE_BYTES_MAX:
        raise MalformedWorkMessage(f"work message has {len(data)} bytes; the limit is {MESSAGE_BYTES_MAX}")
    try:
        return decode(data)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise MalformedWorkMessage(f"invalid work message: {error}"[:REASON_CHARACTERS_MAX]) from None
