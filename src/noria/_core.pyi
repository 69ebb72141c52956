"""Type stubs for the Rust engines (``crates/python``). The bindings contain no logic.

Hashes and roots have 32 bytes and addresses 20. Amounts are ``int`` in wei, gas prices are in wei per gas,
and times are in Unix seconds. Methods that end in ``_json`` return UTF-8 JSON in geth's format, ready to
embed in an RPC response. Every call that may take more than a few microseconds releases the GIL.
"""

from collections.abc import Callable, Mapping, Sequence
from os import PathLike
from typing import Any, Protocol, final, type_check_only

from noria.primitives.errors import Error

__version__: str

# ---------------------------------------------------------------- errors
class NoriaError(Error):
    """Base of every error that an engine raises."""

class InvalidEncoding(NoriaError):
    """Bytes that are not strict, canonical RLP (or too deep, or too long)."""

class InvalidKey(NoriaError):
    """A private key, public key or signature that is not valid on its curve."""

class InvalidTransaction(NoriaError):
    """A transaction that cannot be accepted. ``args == (kind, message)``.

    ``kind`` is a stable name: ``"encoding"``, ``"signature"``, ``"chain-id"``, ``"blob-unsupported"``,
    ``"type-unsupported"``, ``"nonce-too-low"``, ``"nonce-too-high"``, ``"insufficient-funds"``,
    ``"intrinsic-gas"``, ``"gas-limit"``, ``"fee-too-low"``, ``"tip-above-fee"``, ``"init-code-size"``,
    ``"sender-not-eoa"``, ``"authorization"``, ``"other"``.
    """

class InvalidBlock(NoriaError):
    """A block that breaks a rule. ``args == (kind, message)``; ``kind`` names the rule, e.g. ``"state-root"``."""

class InvalidProof(NoriaError):
    """Untrusted data that does not match the hash that commits to it, or is incomplete."""

class UnknownBlock(NoriaError):
    """A block hash or number that the store does not hold."""

class HistoryRemoved(UnknownBlock):
    """Pruning has deleted the requested block or state. The message names the oldest one that remains."""

class InvalidRequest(NoriaError):
    """A malformed call request, override or specification."""

class StoreError(NoriaError):
    """The store cannot be opened, read or written. The message gives the remedy."""

class StoreLocked(StoreError):
    """Another process holds this data directory."""

class StoreForeign(StoreError):
    """The directory holds another chain's store, or data that is not a Noria store."""

class StoreSchema(StoreError):
    """The store was written by an incompatible version."""

class StoreTruncated(StoreError):
    """The data file is shorter than its own page table says."""

class StoreUnsettled(StoreError):
    """The machine stopped while disk syncs were deferred (`Engine.defer_sync`), so the store may be damaged."""

class StoreFull(StoreError):
    """The disk is full or the store has reached its maximum size. The commit was rolled back."""

# ---------------------------------------------------------------- hashes, codecs, keys (crates/crypto)
RlpItem = bytes | list["RlpItem"]

def find_bytes(data: bytes, needle: bytes) -> int | None: ...
def keccak256(data: bytes) -> bytes: ...
def blake3(data: bytes) -> bytes: ...
def blake3_of(parts: Sequence[bytes]) -> bytes:
    """Return the hash of the joined parts, without joining them."""

@final
class Blake3:
    """An incremental BLAKE3 hash, for one thread at a time."""

    def update(self, data: bytes) -> None: ...
    def digest(self) -> bytes: ...

BLAKE3_LEAF_BYTES: int
"""Size of the pieces in which a long input can be verified against its BLAKE3 hash."""

def blake3_leaf(index: int, data: bytes, alone: bool) -> bytes:
    """Return the leaf hash of a piece, or raise `ValueError`. Set ``alone`` if it is the only piece."""

def blake3_root(leaves: bytes) -> bytes:
    """Return the root hash of concatenated 32-byte leaf hashes, or raise `ValueError`."""

def rlp_encode(item: Any) -> bytes:
    """Encode nested lists of bytes."""

def rlp_decode(data: bytes) -> Any:
    """Decode strictly (canonical lengths, nothing trailing, depth at most 1024); raise `InvalidEncoding`."""

def trie_root(items: Sequence[tuple[bytes, bytes]], secure: bool = False) -> bytes:
    """Return the root of a Merkle-Patricia trie after applying these writes in order.

    An empty value deletes its key. With ``secure``, the trie hashes the keys.
    """

def private_key_address(private_key: bytes) -> bytes: ...
def sign_digest(private_key: bytes, digest: bytes) -> bytes:
    """Return the 65-byte signature ``r ‖ s ‖ y_parity`` (low s, RFC 6979)."""

def recover_address(digest: bytes, signature: bytes) -> bytes:
    """Return the address that signed ``digest``, or raise `InvalidKey`."""

def bls_secret_key(seed: bytes) -> bytes:
    """Derive a 32-byte secret key from a seed of at least 32 bytes (EIP-2333 ``KeyGen``)."""

def bls_public_key(secret_key: bytes) -> bytes:
    """Return the 48-byte public key (minimal-pubkey-size variant)."""

def bls_sign(secret_key: bytes, message: bytes) -> bytes:
    """Return a 96-byte signature with the ciphersuite ``BLS_SIG_BLS12381G2_XMD:SHA-256_SSWU_RO_POP_``."""

def bls_verify(public_key: bytes, message: bytes, signature: bytes) -> bool: ...
def bls_aggregate(signatures: Sequence[bytes]) -> bytes:
    """Aggregate one or more signatures, or raise `InvalidKey`."""

def bls_verify_aggregate(public_keys: Sequence[bytes], message: bytes, signature: bytes) -> bool:
    """Verify an aggregate signature of one message. An empty key list fails."""

def bls_verify_many(signed: Sequence[tuple[bytes, bytes, bytes]], seed: bytes) -> bool:
    """Verify a batch of (public key, message, signature). An empty batch fails.

    ``seed`` must be 32 secret bytes that are used only once.
    """

# ---------------------------------------------------------------- quotes (crates/attestation)

INTEL_ROOT: bytes
TEST_ROOT: bytes
MAX_QUOTE_BYTES: int
MAX_COLLATERAL_BYTES: int

class QuoteError(NoriaError):
    """A quote or its collateral is not valid. ``args`` is (kind, message)."""

def quote_verify(quote: bytes, collateral: bytes, root: bytes, time: int) -> dict[str, Any]:
    """Verify a quote and return its claims, with kind and status as numbers. Releases the GIL."""

def quote_origin(quote: bytes) -> tuple[int, bytes, str, bytes]:
    """Return the unverified kind, FMSPC, PCK issuer ("processor" or "platform") and last certificate."""

def quote_trim(quote: bytes) -> bytes:
    """Remove zeros after the end of a quote. Any other input is returned unchanged."""

def quote_outdated(quote: bytes, collateral: bytes) -> list[str]:
    """Describe each component that is older than the collateral requires."""

# ---------------------------------------------------------------- transactions (crates/evm)
@final
class Transaction:
    """A decoded, signature-checked transaction. Immutable."""

    hash: bytes
    sender: bytes
    nonce: int
    type: int
    """0 legacy, 1 EIP-2930, 2 EIP-1559, 4 EIP-7702."""
    gas_limit: int
    max_fee_per_gas: int
    """Gas price for types 0 and 1."""
    max_priority_fee_per_gas: int
    """Gas price for types 0 and 1."""
    value: int
    to: bytes | None
    chain_id: int | None
    raw: bytes
    """Network encoding (EIP-2718)."""
    size: int
    max_cost: int
    """``value + gas_limit * max_fee_per_gas`` in wei."""
    def effective_tip(self, base_fee: int) -> int | None:
        """Return the tip per gas at this base fee, or ``None`` if the fee cap is below the base fee."""
    def to_json(self) -> bytes:
        """The geth RPC object of a pending transaction."""

def build_transaction(
    request: bytes, *, private_key: bytes | None = None, impersonate: bool = False
) -> Transaction:
    """Build a transaction from an RPC object, as JSON, that has a nonce, a gas limit and fees.

    Without a key its signature is zero, or a mark that only `DevEngine` accepts if ``impersonate`` is set.
    """

def decode_transaction(raw: bytes) -> Transaction:
    """Decode one network-encoded transaction and recover its sender; raise `InvalidTransaction`."""

def decode_transactions(raws: Sequence[bytes]) -> list[Transaction | InvalidTransaction]:
    """Decode transactions on all cores. The result holds an error in place of each invalid one."""

# ---------------------------------------------------------------- chain engine (crates/state, crates/evm)
@final
class Header:
    """A payload header (Ethereum's, difficulty 0)."""

    hash: bytes
    parent_hash: bytes
    number: int
    timestamp: int
    state_root: bytes
    transactions_root: bytes
    receipts_root: bytes
    fee_recipient: bytes
    prev_randao: bytes
    parent_beacon_block_root: bytes
    gas_limit: int
    gas_used: int
    base_fee_per_gas: int
    extra_data: bytes
    logs_bloom: bytes
    def rlp(self) -> bytes: ...
    def next_base_fee(self) -> int:
        """Base fee of a child block (EIP-1559)."""
    def to_json(self) -> bytes:
        """The geth ``newHeads`` object."""

@final
class Account:
    nonce: int
    balance: int
    code_hash: bytes
    storage_root: bytes

@final
class BlockAttributes:
    """The fields of the next payload that the proposer chooses."""

    def __init__(
        self,
        *,
        timestamp: int,
        fee_recipient: bytes,
        prev_randao: bytes,
        parent_beacon_block_root: bytes,
        gas_limit: int,
        extra_data: bytes = b"",
        system_calls: Sequence[tuple[bytes, bytes]] = (),
    ) -> None:
        """The (contract, calldata) ``system_calls`` run in order at block start, after EIP-4788 and EIP-2935."""

@final
class ExecutedBlock:
    """The result of building or executing a block; nothing is stored until `Engine.commit`."""

    header: Header
    transaction_hashes: list[bytes]
    rejected: list[tuple[bytes, str, str]]
    """(transaction hash, kind, message) of each candidate that the build skipped as invalid.

    Candidates skipped because the block was full or the deadline had passed are not listed.
    """
    console: tuple[list[bytes], int] | None
    """The calldata of each ``console.log``, and the number of later ones beyond the limits.

    It is ``None`` without a message, and always before `DevEngine.record_console`.
    """
    def rlp(self) -> bytes:
        """``rlp([header, transactions, [], []])``, the block as Ethereum encodes it."""
    def to_json(self, full: bool) -> bytes:
        """The RPC's block object, with whole transactions or their hashes."""

@final
class CallResult:
    """Outcome of a read-only execution."""

    status: str
    """``"success"``, ``"revert"`` or ``"halt"``."""
    output: bytes
    gas_used: int
    error: str
    """geth's message for a halt (``"out of gas"``, ``"invalid opcode: ..."``), otherwise empty."""
    console: tuple[list[bytes], int] | None
    """As in `ExecutedBlock`. An estimate has the messages of one attempt."""

@final
class Engine:
    """Store, state and EVM of one chain in one data directory. Thread-safe; reads see a consistent snapshot."""

    def __init__(
        self,
        path: str,
        genesis: bytes,
        *,
        sync: bool = True,
        max_bytes: int = ...,
        upstream: Upstream | None = None,
    ) -> None:
        """Open or create. ``genesis`` is the JSON of `noria.execution.spec.chain_spec.ChainSpec.engine_json`.

        ``sync=False`` gives up durability against power loss (never against a killed process).
        A genesis with a ``base`` forks the state of ``upstream``, so reads can block and raise `UpstreamFailure`.
        Raise a `StoreError` subclass, or `InvalidRequest` for a bad specification."""
    is_fork: bool
    genesis_hash: bytes
    chain_id: int
    @property
    def head(self) -> Header: ...
    def close(self) -> None: ...
    def rule_changes_json(self) -> bytes:
        """For each hard fork, oldest first: ``[time, whether Prague applies, {precompile: address}]``."""
    # -- blocks
    def header(self, block_hash: bytes) -> Header | None: ...
    def canonical_hash(self, number: int) -> bytes | None: ...
    def is_canonical(self, block_hash: bytes) -> bool: ...
    def transaction_hashes(self, block_hash: bytes) -> list[bytes] | None: ...
    def transactions(self, block_hash: bytes) -> list[Transaction] | None: ...
    def transaction_location(self, tx_hash: bytes) -> tuple[bytes, int, int] | None:
        """(block hash, block number, index) on the canonical chain."""
    def block_rlp(self, block_hash: bytes) -> bytes | None: ...
    def block_json(self, block_hash: bytes, full: bool) -> bytes | None: ...
    def transaction_json(self, block_hash: bytes, index: int) -> bytes | None: ...
    def receipt_json(self, block_hash: bytes, index: int) -> bytes | None: ...
    def block_receipts_json(self, block_hash: bytes) -> bytes | None: ...
    def raw_transaction(self, block_hash: bytes, index: int) -> bytes | None: ...
    def raw_receipts(self, block_hash: bytes) -> list[bytes] | None: ...
    def logs_json(
        self,
        block_hashes: Sequence[bytes],
        addresses: Sequence[bytes],
        topics: Sequence[Sequence[bytes] | None],
        limit: int,
    ) -> bytes:
        """Return these blocks' matching logs in order. Raise `InvalidRequest` if they exceed ``limit``."""
    def logs_range_json(
        self,
        first: int,
        last: int,
        addresses: Sequence[bytes],
        topics: Sequence[Sequence[bytes] | None],
        limit: int,
    ) -> bytes:
        """Like `logs_json`, for the canonical blocks from ``first`` to ``last`` inclusive."""
    def fee_history(
        self, newest: bytes, count: int, percentiles: Sequence[float]
    ) -> list[tuple[Header, list[int]]]:
        """Return each block's header and effective tips at these percentiles of gas used, oldest first."""
    # -- state at a block
    def account(self, block_hash: bytes, address: bytes) -> Account:
        """Return the account, or an empty one if it does not exist. May raise `UnknownBlock`."""
    def nonces(self, block_hash: bytes, addresses: Sequence[bytes]) -> list[tuple[int, int]]:
        """Return the (nonce, balance) of each address in one read."""
    def code(self, block_hash: bytes, address: bytes) -> bytes: ...
    def storage(self, block_hash: bytes, address: bytes, slot: bytes) -> bytes: ...
    def proof_json(self, block_hash: bytes, address: bytes, slots: Sequence[bytes]) -> bytes:
        """The ``eth_getProof`` object."""
    def state_proof(self, block_hash: bytes, address: bytes, slots: Sequence[bytes]) -> list[bytes]:
        """The trie nodes that `verify_state_proof` needs for an account and these slots."""
    def call_witness(
        self,
        block_hash: bytes,
        request: bytes,
        *,
        gas_cap: int,
        max_bytes: int,
        known_codes: Sequence[bytes] = (),
        block_overrides: bytes | None = None,
    ) -> tuple[list[bytes], list[bytes]]:
        """The nodes and codes that a `call` reads, for `CallVerifier`. The nodes include old headers.

        Omits the codes whose hashes are in `known_codes`. Raises `InvalidRequest` above `max_bytes`.
        """
    # -- read-only execution: `request` is the RPC call object, and overrides are geth's objects, all as JSON
    def call(
        self,
        block_hash: bytes,
        request: bytes,
        *,
        gas_cap: int,
        state_overrides: bytes | None = None,
        block_overrides: bytes | None = None,
    ) -> CallResult: ...
    def estimate_gas(
        self,
        block_hash: bytes,
        request: bytes,
        *,
        gas_cap: int,
        state_overrides: bytes | None = None,
        block_overrides: bytes | None = None,
    ) -> tuple[int, CallResult]:
        """Return the lowest gas limit that succeeds with its result, or 0 and the failing result."""
    def access_list_json(
        self,
        block_hash: bytes,
        request: bytes,
        *,
        gas_cap: int,
        state_overrides: bytes | None = None,
        block_overrides: bytes | None = None,
    ) -> bytes:
        """The ``eth_createAccessList`` object."""
    def simulate_json(self, block_hash: bytes, payload: bytes, *, gas_cap: int) -> bytes:
        """The result of ``eth_simulateV1``. All calls share ``gas_cap``.

        Besides the usual kinds, `InvalidTransaction` can be ``"block-number"``, ``"block-time"``,
        ``"block-gas"`` or ``"limit"``.
        """
    # -- building and importing
    def build(
        self,
        parent_hash: bytes,
        attributes: BlockAttributes,
        transactions: Sequence[Transaction],
        *,
        deadline_seconds: float | None = None,
    ) -> ExecutedBlock:
        """Execute candidates in order until the gas limit or the deadline; invalid ones are skipped."""
    def execute(self, block_rlp: bytes, system_calls: Sequence[tuple[bytes, bytes]]) -> ExecutedBlock:
        """Validate a block against its parent and execute it, or raise `InvalidBlock` or `UnknownBlock`."""
    def commit(self, block: ExecutedBlock, *, make_head: bool) -> None:
        """Store block, receipts and state in one atomic, durable transaction; with ``make_head`` the same
        transaction makes it the canonical head (reorganising if its parent was not the head)."""
    def defer_sync(self) -> None:
        """Let commits return before they reach the disk, until the next `Engine.sync`.

        A killed process loses nothing. After a power loss in this period, opening the store raises
        `StoreUnsettled`. This has no effect with ``sync=False``.
        """
    def sync(self) -> None:
        """Flush all commits to disk and make later commits durable again."""
    def set_head(self, block_hash: bytes) -> tuple[list[bytes], list[bytes]]:
        """Make a stored block the head. Return the removed (newest first) and added (oldest first) hashes."""
    @property
    def prunable(self) -> bool:
        """Whether `enable_pruning` was called on this store."""
    @property
    def first_state(self) -> int:
        """Number of the oldest block with a readable state. The genesis state always stays readable."""
    @property
    def first_block(self) -> int:
        """Number of the oldest block after genesis: 1 until pruning deletes blocks."""
    @property
    def start_block(self) -> int:
        """Number of the block whose state was downloaded, or 0 if the store began at genesis."""
    @property
    def history_start(self) -> int:
        """Number of the oldest block after genesis that the store has ever held. Pruning does not raise it."""
    def require_block(self, number: int) -> None:
        """Raise `HistoryRemoved` if pruning has deleted the canonical block with this number."""
    def enable_pruning(self) -> None:
        """Permit `prune`. Versions that cannot prune refuse the store from now on."""
    def prune(self, first_state: int, first_block: int, limit: int, keep: Sequence[int] = ()) -> bool:
        """Delete older states and blocks in one atomic step, and return whether none remain.

        The canonical block `first_state` must be final. A step deletes at most `limit` records plus those of
        one block. The head's state and 256 blocks below the oldest state always stay, as do the blocks
        whose numbers are in `keep`.
        """
    @property
    def max_bytes(self) -> int:
        """The size that the data file may reach. It is less than requested if address space is scarce."""
    def used_bytes(self) -> int:
        """Return the size of the data file's pages that hold records."""
    def count_nodes(self) -> tuple[int, int]:
        """Return the numbers of stored and of reachable trie nodes. Reads every state."""
    # -- child chains: `anchor` is the RLP of a main-chain header, and the parent may be any stored block
    def build_child(
        self,
        parent_hash: bytes,
        anchor: bytes,
        entries: Sequence[_Entry],
        transactions: Sequence[Transaction],
        *,
        timestamp: int,
        fee_recipient: bytes,
        max_proof_bytes: int = 388_000,
        max_posted_bytes: int = 119_000,
    ) -> ChildBlock:
        """Build a block that one transaction can prove, or raise `InvalidBlock`.

        The block takes the first entries that fit, and at least one. If it takes them all, it continues with
        the candidates until one does not fit. Invalid candidates are in ``executed.rejected``, as are those
        that fit into no block: ``"too-much-state"``, ``"oversized"`` and ``"gas-limit"``.
        """
    def execute_child(
        self, parent_hash: bytes, anchor: bytes, entries: Sequence[_Entry], posted: bytes
    ) -> ChildBlock:
        """Execute a posted block with exactly the entries that it takes. A false one raises `InvalidBlock`."""
    def replay_child(self, block_hash: bytes) -> ChildBlock:
        """Execute a stored block again. Raises `InvalidRequest` for the genesis block."""
    def child_proof(self, block_hash: bytes) -> bytes:
        """Return the proof of a stored block, without the length that ends the input of ``EXECUTE``."""
    def execution_witness_json(self, block_hash: bytes) -> bytes:
        """The ``debug_executionWitness`` object of a child's block."""
    def forced_room(self, parent_hash: bytes, raw: bytes, *, timestamp: int) -> int:
        """Return the least room with which a transaction runs as the first entry after this block.

        The state can grow before it runs, so add a margin. Raises `InvalidTransaction` with the reason if
        it would be left out with any room.
        """

class Upstream(Protocol):
    """Supplies the state that an `Engine` forks. Any thread may call it; exceptions become `UpstreamFailure`."""

    def account(self, address: bytes, /) -> tuple[int, bytes, bytes]:
        """Return the nonce, the balance in 32 bytes, and the code."""
    def slot(self, address: bytes, slot: bytes, /) -> bytes: ...
    def block_hash(self, number: int, /) -> bytes: ...

@final
class DevEngine:
    """The operations of an engine that break consensus rules. Only development chains use them."""

    def __init__(self, engine: Engine) -> None: ...
    def build(
        self,
        parent_hash: bytes,
        attributes: BlockAttributes,
        transactions: Sequence[Transaction],
        *,
        base_fee: int,
        deadline_seconds: float | None = None,
    ) -> ExecutedBlock:
        """Like `Engine.build`, with any time, gas limit and base fee, and impersonated contracts as senders."""
    @staticmethod
    def foreign_transaction(json: bytes, sender: bytes) -> Transaction:
        """Read the RPC object of another chain's transaction, even with blobs; raise `InvalidTransaction`."""
    def commit(self, block: ExecutedBlock) -> None:
        """Store a block as the head. If it was stored before, it loses the edits of that time."""
    def hold(self, block: ExecutedBlock) -> bytes:
        """Return a handle that state reads and calls take instead of a block hash. The last 64 stay valid."""
    def edit_state(self, block_hash: bytes, changes: bytes) -> None:
        """Apply a state override, as JSON, to the stored state after a block. The block keeps its hash."""
    def state_version(self, block_hash: bytes) -> tuple[bytes, int]: ...
    def restore_state(self, block_hash: bytes, version: tuple[bytes, int]) -> None:
        """Undo the edits of a block's state since `state_version` returned ``version``."""
    def restore_genesis(self) -> None:
        """Undo all edits of the genesis state."""
    def dump_state(self, block_hash: bytes) -> bytes:
        """The accounts after a block by address, as JSON. A fork lists only its own changes."""
    def record_console(self) -> None:
        """Collect the messages of ``console.log`` in calls, estimates and `build`, until `take_over`."""
    def set_chain_id(self, chain_id: int) -> None:
        """Change the chain id until the engine closes."""
    def take_over(self, other: Engine) -> None:
        """Close this engine's store and continue with that of ``other``, which is then closed."""

@final
class Tracer:
    """One of geth's tracers on an engine. ``options`` is geth's JSON object; traces above ``max_bytes`` fail."""

    def __init__(
        self, engine: Engine, options: bytes, *, max_bytes: int, timeout_seconds: float | None = None
    ) -> None:
        """``timeout_seconds`` limits the execution of each traced transaction."""
    def block(self, block_hash: bytes, only: int | None = None) -> list[tuple[bytes, bytes]]:
        """The hash and the trace, as JSON, of each transaction of a block, or of the one at index ``only``."""
    def call(
        self,
        block_hash: bytes,
        request: bytes,
        *,
        gas_cap: int,
        state_overrides: bytes | None = None,
        block_overrides: bytes | None = None,
        before: int | None = None,
    ) -> bytes:
        """The trace of a call after a block, or before its transaction at index ``before``."""

def compact_store(path: str, progress: Callable[[int, int], object]) -> None:
    """Atomically replace a closed store's data file with a dense copy.

    `progress` receives the copied and the total number of records.
    """

# ---------------------------------------------------------------- state download and proven reads
@final
class StateTransfer:
    """Exports and imports an engine's states and old blocks. Every write is atomic and durable."""

    def __new__(cls, engine: Engine) -> StateTransfer: ...
    def parts(self, block_hash: bytes, request: bytes) -> bytes:
        """Answer a request from `wanted`. Raises `UnknownBlock` or `InvalidRequest`."""
    def receipts(self, block_hash: bytes) -> bytes:
        """A block's receipts for `finish` and `store_older`. Raises `UnknownBlock`."""
    def begin(self, state_root: bytes) -> None:
        """Start or resume an import, keeping the stored parts that fit. `Engine.commit` discards it.

        Raises `StoreError` if the engine has blocks after genesis.
        """
    def wanted(self, most: int, busy: Sequence[bytes]) -> tuple[list[bytes], bytes] | None:
        """The positions of up to `most` missing parts that are not `busy`, and the request for them."""
    def store(self, positions: Sequence[bytes], answer: bytes) -> int:
        """Store the parts in an answer and return their number, or store none and raise `InvalidProof`."""
    def millionths(self) -> int:
        """An estimate of the imported share of the state."""
    def finish(self, block_rlp: bytes, receipts: bytes, ancestors: Sequence[bytes]) -> None:
        """Make the trusted block of the imported state the head, and enable pruning.

        `ancestors` are the 256 headers before it, newest first and without genesis. Raises `InvalidProof`
        for wrong receipts or ancestors, `InvalidBlock` for a wrong body, and `StoreError` for missing parts.
        """
    def replace_with(self, other: Engine) -> None:
        """Replace all blocks and states with those of an engine of the same chain, or raise `StoreError`."""
    def count_slots(self, block_hash: bytes, address: bytes, low: bytes, high: bytes) -> int:
        """Count an account's nonzero slots with values from `low` to `high`, which have 32 bytes each."""
    def store_older(self, blocks: Sequence[tuple[bytes, bytes]]) -> None:
        """Store the blocks before `Engine.first_block` with their receipts, newest first.

        Raises `InvalidProof` for wrong receipts and `InvalidBlock` for wrong blocks.
        """

@final
class CallVerifier:
    """Runs calls without a store. `genesis` is the specification that `Engine` takes."""

    def __new__(cls, genesis: bytes) -> CallVerifier: ...
    def call(
        self,
        header_rlp: bytes,
        request: bytes,
        nodes: Sequence[bytes],
        codes: Sequence[bytes],
        *,
        gas_cap: int,
        block_overrides: bytes | None = None,
    ) -> CallResult:
        """`Engine.call` after a trusted header. Raises `InvalidProof` if the call reads a missing item."""

def decode_header(rlp: bytes) -> Header:
    """Decode a payload header, or raise `InvalidEncoding`."""

def verify_state_proof(
    state_root: bytes, address: bytes, slots: Sequence[bytes], nodes: Sequence[bytes]
) -> tuple[Account, list[bytes]]:
    """Read an account and its slots from trie nodes in any order, or raise `InvalidProof`."""

# ---------------------------------------------------------------- child chains (crates/evm/src/child)
class _Entry(Protocol):
    """An inbox entry, such as `noria.childchain.messages.Entry`."""

    @property
    def kind(self) -> int: ...
    @property
    def sender(self) -> bytes: ...
    @property
    def to(self) -> bytes: ...
    @property
    def value(self) -> int: ...
    @property
    def room(self) -> int: ...
    @property
    def time(self) -> int: ...
    @property
    def raw(self) -> bytes: ...

@final
class EntryResult:
    """The result of an inbox entry."""

    left_out: str | None
    """``"room"``, ``"gas-limit"``, ``"expired"`` or another kind of `InvalidTransaction`; ``None`` if it ran."""
    reason: str
    """The message for `left_out`, otherwise empty."""
    witness_bytes: int
    """The witness size of a forced transaction, as far as it was measured."""

@final
class ChildBlock:
    """A child's block. Pass `executed` to `Engine.commit` to store it."""

    executed: ExecutedBlock
    header: Header
    posted: bytes
    entries: list[EntryResult]
    """One result for each entry that the block takes."""
    work: int
    inbox: int
    """Number of entries that this block and its ancestors have taken."""
    inbox_hash: bytes
    outbox_root: bytes
    proof_bytes: int
    """An upper bound for the length of the proof."""

def child_specification(chain_id: int, gateway: bytes) -> bytes:
    """Return the specification of a child's `Engine`, given the code of ``Gateway``."""

def check_child_transaction(transaction: Transaction) -> None:
    """Raise `InvalidTransaction` if it lacks replay protection, or its gas limit exceeds a block's work."""

def split_blocks(blocks: bytes) -> list[tuple[bytes, bytes, int, int]]:
    """Split concatenated posted blocks as ``BLOCKS`` does, or raise `InvalidBlock`.

    Each row is (posted bytes, block hash, time, entries taken). The transactions are not checked.
    """

def execute_proof(
    input: bytes, gateway: bytes, gas: int, now: int, letters: bool = True
) -> tuple[bytes, int]:
    """Run ``EXECUTE`` at the main chain's time ``now``. Return output and gas used, or raise `InvalidBlock`."""

# ---------------------------------------------------------------- conformance
def run_state_test(
    document: bytes, forks: Sequence[str] | None = None, witness: bool = False
) -> list[dict[str, Any]]:
    """Run one GeneralStateTest file. One row per case:
    ``{"name", "fork", "index", "pass", "stateRoot", "error"}`` (``error`` is ``""`` when it passed).

    With ``witness``, each case runs a second time on only the nodes and codes that it has read. The row then
    describes that run, and also has ``"witness_nodes"``.
    """

# ---------------------------------------------------------------- sandbox (crates/sandbox)
INSTRUMENTER_VERSION: int
"""Version of the fuel table and the injected code. It is part of the chain's rules."""
FUEL_MAX: int
"""Maximum fuel that a unit can use, regardless of its limit."""

class UpstreamFailure(NoriaError):
    """The node behind a forked state did not answer as required."""

class InvalidProgram(NoriaError):
    """A program that cannot be run. ``args == (kind, message)``.

    ``kind`` is a stable name: ``"not-webassembly"``, ``"invalid"``, ``"feature"``, ``"limit"``, ``"import"``,
    ``"reserved-export"`` (outside the determinism profile), ``"not-a-command"`` (no ``_start``, or an import that
    the host lacks), ``"unsupported"`` (by this engine), ``"compiler"``, ``"blobs"`` (an invalid section
    ``noria.blobs`` or model).
    """

class CacheFailure(NoriaError):
    """The compiled-code cache is writable by other users or unreadable, or its disk is full."""

class MachineFailure(NoriaError):
    """This machine could not run a unit (out of memory, or an engine bug). This is never a unit's result."""

class BlobMissing(MachineFailure):
    """A blob that the program names is missing or damaged on this machine."""

@final
class ModelPlan:
    """The sizes and prices in a model's file. May raise `OSError`, or `ValueError` for an invalid model."""

    def __new__(cls, path: str | PathLike[str]) -> ModelPlan: ...
    @property
    def vocabulary(self) -> int: ...
    @property
    def weights(self) -> int: ...
    @property
    def context_max(self) -> int: ...
    @property
    def context_bytes(self) -> int:
        """The memory of a context with `context_max` tokens."""
    @property
    def prices(self) -> tuple[int, int, int, int, int]:
        """Fuel per step, new token, step with scores, scored position and pair of positions."""
    def fuel(self, length: int, tokens: int, last: int) -> int:
        """Return the price of a step that follows ``length`` tokens, without that of the host call."""

@final
class ModelContext:
    """Runs a model outside the sandbox, with one of `model_kernels` or the fastest. Errors as for `ModelPlan`."""

    def __new__(cls, path: str | PathLike[str], kernel: str | None = None) -> ModelContext: ...
    def step(self, tokens: Sequence[int], last: int) -> bytes:
        """Return the bytes that ``noria.model_step`` would write, or raise `ValueError`."""

@final
class PromptCache:
    """Keys and values of the latest texts, for `Program.with_prompt_cache`. All models share ``bytes_max``."""

    def __new__(cls, bytes_max: int) -> PromptCache: ...
    @property
    def size_bytes(self) -> int: ...
    @property
    def reused_tokens(self) -> int:
        """The number of tokens that units have taken from it."""

def model_kernels() -> list[str]:
    """Return the names of the integer kernels that this processor can run."""

def attachments(module: bytes) -> list[tuple[str, bytes, int]]:
    """Return the name, id and size of each blob that a module needs. May raise `InvalidProgram`."""

@final
class Outcome:
    """The result of a unit, the same on every machine."""

    @property
    def status(self) -> int:
        """0 ok, 1 failed, 2 out of fuel, 3 too large at the start, 4 stack limit, 5 output limit."""
    @property
    def output(self) -> bytes:
        """The program's stdout, or the log if the unit failed."""
    @property
    def log(self) -> bytes:
        """The program's stderr, truncated to 64 KiB."""
    @property
    def fuel(self) -> int:
        """Fuel used; the whole limit with status 2."""

@final
class LogTail:
    """The last ``capacity`` bytes of one running unit's log, also beyond 64 KiB."""

    def __new__(cls, capacity: int) -> LogTail: ...
    def take(self) -> tuple[int, bytes]:
        """Remove the unread bytes, and return their offset in the log and the bytes. Any thread may call this."""

@final
class Program:
    """A program that is ready to run; every run has a fresh instance. May be used by many threads at once."""

    @property
    def id(self) -> bytes:
        """``H("noria/program/1" ‖ module bytes)``."""
    @property
    def context_bytes(self) -> int:
        """The memory of its model's largest context; 0 without a model."""
    def with_prompt_cache(self, cache: PromptCache, requester: bytes) -> Program:
        """Return a copy whose units reuse the beginnings of this requester's texts, with the same output and fuel."""
    def run(
        self,
        input: bytes,
        fuel_limit: int,
        job_key: bytes | None = None,
        on_output: Callable[[int, bytes, int], object] | None = None,
        folder: bytes | None = None,
        read_chunk: Callable[[bytes], bytes] | None = None,
        *,
        tail: LogTail | None = None,
    ) -> Outcome:
        """Run one unit with the GIL released. May raise `MachineFailure`.

        Only fuel limits the run. For a time limit, run the unit in a process that can be killed.
        With ``job_key``, the input is sealed and the outcome is that of an enclave. May then raise `SealBroken`.
        Otherwise ``on_output`` receives the offset, bytes and fuel of each part (``docs/protocol/sandbox.md``), possibly in
        another thread. An exception in it ends the unit and is raised here.

        ``folder`` is a manifest, and ``read_chunk`` returns its chunks by blob id, under the same rules for threads and
        exceptions. The output then includes the changed files. A wrong chunk is a `MachineFailure`. An invalid
        manifest is a `ValueError`, and so is a folder with ``job_key`` or ``on_output``.

        A new ``tail`` receives the log while the unit runs. With ``job_key``, it is a `ValueError`.
        """
    def clean_up(self) -> None:
        """Restore the pages of the last unit and prepare the next instance. Call it after sending the answer.

        From the first call on, a unit returns before that work. If the caller omits a call, the next unit does it.
        """
    @property
    def is_optimised(self) -> bool:
        """Whether the optimiser had a profile for it (``docs/internals/optimiser.md``)."""
    @property
    def image_bytes(self) -> int:
        """The memory that an image occupies; 0 for another program."""
    def run_app(
        self,
        input: bytes,
        fuel_limit: int,
        *,
        seed: bytes,
        manifests: tuple[bytes, bytes],
        times: tuple[int, int],
        room: int,
        environment: list[str],
        read_chunk: Callable[[bytes], bytes],
        derive: Callable[[bytes, int], tuple[int, bytes]],
        scripts: tuple[str, str] | None,
    ) -> tuple[Outcome, Program | None]:
        """Run a hosted application, as ``docs/protocol/sandbox.md`` describes. Errors are those of `run`.

        ``manifests`` are the version's and the state's. ``times`` are the start-up's and the run's, in nanoseconds.
        ``derive`` gets a write to ``/dev/kdf`` and the fuel that is left, and returns the price and the key.
        With ``scripts``, the first runs as a start-up. If it returns, the result includes an image that runs the second.
        """

@final
class Sandbox:
    """An engine and its cache of compiled code, which all processes of one user share.

    ``engine`` is ``"wasmtime"`` (machine code), ``"baseline"`` (machine code without optional processor features),
    ``"sgx"`` (machine code for enclaves), ``"pulley"`` or ``"wasmi"`` (interpreters; the latter without
    exceptions). All give a unit the same outcome.
    ``cache_dir`` is created if missing. May raise `CacheFailure`, `MachineFailure`, or `ValueError` for an
    unknown engine.
    """

    def __new__(cls, cache_dir: str | PathLike[str], engine: str = "wasmtime") -> Sandbox: ...
    @property
    def engine(self) -> str: ...
    def load(
        self,
        module: bytes,
        files: Mapping[str, bytes] | None = None,
        blobs: str | PathLike[str] | None = None,
    ) -> Program:
        """Validate, instrument and compile a module, or load it from the cache.

        ``files`` maps paths below ``/`` to the contents that the program can read. Compiling a large module
        takes about a minute and releases the GIL. If another process is compiling the same module, this call
        waits for it. May raise `InvalidProgram`, `CacheFailure`, or `ValueError` for an invalid path.

        A module that names blobs needs the folder ``blobs`` instead of ``files``. Each blob's file name is its id
        in hexadecimal. May then raise `BlobMissing`.
        """
    def load_file(self, path: str | PathLike[str]) -> Program:
        """Like `load`, but the module's bytes occupy no memory during the compilation. May raise `OSError`."""
    def load_cached(self, program_id: bytes, files: Mapping[str, bytes] | None = None) -> Program | None:
        """Return the program with this ID if it is already compiled and has no blobs."""
    def progress(self) -> tuple[str, int, int]:
        """Return (stage, compiled functions, total functions) of a `load` that runs in another thread.

        The stages are ``"idle"``, ``"instrumenting"``, ``"compiling"``, ``"waiting"`` (for another process)
        and ``"loading"``.
        """

class SealBroken(NoriaError):
    """The job key does not open these bytes, or an enclave's seal key is unusable."""

def wrap_job_key(
    key: bytes, seal_key: bytes, genesis_root: bytes, job: int, signer: bytes, program: bytes
) -> bytes:
    """Encrypt a job key for one enclave, job and program. May raise `SealBroken`."""

def hpke_public(secret: bytes) -> bytes:
    """Return the X25519 public key of 32 random bytes."""

def hpke_seal(public: bytes, info: bytes, text: bytes) -> bytes:
    """Encrypt with HPKE, which adds 48 bytes. Raises `ValueError` if the public key is unusable."""

def hpke_open(secret: bytes, info: bytes, sealed: bytes) -> bytes:
    """Reverse `hpke_seal`. Raises `ValueError` if the bytes were changed, or sealed for another key or ``info``."""

def seal_part(key: bytes, data: bytes, preceding: Sequence[bytes], is_folder: bool = False) -> bytes:
    """Seal the part of an input that follows the sealed parts ``preceding``. Raises `ValueError` above 62 MiB."""

def closing_part(key: bytes, preceding: Sequence[bytes], fuel_limit: int) -> bytes:
    """Return the part that authenticates a unit's sealed parts and its fuel limit."""

def unseal(key: bytes, unit_id: bytes, sealed: bytes, is_log: bool) -> bytes:
    """Decrypt a unit's output or log, or raise `SealBroken`."""

def sealed_part_bytes(size: int) -> int:
    """Return the size of the sealed part for ``size`` bytes of data. Raises `ValueError` above 62 MiB."""

def rounded_fuel(fuel: int, fuel_limit: int) -> int:
    """Return the fuel that an enclave reports: rounded up to four binary digits, but within the limit."""

def run_digest(genesis_root: bytes, unit_id: bytes, output_id: bytes, status: int, fuel: int) -> bytes:
    """Return the digest that an enclave signs for a result."""

def enclave_main(arguments: Sequence[str]) -> int:
    """Run the command ``noria-enclave`` and return its exit code. It takes over the process and may end it."""

def instrument(module: bytes) -> bytes:
    """Return the module with fuel and stack counters added, or raise `InvalidProgram`."""

def inspect(module: bytes) -> dict[str, Any]:
    """Validate a module and return its properties: ``program_id``, ``bytes``, ``functions``, ``instructions``,
    ``imports`` and ``exports`` as pairs of names, ``memory_pages`` ``(initial, maximum | None) | None``, ``tables``,
    ``start``, ``exceptions``, ``simd``, ``relaxed_simd``, ``initial_beyond_limit``. Raise `InvalidProgram`."""

def gemm_kernel() -> str:
    """Name the code that multiplies matrices on this processor: ``avx2``, ``neon`` or the much slower ``plain``."""

def take_snapshot(
    module: bytes,
    files: Mapping[str, bytes],
    turns: Sequence[str],
    entry: str,
    cut: Sequence[tuple[int, int]] = (),
    constructors: int | None = None,
    words: Sequence[tuple[int, int, int]] = (),
    padded: Sequence[tuple[int, int]] = (),
    constants: Sequence[tuple[str, int, int, Sequence[int]]] = (),
    data: Sequence[tuple[int, bytes, bytes]] = (),
    hosted: Sequence[tuple[str, str, int]] = (),
    *,
    called: bytes | None = None,
    record: bool = False,
) -> bytes:
    """Run a reactor module and return a command module that resumes from its state.

    The result is identical on every machine.

    Parameters
    ----------
    module
        A reactor that exports ``memory``, ``_initialize``, ``host_alloc`` and ``turn``.
    files
        Files that the reactor can read before the snapshot.
    turns
        Source texts to run before the snapshot.
    entry
        Source text that the command's ``_start`` runs.
    cut
        Ranges (first, end) of function indices to remove.
    constructors
        Index of a function whose calls to the removed functions are removed too.
    words
        Memory patches (address, old, new), applied after the turns.
    padded
        Pairs (index of a function without results, extra bytes of stack that it uses).
    constants
        Code patches (function name, old, new, occurrences). The occurrences of ``i32.const old`` in the original
        function are counted from 1.
    data
        Memory patches (address, old, new), applied before the reactor starts.
    hosted
        Matrix kernels that call the host: (function name, ``gemm_f64`` or ``gemm_f32``, smallest m·n·k).
    called
        The record of an earlier run. Only its functions are compiled, and a call to another one fails the turn.
    record
        Return that record instead of the snapshot: for each function index, 1 if it was called and otherwise 0.

    Raises
    ------
    InvalidProgram
        With the kind ``invalid``, ``unfit`` or ``turn``.
    MachineFailure
        If this machine cannot run the module.
    """

# ---------------------------------------------------------------- network (crates/network)
class NetworkError(NoriaError):
    """A network operation failed. ``args == (kind, message)``.

    ``kind`` is a stable name. At startup it is ``"configuration"``, ``"listen"`` or ``"system"``. Later it is
    ``"busy"`` (too many operations in flight), ``"closed"``, ``"unsupported"`` (unknown topic or protocol) or
    ``"malformed"`` (too long).
    """

@final
class NetworkMessage:
    """A gossip message that awaits validation."""

    @property
    def handle(self) -> int: ...
    @property
    def topic(self) -> str: ...
    @property
    def source(self) -> str:
        """The peer that forwarded the message."""
    @property
    def data(self) -> bytes: ...

@final
class NetworkRequest:
    """An inbound request that awaits its response."""

    @property
    def handle(self) -> int: ...
    @property
    def protocol(self) -> str: ...
    @property
    def peer(self) -> str: ...
    @property
    def data(self) -> bytes: ...

@final
class NetworkOutcome:
    """The outcome of the command with this ticket."""

    @property
    def ticket(self) -> int: ...
    @property
    def data(self) -> bytes:
        """A request's response, a dial's peer ID, or one byte for `publish`: 1 if it had a recipient."""
    @property
    def failure(self) -> str | None:
        """The kind of failure, or ``None`` on success.

        The kinds are ``"not-connected"``, ``"unsupported"``, ``"timeout"``, ``"refused"``, ``"over-budget"``,
        ``"malformed"``, ``"busy"``, ``"dial"`` and ``"closed"``.
        """
    @property
    def message(self) -> str: ...

@final
class NetworkNotice:
    """A change in the state of a peer or of the network."""

    @property
    def kind(self) -> str:
        """``"connected"``, ``"identified"``, ``"disconnected"``, ``"banned"``, ``"unbanned"``, ``"listening"``,
        ``"direct"``, ``"reservation-lost"``, ``"lagged"`` (notices were lost because the queue was full)."""
    @property
    def peer(self) -> str: ...
    @property
    def address(self) -> str: ...
    @property
    def reason(self) -> str: ...

@final
class NetworkPeer:
    """A connected peer."""

    @property
    def peer(self) -> str: ...
    @property
    def address(self) -> str: ...
    @property
    def listens(self) -> list[str]: ...
    @property
    def outbound(self) -> bool: ...
    @property
    def agent(self) -> str: ...
    @property
    def protocols(self) -> list[str]: ...
    @property
    def score(self) -> float: ...
    @property
    def round_trip_seconds(self) -> float | None: ...
    @property
    def connected_seconds(self) -> float: ...

@final
class Network:
    """A libp2p swarm that runs on its own threads. Only the constructor and `close` block.

    ``seed`` is the 32-byte identity, and ``config`` is a `noria.network.config.TransportConfig` as JSON.
    Methods raise `NetworkError` if the swarm does not accept the command, and `ValueError` for a malformed
    address or peer ID.
    """

    def __new__(cls, seed: bytes, config: bytes) -> Network: ...
    @property
    def peer_id(self) -> str: ...
    @property
    def descriptor(self) -> int | None:
        """A descriptor that is readable while events are queued, or ``None`` after `close`. Never read it."""
    @property
    def listening(self) -> list[str]: ...
    def drain(self, limit: int) -> list[NetworkMessage | NetworkRequest | NetworkOutcome | NetworkNotice]:
        """Take at most ``limit`` events, oldest first."""
    def publish(self, topic: str, data: bytes) -> int:
        """Publish a message and return the ticket of the outcome."""
    def subscribe(self, topic: str, wanted: bool) -> None: ...
    def verdict(self, handle: int, verdict: str) -> None:
        """Report ``"accept"``, ``"ignore"`` or ``"reject"``. A verdict after the timeout has no effect."""
    def request(self, peer: str, protocol: str, data: bytes, timeout_seconds: float | None = None) -> int:
        """Send a request and return the ticket of the outcome."""
    def abandon(self, ticket: int) -> None:
        """Say that nobody waits for a request's outcome, so that further bytes buy it no more time."""
    def serve(self, protocols: list[str]) -> None:
        """Replace the set of protocols for which this node accepts requests."""
    def respond(self, handle: int, data: bytes) -> bool:
        """Respond to a request. Return ``False`` if the request is no longer open."""
    def refuse(self, handle: int, reason: str) -> bool: ...
    def dial(self, address: str) -> int:
        """Dial an address and return the ticket of the outcome."""
    def dial_through(self, relay: str, peer: str) -> int:
        """Dial a peer through the relay at an address, and return the ticket of the outcome."""
    def reserve(self, relay: str) -> int:
        """Ask the relay at an address for a reservation, and return the ticket of the outcome."""
    def reservations(self) -> list[str]: ...
    def relay_for(self, peers: list[str], own_addresses: list[str]) -> None:
        """Replace the peers that may hold a reservation. Without an address, stop relaying."""
    def disconnect(self, peer: str) -> None: ...
    def score(self, peer: str, delta: float, reason: str) -> None: ...
    def ban(self, peer: str, duration_seconds: float, reason: str) -> None: ...
    def unban(self, peer: str) -> None: ...
    def is_connected(self, peer: str) -> bool: ...
    def peers(self) -> list[NetworkPeer]: ...
    def bans(self) -> list[tuple[str, float, str]]:
        """Return (peer ID, seconds left, reason) for each ban."""
    def statistics(self) -> dict[str, int]: ...
    def close(self) -> None:
        """Disconnect all peers and stop all threads within a few seconds. Releases the GIL."""

def peer_id(seed: bytes) -> str:
    """Return the peer ID that an identity seed yields."""

def peer_sign(seed: bytes, message: bytes) -> bytes:
    """Return the 64-byte Ed25519 signature of an identity. Begin the message with a tag for its purpose."""

def peer_verify(peer: str, message: bytes, signature: bytes) -> bool:
    """Return whether a peer has signed a message. A malformed peer ID or signature yields ``False``."""

# ---------------------------------------------------------------- fetching
class HttpError(NoriaError):
    """A fetch breaks a rule. ``args`` is (rule, message)."""

@final
class TlsTrust:
    """The release's root certificates and `extra_roots` (PEM). Raises `HttpError` if those are not valid."""

    def __new__(cls, extra_roots: bytes) -> TlsTrust: ...

@final
class HttpSession:
    """One connection without its socket; plain HTTP if `trust` is None. An `HttpError` ends the session."""

    def __new__(cls, host: str, trust: TlsTrust | None) -> HttpSession: ...
    def allow_large(self, content_bytes_max: int) -> None:
        """Raise the limit for contents from 64 KiB, and the one for requests from 16 to 48 KiB."""

    def request(self, request: bytes) -> None:
        """Queue an encoded request. The previous response must be complete and reusable."""

    def take_output(self) -> bytes:
        """Return the bytes that are waiting to go to the server."""

    def receive(self, data: bytes) -> tuple[int, int, int, int, bytes, bytes, bool] | None:
        """Take the server's bytes, or none at the end of the stream.

        A complete response is (status, Date, Age, Retry-After, certificate's hash, content, reusable).
        """

@final
class ModelImport:
    """The conversion of a model with these `noria.inference.models.source.Settings`. Failures raise `ValueError`.

    ``read`` takes a name from `tensors`, and returns the tensor's encoding and all its bytes. Its exceptions pass through.
    """

    def __init__(self, settings: object) -> None: ...
    @property
    def blob_bytes(self) -> int: ...
    @property
    def context_max(self) -> int: ...
    def tensors(self) -> list[tuple[str, int, int]]:
        """Return the GGUF name, rows and columns of each required tensor."""
    def write(self, read: Callable[[str], tuple[str, bytes]], write: Callable[[bytes], object]) -> None:
        """Pass the model blob to ``write`` in parts of about 8 MiB."""
    def float_losses(self, read: Callable[[str], tuple[str, bytes]], tokens: list[int]) -> list[float]:
        """Return the unconverted model's loss, in nats, for each token after the first."""

def model_losses(blob: bytes | PathLike[str], tokens: list[int]) -> list[float]:
    """Return a model blob's loss, in nats, for each token after the first, or raise `ValueError`."""

@final
class Cells:
    """Some rows of a table. Only the cells that are asked for become Python objects."""

    def __new__(cls, columns: Sequence[Sequence[str]]) -> Cells:
        """Take columns of equal length."""
    @staticmethod
    def parse(text: str, separator: str, width: int) -> Cells:
        """Split CSV records with plain line feeds into at least `width` columns. An empty line is a row."""
    @property
    def height(self) -> int:
        """The number of rows."""
    @property
    def width(self) -> int:
        """The number of columns."""
    def column(self, column: int) -> list[str]:
        """Return a column. One beyond the width is empty."""
    def unusual(self, column: int, low: float, high: float, wanted: Sequence[float]) -> list[tuple[int, str]]:
        """Return a column's cells with their rows, except numbers from `low` to `high` that are not `wanted`."""
    def numbers(self, column: int, notation: _Notation) -> list[float | None]:
        """Return a column's finite numbers, with None for any other cell."""
    def filled_rows(self) -> list[int]:
        """Return the rows that hold more than blanks."""
    def first_ragged(self, width: int) -> int | None:
        """Return the first filled row that has more or fewer than `width` cells."""
    def row(self, row: int) -> tuple[str, ...]:
        """Return a row, or raise `IndexError`."""

@type_check_only
class _Notation(Protocol):
    """The marks and the unit of a column's numbers. A cell may omit the thousands marks and the unit."""

    @property
    def decimal(self) -> str: ...
    @property
    def thousands(self) -> str: ...
    @property
    def prefix(self) -> str: ...
    @property
    def suffix(self) -> str: ...

@final
class RowHistogram:
    """Counts rows by the levels of some columns, and sums one column. Each row joins at most one bin."""

    def __new__(
        cls,
        axes: Sequence[tuple[int, _Notation, Sequence[float], Sequence[str]]],
        summand: tuple[int, _Notation, float, float, int] | None,
    ) -> RowHistogram:
        """Take each axis's column with rising edges or else texts. Its last level takes all other cells.

        `summand` has a column, the ends of a range, and the integer to which the upper end is scaled.
        """
    def add(self, cells: Cells) -> None:
        """Add the rows, except blank ones and those without a number to sum."""
    def bins(self) -> list[tuple[int, int]]:
        """Return each bin's count and sum. The last axis changes fastest."""

@final
class RowFinder:
    """Counts the rows whose `columns` equal a row of `values`, without regard to capitals and outer blanks."""

    def __new__(cls, columns: Sequence[int], values: Cells, limit: int) -> RowFinder: ...
    def add(self, cells: Cells) -> list[tuple[int, int]]:
        """Count more rows. Return each value's first `limit` rows, with the value's index."""
    def counts(self) -> list[int]:
        """Return how many rows have had each value."""
