# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title AttestationRegistry
@license Apache-2.0
@notice Stores one attested enclave per miner. Contracts can check an enclave's signing key, and directed jobs can
        hire its miner without a bond.
@dev A quote proves only that some code has named a signer, and hostile code can name any address. A signer is
     therefore always looked up together with a code.

     Consensus, draws and credit never read this contract. It holds no money.
"""

struct Miner:
    place: uint256
    bls_head: bytes32
    bls_tail: bytes16
    bond: uint256
    unbonding: uint256
    free_epoch: uint256
    capacity: uint256
    ask_price: uint256
    life_epoch: uint256
    jailed_until: uint256
    slashed: uint256
    changed: uint256
    holds: uint256
    peer_id: Bytes[64]

interface Consensus:
    def genesis_root() -> bytes32: view

interface MinerRegistry:
    def miner(who: address) -> Miner: view

struct Drawn:
    miner: address
    ask_price: uint256
    eligible: bool

# The precompile's output for a valid quote.
struct Claims:
    valid: bool
    kind: uint256
    status: uint256
    code: bytes32
    keys_hash: bytes32
    block_hash: bytes32
    platform: bytes32
    evaluation: uint256
    issued: uint256
    expires: uint256

struct Enclave:
    miner: address
    signer: address
    # 0 SGX, 1 TDX.
    kind: uint256
    # TCB status: 0 UpToDate, 1 SWHardeningNeeded, up to 7.
    status: uint256
    code: bytes32
    platform: bytes32
    # Number of Intel's TCB evaluation that gave the status.
    evaluation: uint256
    # Time of the latest registration, and the first time at which it no longer holds, in Unix seconds.
    since: uint256
    until: uint256
    # Number of the block that the quote names.
    quote_block: uint256
    # Wei per fuel. Price and peer id apply only to a miner that is not in MinerRegistry.
    ask_price: uint256
    peer_id: Bytes[64]

struct Record:
    # until (40) | since (40) | status (8) | kind (8) | signer (160); 0 after `retire`
    head: uint256
    # index in `_history` (64) | quote block (64) | evaluation (32) | ask price (96)
    terms: uint256
    code: bytes32
    platform: bytes32
    peer_id: Bytes[64]

event Attested:
    miner: indexed(address)
    code: indexed(bytes32)
    signer: address
    until: uint256

event Retired:
    miner: indexed(address)
    signer: address

CONSENSUS: constant(address) = 0x4E6f726961000000000000000000000000000001
MINER_REGISTRY: constant(address) = 0x4E6f726961000000000000000000000000000002
VERIFY_QUOTE: constant(address) = 0x4E6F726961000000000000000000000000000103

# Maximum duration of a registration, in seconds.
LIFE: constant(uint256) = 7 * 86400
QUOTE_BLOCKS: constant(uint256) = 256
LIVE_STATUS_MAX: constant(uint256) = 1
PAGE: constant(uint256) = 256

QUOTE_BYTES_MAX: constant(uint256) = 8192
COLLATERAL_BYTES_MAX: constant(uint256) = 49152
CLAIMS_BYTES: constant(uint256) = 320

KIND_AT: constant(uint256) = 160
STATUS_AT: constant(uint256) = 168
SINCE_AT: constant(uint256) = 176
UNTIL_AT: constant(uint256) = 216
EVALUATION_AT: constant(uint256) = 96
BLOCK_AT: constant(uint256) = 128
INDEX_AT: constant(uint256) = 192
LOW_32: constant(uint256) = 2**32 - 1
LOW_40: constant(uint256) = 2**40 - 1
LOW_64: constant(uint256) = 2**64 - 1
LOW_96: constant(uint256) = 2**96 - 1
LOW_160: constant(uint256) = 2**160 - 1

GENESIS_SECONDS: immutable(uint256)
EPOCH_SECONDS: immutable(uint256)
ROOT_HASH: immutable(bytes32)

_records: HashMap[address, Record]
# The miner that first registered a signer with a code. This never changes.
_owners: HashMap[address, HashMap[bytes32, address]]

# All registrations in order: time | miner (160). Only those of the last LIFE seconds can still hold, so expired
# enclaves drop out of the pages without a transaction.
_history: HashMap[uint256, uint256]
_length: uint256

@deploy
def __init__(genesis_seconds: uint256, epoch_seconds: uint256, root_hash: bytes32):
    GENESIS_SECONDS = genesis_seconds
    EPOCH_SECONDS = epoch_seconds
    ROOT_HASH = root_hash

# ---------------------------------------------------------------- for miners

@external
def register(
    signer: address, seal_key: bytes32, ask_price: uint256, peer_id: Bytes[64], block_number: uint256,
    quote: Bytes[QUOTE_BYTES_MAX], collateral: Bytes[COLLATERAL_BYTES_MAX],
):
    """
    @notice Register or renew the sender's enclave. This ends its previous registration.
    @param signer Address of the key with which the enclave signs results.
    @param seal_key The X25519 key in the quote. It changes daily, so the contract does not store it.
    @param ask_price Minimum price in wei per fuel.
    @param peer_id Network identity, 1 to 64 bytes.
    @param block_number The block whose hash is in the quote; one of the last 256.
    """
    assert signer != empty(address), "Attestation: no signer"
    assert len(peer_id) > 0, "Attestation: no peer id"
    assert ask_price <= LOW_96, "Attestation: a price has 96 bits"
    assert block_number < block.number, "Attestation: the quote names a block that is not complete yet"
    assert block.number - block_number <= QUOTE_BLOCKS, "Attestation: the quote names a block that is too old"
    answer: Bytes[CLAIMS_BYTES] = raw_call(
        VERIFY_QUOTE,
        concat(
            convert(convert(block.timestamp, uint64), bytes8),
            convert(convert(len(quote), uint32), bytes4),
            quote,
            collateral,
        ),
        max_outsize=CLAIMS_BYTES,
        is_static_call=True,
    )
    assert len(answer) == CLAIMS_BYTES, "Attestation: the quote or its collateral is not valid at this time"
    claims: Claims = abi_decode(answer, Claims)
    assert block.timestamp < claims.expires, "Attestation: the quote or its collateral is not valid at this time"
    assert claims.keys_hash == keccak256(
        concat(
            b"noria/enclave/1",
            staticcall Consensus(CONSENSUS).genesis_root(),
            convert(msg.sender, bytes20),
            convert(signer, bytes20),
            seal_key,
        )
    ), "Attestation: the quote names other keys"
    assert claims.block_hash == blockhash(block_number), "Attestation: the quote names another block"

    owner: address = self._owners[signer][claims.code]
    assert owner == empty(address) or owner == msg.sender, "Attestation: the signer belongs to another miner"
    # A miner's quotes never go back in time, and a signer that was replaced or retired needs a later one.
    earliest: uint256 = (self._records[msg.sender].terms >> BLOCK_AT) & LOW_64
    if owner == msg.sender and self._holder(signer, claims.code) != msg.sender:
        earliest += 1
    assert block_number >= earliest, "Attestation: the quote is not newer than the previous one"
    self._owners[signer][claims.code] = msg.sender

    until: uint256 = min(claims.expires, block.timestamp + LIFE)
    index: uint256 = self._length
    self._length = index + 1
    self._history[index] = convert(msg.sender, uint256) | (block.timestamp << 160)
    self._records[msg.sender] = Record(
        head=(
            convert(signer, uint256)
            | (claims.kind << KIND_AT)
            | (claims.status << STATUS_AT)
            | (block.timestamp << SINCE_AT)
            | (until << UNTIL_AT)
        ),
        terms=ask_price | (claims.evaluation << EVALUATION_AT) | (block_number << BLOCK_AT) | (index << INDEX_AT),
        code=claims.code,
        platform=claims.platform,
        peer_id=peer_id,
    )
    log Attested(miner=msg.sender, code=claims.code, signer=signer, until=until)

@external
def retire():
    """
    @notice End the sender's registration. Jobs that have hired it continue.
    """
    head: uint256 = self._records[msg.sender].head
    assert head != 0, "Attestation: not registered"
    self._records[msg.sender].head = 0
    log Retired(miner=msg.sender, signer=convert(head & LOW_160, address))

# ---------------------------------------------------------------- views

@external
@view
def is_live(signer: address, code: bytes32) -> bool:
    """
    @notice Whether a current registration ties this signer to this code, on a machine with status 0 or 1.
    """
    head: uint256 = self._records[self._holder(signer, code)].head
    return block.timestamp < head >> UNTIL_AT and (head >> STATUS_AT) & 255 <= LIVE_STATUS_MAX

@external
@view
def enclave(signer: address, code: bytes32) -> Enclave:
    """
    @notice The registration of a signer with a code, even if it has expired; zeros if it was replaced or retired.
    """
    return self._enclave(self._holder(signer, code))

@external
@view
def of(miner: address) -> Enclave:
    """
    @notice A miner's latest registration, even if it has expired; zeros if there is none or it was retired.
    """
    return self._enclave(miner)

@external
@view
def offer(miner: address) -> Drawn:
    """
    @notice A miner's price, and whether a directed job can hire it without a bond.
    """
    return Drawn(miner=miner, ask_price=self._records[miner].terms & LOW_96, eligible=self._is_eligible(miner))

@external
@view
def count() -> uint256:
    """
    @notice Number of registrations in the last LIFE seconds, including renewals.
    """
    low: uint256 = 0
    high: uint256 = self._length
    for step: uint256 in range(64):
        if low == high:
            break
        middle: uint256 = (low + high) // 2
        if (self._history[middle] >> 160) + LIFE > block.timestamp:
            high = middle
        else:
            low = middle + 1
    return self._length - low

@external
@view
def offers(first: uint256, number: uint256) -> DynArray[address, PAGE]:
    """
    @notice The miners that can be hired without a bond, among `number` registrations from position `first` on.
            The newest registration has position 0, and no position from `count()` on has such a miner.
    """
    assert number <= PAGE, "Attestation: a page has at most 256 registrations"
    found: DynArray[address, PAGE] = []
    left: uint256 = self._length - min(first, self._length)
    for i: uint256 in range(min(number, left), bound=PAGE):
        index: uint256 = left - 1 - i
        miner: address = convert(self._history[index] & LOW_160, address)
        if self._records[miner].terms >> INDEX_AT == index and self._is_eligible(miner):
            found.append(miner)
    return found

@external
@view
def root_hash() -> bytes32:
    """
    @notice Keccak-256 of the chain's root certificate for quotes, in DER.
    """
    return ROOT_HASH

# ---------------------------------------------------------------- internal functions

@internal
@view
def _holder(signer: address, code: bytes32) -> address:
    # The miner whose latest registration has this signer and code, or the zero address, which has no record.
    miner: address = self._owners[signer][code]
    if self._records[miner].head & LOW_160 == convert(signer, uint256) and self._records[miner].code == code:
        return miner
    return empty(address)

@internal
@view
def _is_eligible(miner: address) -> bool:
    if block.timestamp >= self._records[miner].head >> UNTIL_AT:
        return False
    # MinerRegistry alone decides about its members, and it keeps the jail term of a miner that has left.
    record: Miner = staticcall MinerRegistry(MINER_REGISTRY).miner(miner)
    return record.place == 0 and (block.timestamp - GENESIS_SECONDS) // EPOCH_SECONDS >= record.jailed_until

@internal
@view
def _enclave(miner: address) -> Enclave:
    if self._records[miner].head == 0:
        return empty(Enclave)
    record: Record = self._records[miner]
    return Enclave(
        miner=miner,
        signer=convert(record.head & LOW_160, address),
        kind=(record.head >> KIND_AT) & 255,
        status=(record.head >> STATUS_AT) & 255,
        code=record.code,
        platform=record.platform,
        evaluation=(record.terms >> EVALUATION_AT) & LOW_32,
        since=(record.head >> SINCE_AT) & LOW_40,
        until=record.head >> UNTIL_AT,
        quote_block=(record.terms >> BLOCK_AT) & LOW_64,
        ask_price=record.terms & LOW_96,
        peer_id=record.peer_id,
    )
