# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title WorkLedger
@license Apache-2.0
@notice Records paid and accepted work in an append-only list of credited batches for each miner.
@dev Each entry (`line`) is a batch root and a mark. A mark holds the epoch and the miner's cumulative credit
     including that batch, and a word holds two marks. A second list holds the cumulative credit at the end of
     each epoch with new credit, so a window lookup stays cheap however long the first list grows. Settlement
     stores the batch commitments. This contract stores only those of genesis work.
"""

# A batch as Settlement returns it.
struct Settled:
    job: uint256
    k: uint256
    first_index: uint256
    count: uint256
    fuel: uint256
    weight: uint256
    block: uint256
    paid: bool
    credited: bool
    voided: bool

interface Settlement:
    def batch(miner: address, root: bytes32) -> Settled: view
    def void(miner: address, root: bytes32): nonpayable

struct Entry:
    root: bytes32
    epoch: uint256
    cumulative: uint256

# A credited batch's commitment.
struct Batch:
    miner: address
    job: uint256
    k: uint256
    first_index: uint256
    count: uint256
    fuel: uint256
    weight: uint256
    # Credited at genesis: its receipts carry the chain's origin instead of its genesis root.
    genesis: bool
    # The Court found the batch wrong. Its entry stays, but a draw that selects it fails.
    voided: bool
    known: bool

# Genesis work.
struct Stored:
    miner: address
    job: uint256
    # known | voided (a bit each, at 241, 240), k (32 bits), first_index (64), count (16), fuel (64), weight (64)
    numbers: uint256

# Cumulative credit before and at the end of a window.
struct Window:
    lo: uint256
    hi: uint256

# The entry that contains a position in a miner's cumulative credit.
struct Located:
    line: uint256
    root: bytes32
    epoch: uint256
    before: uint256
    cumulative: uint256

event Credited:
    miner: indexed(address)
    root: indexed(bytes32)
    credit: uint256
    cumulative: uint256

event Voided:
    miner: indexed(address)
    root: indexed(bytes32)

event FloorChanged:
    epoch: uint256
    floor_price: uint256

CONSENSUS: constant(address) = 0x4E6f726961000000000000000000000000000001
SETTLEMENT: constant(address) = 0x4E6F726961000000000000000000000000000005
COURT: constant(address) = 0x4e6f726961000000000000000000000000000006

BASIS_POINTS: constant(uint256) = 10_000
PAGE: constant(uint256) = 256
KNOWN: constant(uint256) = 1 << 241
VOIDED: constant(uint256) = 1 << 240
LOW_128: constant(uint256) = 2**128 - 1
LOW_96: constant(uint256) = 2**96 - 1
LOW_64: constant(uint256) = 2**64 - 1

GENESIS_SECONDS: immutable(uint256)
EPOCH_SECONDS: immutable(uint256)
WINDOW_EPOCHS: immutable(uint256)
FEE_BASIS_POINTS: immutable(uint256)
FLOOR_MIN: immutable(uint256)

# Wei per fuel. It equals FLOOR_MIN once an epoch has begun under the fork `wages`.
floor_price: public(uint256)

# last epoch (32 bits) | cumulative credit (96) | length of the second list (64) | length of the first (64)
_heads: HashMap[address, uint256]
_roots: HashMap[address, HashMap[uint256, bytes32]]
# Marks of entries 2n + 1 | 2n, each epoch (32) | cumulative (96).
_marks: HashMap[address, HashMap[uint256, uint256]]
# epoch (128) | cumulative (128)
_epoch_marks: HashMap[address, HashMap[uint256, uint256]]

_genesis: HashMap[bytes32, Stored]

# No longer used. Both keep their slots.
_sum_count: uint256
# epoch (32) | paid (128) | credit (96)
_sums: HashMap[uint256, uint256]

@deploy
def __init__(
    genesis_seconds: uint256, epoch_seconds: uint256, window_epochs: uint256, fee_basis_points: uint256,
    floor_min: uint256,
):
    GENESIS_SECONDS = genesis_seconds
    EPOCH_SECONDS = epoch_seconds
    WINDOW_EPOCHS = window_epochs
    FEE_BASIS_POINTS = fee_basis_points
    FLOOR_MIN = floor_min
    self.floor_price = floor_min

# ---------------------------------------------------------------- for the other contracts

@external
def credit(miner: address, root: bytes32, fee: uint256) -> uint256:
    """
    @notice Credit a batch with the fuel that its protocol fee would buy at FLOOR_MIN. Settlement calls this once,
            when it pays the batch.
    @return The credit. It saturates, so that it never blocks a payment. A credit of 0 writes nothing.
    """
    assert msg.sender == SETTLEMENT, "WorkLedger: only Settlement credits"
    head: uint256 = self._heads[miner]
    cumulative: uint256 = (head >> 128) & LOW_96
    credited: uint256 = min(fee * BASIS_POINTS // (FEE_BASIS_POINTS * FLOOR_MIN), LOW_96 - cumulative)
    # `batch` would describe a copy of the miner's own genesis root as that genesis work.
    if credited == 0 or self._genesis[root].miner == miner:
        return 0
    cumulative += credited
    epoch: uint256 = self._epoch()
    line: uint256 = head & LOW_64
    self._roots[miner][line] = root
    self._marks[miner][line // 2] |= ((epoch << 96) | cumulative) << (128 * (line % 2))
    epochs: uint256 = (head >> 64) & LOW_64
    if epochs == 0 or head >> 224 != epoch:
        epochs += 1
    self._epoch_marks[miner][epochs - 1] = (epoch << 128) | cumulative
    self._heads[miner] = (line + 1) | (epochs << 64) | (cumulative << 128) | (epoch << 224)
    log Credited(miner=miner, root=root, credit=credited, cumulative=cumulative)
    return credited

@external
def void(miner: address, root: bytes32):
    """
    @notice Mark a credited batch as void after the Court has found it wrong. The miner's list stays unchanged.
    """
    assert msg.sender == COURT, "WorkLedger: only the Court voids"
    stored: Stored = self._genesis[root]
    if stored.numbers != 0 and stored.miner == miner:
        self._genesis[root].numbers = stored.numbers | VOIDED
    else:
        # Settlement reverts if it has no such credited batch.
        extcall Settlement(SETTLEMENT).void(miner, root)
    log Voided(miner=miner, root=root)

@external
def begin_epoch(epoch: uint256):
    """
    @notice Return the floor price, which moved under earlier rules, to FLOOR_MIN. Consensus calls this in each
            epoch's first block.
    """
    assert msg.sender == CONSENSUS, "WorkLedger: only Consensus begins an epoch"
    if self.floor_price != FLOOR_MIN:
        self.floor_price = FLOOR_MIN
        log FloorChanged(epoch=epoch, floor_price=FLOOR_MIN)

# ---------------------------------------------------------------- views

@external
@view
def batch(miner: address, root: bytes32) -> Batch:
    """
    @notice The commitment of a batch credited to a miner; `known` is false for others.
    """
    stored: Stored = self._genesis[root]
    numbers: uint256 = stored.numbers
    if numbers != 0 and stored.miner == miner:
        return Batch(
            miner=miner,
            job=stored.job,
            k=(numbers >> 208) & (2**32 - 1),
            first_index=(numbers >> 144) & LOW_64,
            count=(numbers >> 128) & (2**16 - 1),
            fuel=(numbers >> 64) & LOW_64,
            weight=numbers & LOW_64,
            genesis=True,
            voided=numbers & VOIDED != 0,
            known=True,
        )
    settled: Settled = staticcall Settlement(SETTLEMENT).batch(miner, root)
    if not settled.credited:
        return empty(Batch)
    return Batch(
        miner=miner,
        job=settled.job,
        k=settled.k,
        first_index=settled.first_index,
        count=settled.count,
        fuel=settled.fuel,
        weight=settled.weight,
        genesis=False,
        voided=settled.voided,
        known=True,
    )

@external
@view
def entry_count(miner: address) -> uint256:
    """
    @notice Length of a miner's list.
    """
    return self._heads[miner] & LOW_64

@external
@view
def entries(miner: address, first: uint256, number: uint256) -> DynArray[Entry, PAGE]:
    """
    @notice Up to `number` entries of a miner's list, starting at `first`.
    """
    count: uint256 = self._heads[miner] & LOW_64
    found: DynArray[Entry, PAGE] = []
    for i: uint256 in range(number, bound=PAGE):
        if first + i >= count:
            break
        mark: uint256 = self._mark(miner, first + i)
        found.append(Entry(root=self._roots[miner][first + i], epoch=mark >> 96, cumulative=mark & LOW_96))
    return found

@external
@view
def locate(miner: address, position: uint256) -> Located:
    """
    @notice The entry that contains a position in a miner's cumulative credit.
    """
    low: uint256 = 0
    high: uint256 = self._heads[miner] & LOW_64
    count: uint256 = high
    for _step: uint256 in range(256):
        if low >= high:
            break
        middle: uint256 = (low + high) // 2
        if self._mark(miner, middle) & LOW_96 > position:
            high = middle
        else:
            low = middle + 1
    assert low < count, "WorkLedger: no credit at this position"
    before: uint256 = 0
    if low > 0:
        before = self._mark(miner, low - 1) & LOW_96
    mark: uint256 = self._mark(miner, low)
    return Located(
        line=low, root=self._roots[miner][low], epoch=mark >> 96, before=before, cumulative=mark & LOW_96
    )

@external
@view
def windows(miners: DynArray[address, PAGE], first: uint256, last: uint256) -> DynArray[Window, PAGE]:
    """
    @notice Cumulative credit of miners before epoch `first` and at the end of epoch `last`.
    """
    found: DynArray[Window, PAGE] = []
    for miner: address in miners:
        lo: uint256 = 0
        if first > 0:
            lo = self._credit_until(miner, first - 1)
        found.append(Window(lo=lo, hi=self._credit_until(miner, last)))
    return found

@external
@view
def credits_until(miners: DynArray[address, PAGE], epochs: DynArray[uint256, PAGE]) -> DynArray[uint256, PAGE]:
    """
    @notice Each miner's cumulative credit at the end of the corresponding epoch.
    """
    found: DynArray[uint256, PAGE] = []
    for i: uint256 in range(len(miners), bound=PAGE):
        found.append(self._credit_until(miners[i], epochs[i]))
    return found

# ---------------------------------------------------------------- internal functions

@internal
@view
def _epoch() -> uint256:
    return (block.timestamp - GENESIS_SECONDS) // EPOCH_SECONDS

@internal
@view
def _mark(miner: address, line: uint256) -> uint256:
    return (self._marks[miner][line // 2] >> (128 * (line % 2))) & LOW_128

@internal
@view
def _credit_until(miner: address, epoch: uint256) -> uint256:
    low: uint256 = 0
    high: uint256 = (self._heads[miner] >> 64) & LOW_64
    head: uint256 = self._heads[miner]
    if head >> 224 <= epoch:
        return (head >> 128) & LOW_96
    # Each epoch has at most one mark, so the search covers only the window, however old the ledger is.
    low = high - min(high, (head >> 224) - epoch)
    for _step: uint256 in range(256):
        if low >= high:
            break
        middle: uint256 = (low + high) // 2
        if self._epoch_marks[miner][middle] >> 128 > epoch:
            high = middle
        else:
            low = middle + 1
    if low == 0:
        return 0
    return self._epoch_marks[miner][low - 1] & LOW_128
