# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title Settlement
@license Apache-2.0
@notice Pays and credits batches of receipts. A miner commits a batch with the requester's voucher, and gets its
        payment and its credit in the same transaction.
@dev Each batch is one word, keyed by miner and root, so a front-runner cannot block a commit by copying its
     root. Its receipt indices continue those of the assignment's previous batch, so no receipt is in two
     batches.

     The contract keeps only the wei of failed transfers: its balance is the sum of `owed`.
"""

struct Hired:
    miner: address
    price: uint256
    developer: address
    royalty: uint256
    requester: address
    session_key: address
    is_public: bool

interface Consensus:
    def genesis_root() -> bytes32: view

interface JobMarket:
    def reserve(
        job: uint256, k: uint256, miner: address, fuel: uint256, count: uint256, total: uint256
    ) -> (uint256, Hired): nonpayable
    def withdraw(amount: uint256): nonpayable
    def hired(job: uint256, k: uint256) -> Hired: view

interface WorkLedger:
    def credit(miner: address, root: bytes32, fee: uint256) -> uint256: nonpayable

interface RewardPool:
    def feed(): payable

struct Batch:
    job: uint256
    k: uint256
    first_index: uint256
    # 0 if the batch does not exist.
    count: uint256
    fuel: uint256
    weight: uint256
    # Number of the block that contains the commit.
    block: uint256
    paid: bool
    credited: bool
    voided: bool

# Running totals for the payment of one assignment's batches.
struct Due:
    batches: uint256
    fuel: uint256
    miner_fee: uint256
    developer_fee: uint256

event Committed:
    job: indexed(uint256)
    miner: indexed(address)
    k: uint256
    root: bytes32
    first_index: uint256
    count: uint256
    fuel: uint256
    weight: uint256

event Paid:
    job: indexed(uint256)
    k: uint256
    root: bytes32
    amount: uint256

event Settled:
    job: indexed(uint256)
    k: uint256
    miner_wei: uint256
    developer_wei: uint256
    fee: uint256

CONSENSUS: constant(address) = 0x4E6f726961000000000000000000000000000001
WORK_LEDGER: constant(address) = 0x4E6f726961000000000000000000000000000003
JOB_MARKET: constant(address) = 0x4e6F726961000000000000000000000000000004
REWARD_POOL: constant(address) = 0x4E6f726961000000000000000000000000000008
HOSTING: constant(address) = 0x4e6F726961000000000000000000000000000013

# EIP-712.
DOMAIN_TYPE: constant(bytes32) = keccak256(
    "EIP712Domain(string name,string version,uint256 chainId,address verifyingContract,bytes32 salt)"
)
NAME: constant(bytes32) = keccak256("Noria")
VERSION: constant(bytes32) = keccak256("1")
ALLOW_TYPE: constant(bytes32) = keccak256("Allow(uint256 job,uint32 k,uint256 total)")
APPROVAL_TYPE: constant(bytes32) = keccak256(
    "Approval(uint256 job,uint32 k,bytes32 root,uint64 first_index,uint16 count,uint64 fuel,uint64 weight)"
)
# Each signature has a twin with the opposite s. Only the one with s up to half the group order is valid.
HALF_ORDER: constant(uint256) = 57896044618658097711785492504343953926418782139537452191302581570759080747168

BASIS_POINTS: constant(uint256) = 10_000
BATCH_RECEIPTS_MAX: constant(uint256) = 4096
LIST_MAX: constant(uint256) = 64

# Layout of a batch's word: job (40 bits), k (12), first index (44), count (13), fuel (56), weight (56), block (32).
PLACE_BITS: constant(uint256) = 2**52 - 1
K_AT: constant(uint256) = 40
INDEX_AT: constant(uint256) = 52
COUNT_AT: constant(uint256) = 96
FUEL_AT: constant(uint256) = 109
WEIGHT_AT: constant(uint256) = 165
BLOCK_AT: constant(uint256) = 221
INDEX_MAX: constant(uint256) = 2**44 - 1
COUNT_MAX: constant(uint256) = 2**13 - 1
FUEL_MAX: constant(uint256) = 2**56 - 1
PAID: constant(uint256) = 1 << 253
CREDITED: constant(uint256) = 1 << 254
VOIDED: constant(uint256) = 1 << 255

CHALLENGE_BLOCKS: immutable(uint256)
FEE_BASIS_POINTS: immutable(uint256)

_batches: HashMap[address, HashMap[bytes32, uint256]]

# The domain separator, cached on first use. The genesis root never changes after the first block.
_separator: bytes32

# Wei from failed transfers, which the recipient can `claim`.
owed: public(HashMap[address, uint256])

_host_payments: uint256

@deploy
def __init__(challenge_blocks: uint256, fee_basis_points: uint256):
    CHALLENGE_BLOCKS = challenge_blocks
    FEE_BASIS_POINTS = fee_basis_points

@external
@payable
def __default__():
    """
    @notice Accept transfers from JobMarket only.
    """
    assert msg.sender == JOB_MARKET, "Settlement: only JobMarket pays in"

# ---------------------------------------------------------------- for miners

@external
def commit(
    job: uint256, k: uint256, root: bytes32, fuel: uint256, weight: uint256, count: uint256, total: uint256,
    allow: Bytes[65], approval: Bytes[65] = b"",
):
    """
    @notice Commit a batch against a payment voucher, and pay and credit it. Only the voucher authorises money.
    @param root Root of the sum tree over the receipts; `fuel` and `weight` are its sums.
    @param count Number of receipts, 1 to 4096. The first has the assignment's next index.
    @param total The voucher's cumulative total for the assignment, in wei.
    @param allow Signature of the voucher `Allow(job, k, total)`.
    @param approval Signature of `Approval(job, k, root, first_index, count, fuel, weight)`, or empty. Without it, or
           if the job is private, the batch's weight is 0, so that no block shows its receipts.
    """
    first_index: uint256 = 0
    hired: Hired = empty(Hired)
    first_index, hired = self._reserve(job, k, root, fuel, weight, count, total)
    domain: bytes32 = self._domain()
    self._require_signed(
        keccak256(abi_encode(ALLOW_TYPE, job, k, total)), domain, allow, hired.session_key, hired.requester
    )
    shown: uint256 = 0
    if len(approval) > 0:
        self._require_signed(
            keccak256(abi_encode(APPROVAL_TYPE, job, k, root, first_index, count, fuel, weight)),
            domain,
            approval,
            hired.session_key,
            hired.requester,
        )
        if hired.is_public:
            shown = weight
    # A royalty earns no credit. A requester can pay it to itself, and would raise any miner's weight for the fee alone.
    fee: uint256 = self._fee(fuel * hired.price)
    flags: uint256 = PAID
    if extcall WorkLedger(WORK_LEDGER).credit(msg.sender, root, fee) > 0:
        flags |= CREDITED
    self._store(job, k, root, first_index, count, fuel, shown, flags)
    self._pay_out(job, k, hired, self._due(job, k, root, fuel, hired.price, hired.royalty, empty(Due)))

# ---------------------------------------------------------------- for any account

@external
def finalize(job: uint256, k: uint256, roots: DynArray[bytes32, LIST_MAX]):
    """
    @notice Pay an assignment's batches T_CHALLENGE blocks after their commit. Skips batches that are already paid.
            Only batches from before the fork `wages` can be unpaid, and they earn no credit.
    """
    hired: Hired = staticcall JobMarket(JOB_MARKET).hired(job, k)
    due: Due = empty(Due)
    for root: bytes32 in roots:
        word: uint256 = self._require_batch(job, k, hired.miner, root)
        if word & PAID != 0:
            continue
        self._require_unchallenged(word)
        self._batches[hired.miner][root] = word | PAID
        due = self._due(job, k, root, (word >> FUEL_AT) & FUEL_MAX, hired.price, hired.royalty, due)
    self._pay_out(job, k, hired, due)

@external
def claim():
    """
    @notice Withdraw the amount owed to the sender from failed transfers.
    """
    amount: uint256 = self.owed[msg.sender]
    assert amount > 0, "Settlement: nothing is owed"
    self.owed[msg.sender] = 0
    raw_call(msg.sender, b"", value=amount)

# ---------------------------------------------------------------- for Hosting

@external
@payable
def pay_host(miner: address, fuel: uint256):
    """
    @notice Pay the value sent to a host, less the fee, and credit that fee.
    @dev Each credit needs a batch. This one has job 0 and weight 0, and its root is that of no tree.
    """
    assert msg.sender == HOSTING, "Settlement: only Hosting pays hosts"
    self._host_payments += 1
    root: bytes32 = keccak256(abi_encode(HOSTING, self._host_payments))
    # A miner can commit any root to a job. That harms only itself: the next payment to any host moves the root on.
    assert self._batches[miner][root] == 0, "Settlement: committed already"
    fee: uint256 = self._fee(msg.value)
    word: uint256 = (1 << COUNT_AT) | (min(fuel, FUEL_MAX) << FUEL_AT) | (block.number << BLOCK_AT) | PAID
    if extcall WorkLedger(WORK_LEDGER).credit(miner, root, fee) > 0:
        word |= CREDITED
    self._batches[miner][root] = word
    if fee > 0:
        extcall RewardPool(REWARD_POOL).feed(value=fee)
    self._pay(miner, msg.value - fee)

# ---------------------------------------------------------------- for WorkLedger

@external
def void(miner: address, root: bytes32):
    """
    @notice Mark a credited batch as void after the Court has found it wrong.
    """
    assert msg.sender == WORK_LEDGER, "Settlement: only WorkLedger voids"
    word: uint256 = self._batches[miner][root]
    assert word & CREDITED != 0, "Settlement: no such batch"
    self._batches[miner][root] = word | VOIDED

# ---------------------------------------------------------------- views

@external
@view
def batch(miner: address, root: bytes32) -> Batch:
    """
    @notice The batch that a miner committed under a root; `count` is 0 if it does not exist.
    """
    return self._unpack(self._batches[miner][root])

@external
@view
def rules() -> (uint256, uint256):
    """
    @notice T_CHALLENGE in blocks, and the protocol's part of every price in basis points.
    """
    return CHALLENGE_BLOCKS, FEE_BASIS_POINTS

@external
@view
def domain_separator() -> bytes32:
    """
    @notice The EIP-712 domain separator, for wallets. Its salt is the genesis root.
    """
    return self._compute_separator()

# ---------------------------------------------------------------- internal functions

@internal
def _reserve(
    job: uint256, k: uint256, root: bytes32, fuel: uint256, weight: uint256, count: uint256, total: uint256
) -> (uint256, Hired):
    assert 0 < count and count <= BATCH_RECEIPTS_MAX, "Settlement: a batch has 1 to 4096 receipts"
    assert fuel <= FUEL_MAX, "Settlement: a batch has less than 2^56 fuel"
    assert weight <= fuel, "Settlement: a batch weighs no more than its fuel"
    assert self._batches[msg.sender][root] == 0, "Settlement: committed already"
    return extcall JobMarket(JOB_MARKET).reserve(job, k, msg.sender, fuel, count, total)

@internal
def _store(
    job: uint256, k: uint256, root: bytes32, first_index: uint256, count: uint256, fuel: uint256, weight: uint256,
    flags: uint256,
):
    self._batches[msg.sender][root] = (
        job
        | (k << K_AT)
        | (first_index << INDEX_AT)
        | (count << COUNT_AT)
        | (fuel << FUEL_AT)
        | (weight << WEIGHT_AT)
        | (block.number << BLOCK_AT)
        | flags
    )
    log Committed(
        job=job,
        miner=msg.sender,
        k=k,
        root=root,
        first_index=first_index,
        count=count,
        fuel=fuel,
        weight=weight,
    )

@internal
def _due(
    job: uint256, k: uint256, root: bytes32, fuel: uint256, price: uint256, royalty: uint256, before: Due
) -> Due:
    # Adds one batch to the totals. Fees are rounded per batch, as in `commit`.
    log Paid(job=job, k=k, root=root, amount=fuel * (price + royalty))
    return Due(
        batches=before.batches + 1,
        fuel=before.fuel + fuel,
        miner_fee=before.miner_fee + self._fee(fuel * price),
        developer_fee=before.developer_fee + self._fee(fuel * royalty),
    )

@internal
def _pay_out(job: uint256, k: uint256, hired: Hired, due: Due):
    assert due.batches > 0, "Settlement: nothing to pay"
    amount: uint256 = due.fuel * (hired.price + hired.royalty)
    miner_wei: uint256 = due.fuel * hired.price - due.miner_fee
    developer_wei: uint256 = due.fuel * hired.royalty - due.developer_fee
    fee: uint256 = due.miner_fee + due.developer_fee
    if amount > 0:
        extcall JobMarket(JOB_MARKET).withdraw(amount)
    if fee > 0:
        extcall RewardPool(REWARD_POOL).feed(value=fee)
    self._pay(hired.miner, miner_wei)
    self._pay(hired.developer, developer_wei)
    log Settled(job=job, k=k, miner_wei=miner_wei, developer_wei=developer_wei, fee=fee)

@internal
def _pay(recipient: address, amount: uint256):
    # Forward only the gas stipend. A recipient that reverts or needs more gas can call `claim`.
    if amount == 0:
        return
    if not raw_call(recipient, b"", value=amount, gas=0, revert_on_failure=False):
        self.owed[recipient] += amount

@internal
@view
def _fee(price: uint256) -> uint256:
    return price * FEE_BASIS_POINTS // BASIS_POINTS

@internal
@view
def _require_batch(job: uint256, k: uint256, miner: address, root: bytes32) -> uint256:
    word: uint256 = self._batches[miner][root]
    assert word != 0 and word & PLACE_BITS == job | (k << K_AT), "Settlement: the place has no such batch"
    return word

@internal
@view
def _require_unchallenged(word: uint256):
    committed: uint256 = (word >> BLOCK_AT) & (2**32 - 1)
    assert block.number >= committed + CHALLENGE_BLOCKS, "Settlement: it may still be challenged"

@internal
@view
def _require_signed(
    message: bytes32, domain: bytes32, signature: Bytes[65], session_key: address, requester: address
):
    assert len(signature) == 65, "Settlement: a signature has 65 bytes"
    s: uint256 = convert(extract32(signature, 32), uint256)
    v: uint256 = convert(slice(signature, 64, 1), uint256)
    # Accept v as 0 or 1, and as 27 or 28, which wallets use.
    if v < 27:
        v += 27
    self._require_signer(
        message, domain, convert(extract32(signature, 0), uint256), s, v, session_key, requester
    )

@internal
@view
def _require_signer(
    message: bytes32, domain: bytes32, r: uint256, s: uint256, v: uint256, session_key: address, requester: address
):
    assert v <= 28 and s <= HALF_ORDER, "Settlement: a malleable signature"
    signer: address = ecrecover(keccak256(concat(b"\x19\x01", domain, message)), v, r, s)
    assert signer != empty(address) and (
        signer == session_key or signer == requester
    ), "Settlement: not signed by the requester"

@internal
def _domain() -> bytes32:
    domain: bytes32 = self._separator
    if domain == empty(bytes32):
        domain = self._compute_separator()
        self._separator = domain
    return domain

@internal
@view
def _compute_separator() -> bytes32:
    return keccak256(
        abi_encode(
            DOMAIN_TYPE, NAME, VERSION, chain.id, self, staticcall Consensus(CONSENSUS).genesis_root()
        )
    )

@internal
@pure
def _unpack(word: uint256) -> Batch:
    return Batch(
        job=word & (2**40 - 1),
        k=(word >> K_AT) & (2**12 - 1),
        first_index=(word >> INDEX_AT) & INDEX_MAX,
        count=(word >> COUNT_AT) & COUNT_MAX,
        fuel=(word >> FUEL_AT) & FUEL_MAX,
        weight=(word >> WEIGHT_AT) & FUEL_MAX,
        block=(word >> BLOCK_AT) & (2**32 - 1),
        paid=word & PAID != 0,
        credited=word & CREDITED != 0,
        voided=word & VOIDED != 0,
    )
