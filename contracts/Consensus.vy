# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title Consensus
@license Apache-2.0
@notice Stores the data that block validity depends on, so that a node can start from any trusted state root:
        the prevRandao of the last 8192 blocks, the lottery's randomness, checkpoints and their votes, inactive
        miners, and the root of each epoch's snapshot.
@dev One system call at the start of each block writes this state. Every node derives the arguments from the
     block and the parent's state, and verifies signatures and weights itself. The contract checks the arguments
     for consistency, derives randomness, sources and finality, and calls the other contracts. A failed call
     invalidates the block, so the call must never fail for a valid block.

     prevRandao: block n stores its value in storage slot n mod 8192. Slots are overwritten, never cleared, so
     only the checks of the block number prevent stale answers. Block numbers are consecutive and each block
     makes the call once, before its transactions. Each slot in the window therefore holds its own block's
     value, from `_first_block` on. The current block's value comes from its header, so a call simulated on a
     pending block never reads the slot's previous value.

     Votes: the n-th tally uses row n mod (LEAK + 2) of the tables below. Bit i of word w in a row is the miner
     with index 256·w + i in MinerRegistry. A word of `_members` is valid below `_member_words`. A word of
     `_voted` is valid if its bit in `_touched` is set. Ignoring and overwriting stale words is cheaper than
     clearing them.

     Pairs: a target needs a quorum in the two snapshots of its source's pair, called rear and front. A pair is
     the word 2^128 + rear·2^64 + front. The first term tells the pair (0, 0) from 0, which means no pair.
"""

interface MinerRegistry:
    def slash(miner: address, prover: address): nonpayable

interface WorkLedger:
    def begin_epoch(epoch: uint256): nonpayable

interface RewardPool:
    def begin_epoch(): nonpayable
    def pay_proposer(recipient: address, is_full: bool): nonpayable

# A chain's last block before an epoch.
struct Checkpoint:
    epoch: uint256
    root: bytes32

# The vote of one target epoch, and the epoch of the newest snapshot that gives weights.
struct Tally:
    target: Checkpoint
    source: Checkpoint
    voting_epoch: uint256

# A block's votes for one target, and whether the target is justified after them.
struct Ballot:
    epoch: uint256
    voters: DynArray[uint256, 256]
    justified: bool

# One bitfield word of newly inactive miners.
struct Sleepers:
    word: uint256
    miners: uint256

struct Randomness:
    epoch: uint256
    eta: bytes32
    running: bytes32

struct Finality:
    justified: Checkpoint
    finalised: Checkpoint

# The sender of system calls, as in EIP-4788 and EIP-2935. The address has no known key.
SYSTEM: constant(address) = 0xffffFFFfFFffffffffffffffFfFFFfffFFFfFFfE
# EIP-4788 maps the block's timestamp to its parent root. The engine writes it before calling this contract.
BEACON_ROOTS: constant(address) = 0x000F3df6D732807Ef1319fB7B8bB8522d0Beac02
BLAKE3: constant(address) = 0x4e6f726961000000000000000000000000000101
MINER_REGISTRY: constant(address) = 0x4E6f726961000000000000000000000000000002
WORK_LEDGER: constant(address) = 0x4E6f726961000000000000000000000000000003
REWARD_POOL: constant(address) = 0x4E6f726961000000000000000000000000000008

# Number of blocks with a readable prevRandao, including the current one.
HISTORY: constant(uint256) = 8192
# 65,536 miners in words of 256 bits.
WORDS: constant(uint256) = 256
# Maximum miners that one block slashes, which bounds the call's gas. Later blocks slash the rest.
GUILTY_MAX: constant(uint256) = 16
# Maximum words of newly inactive miners per call, also to bound gas. These miners stay in the voting set for two more
# epochs, which is enough to record all of them.
SLEEPERS_MAX: constant(uint256) = 128

GENESIS_SECONDS: immutable(uint256)
SLOT_SECONDS: immutable(uint256)
EPOCH_SLOTS: immutable(uint256)
LEAK_EPOCHS: immutable(uint256)
# The first epoch that begins under the fork `handover`. This code may still open or count earlier tallies.
HANDOVER_EPOCH: immutable(uint256)

# The ring must occupy the first 8192 slots. Declare new storage variables after the existing ones.
_ring: bytes32[HISTORY]

# Number of the first block that made the call; 0 until then (genesis makes no call).
_first_block: uint256

# Root of genesis, the parent of the first block.
genesis_root: public(bytes32)

# Epoch of the last block.
_epoch: uint256
_eta: bytes32
_running: bytes32

_justified: Checkpoint
_finalised: Checkpoint

# Number of tallies opened so far. The tables hold one row for each recent tally.
ballots: public(uint256)
_tallies: Tally[65538]
_touched: uint256[65538]
_member_words: uint256[65538]
_members: uint256[WORDS][65538]
_voted: uint256[WORDS][65538]

# Bitfield of inactive miners by index. Bit w of `_asleep_words` is set if word w can be non-zero.
_asleep_words: uint256
_asleep: uint256[WORDS]

# Number of the first block of the latest epoch. Genesis is the first block of epoch 0.
_epoch_start: uint256

# Snapshot root of each epoch e, available from the first block of epoch e - 1.
snapshot_root: public(HashMap[uint256, bytes32])

# The pair of the justified checkpoint, and by row that of each tally's source.
justified_pair: public(uint256)
_pairs: uint256[65538]

@deploy
def __init__(
    genesis_seconds: uint256, slot_seconds: uint256, epoch_slots: uint256, leak_epochs: uint256, handover_epoch: uint256
):
    GENESIS_SECONDS = genesis_seconds
    SLOT_SECONDS = slot_seconds
    EPOCH_SLOTS = epoch_slots
    LEAK_EPOCHS = leak_epochs
    HANDOVER_EPOCH = handover_epoch

# ---------------------------------------------------------------- the block-start call

@external
def begin_block(prev_randao: bytes32):
    """
    @notice Start a block of a development chain, which has no lottery and no votes.
    @param prev_randao This block's prevRandao.
    """
    self._begin(prev_randao)
    epoch: uint256 = self._slot() // EPOCH_SLOTS
    if epoch > self._epoch:
        self._epoch = epoch
        self._epoch_start = block.number
        self._tell_epoch(epoch)
    extcall RewardPool(REWARD_POOL).pay_proposer(block.coinbase, True)

@external
def begin_slot(
    prev_randao: bytes32,
    vrf_proof: Bytes[96],
    snapshot_roots: DynArray[bytes32, 3],
    members: DynArray[DynArray[uint256, WORDS], 2],
    fallen_asleep: DynArray[Sleepers, SLEEPERS_MAX],
    votes: DynArray[Ballot, 2],
    guilty: DynArray[address, GUILTY_MAX],
    shows_receipt: bool,
):
    """
    @notice Start a block of a consensus chain. Below, e is the block's epoch and p is the parent's.
    @param prev_randao This block's prevRandao.
    @param vrf_proof The lottery proof that won the slot.
    @param snapshot_roots In an epoch's first block, the roots of snapshots max(p + 2, e - 1) to e + 1. In the
           chain's first block, those of max(0, e - 1) to e + 1. Otherwise empty.
    @param members In an epoch's first block, the voting sets of max(p + 1, e - 1) to e. Otherwise empty.
    @param fallen_asleep In an epoch's first block, the miners that have now missed LEAK epochs of votes: the lowest
           128 non-zero words, in ascending order.
    @param votes The block's votes: at most one ballot for each of the two latest epochs.
    @param guilty The first 16 miners that the block's evidence convicts.
    @param shows_receipt Whether the block's certificate contains a receipt.
    """
    first: bool = self._begin(prev_randao)
    slot: uint256 = self._slot()
    epoch: uint256 = slot // EPOCH_SLOTS
    before: uint256 = self._epoch
    if first:
        self._eta = self._blake3(concat(b"noria/eta/1", self.genesis_root))
        self._running = self._eta
        self._justified = Checkpoint(epoch=0, root=self.genesis_root)
        self._finalised = self._justified
    if first or epoch > before:
        self._store_snapshot_roots(first, before, epoch, snapshot_roots)
    else:
        assert len(snapshot_roots) == 0, "Consensus: snapshots are for an epoch's first block"
    if epoch > before:
        self._epoch = epoch
        self._epoch_start = block.number
        self._eta = self._blake3(concat(b"noria/eta/1", self._running, convert(convert(epoch, uint64), bytes8)))
        self._open(before, epoch, members)
        for sleepers: Sleepers in fallen_asleep:
            self._asleep[sleepers.word] |= sleepers.miners
            self._asleep_words |= 1 << sleepers.word
        self._tell_epoch(epoch)
    else:
        assert len(members) == 0, "Consensus: voters are for an epoch's first block"
        assert len(fallen_asleep) == 0, "Consensus: sleepers are for an epoch's first block"
    if slot % EPOCH_SLOTS < 2 * EPOCH_SLOTS // 3:
        self._running = self._blake3(concat(b"noria/eta/1", self._running, vrf_proof))
    for ballot: Ballot in votes:
        self._count(ballot)
    for miner: address in guilty:
        extcall MinerRegistry(MINER_REGISTRY).slash(miner, block.coinbase)
    extcall RewardPool(REWARD_POOL).pay_proposer(block.coinbase, shows_receipt)

@internal
def _begin(prev_randao: bytes32) -> bool:
    # Returns whether this is the chain's first block.
    assert msg.sender == SYSTEM, "Consensus: only the protocol may begin a block"
    assert prev_randao == block.prevrandao, "Consensus: not the prevRandao of this block"
    self._ring[block.number % HISTORY] = prev_randao
    if self._first_block != 0:
        return False
    self._first_block = block.number
    self.genesis_root = self._parent_root()
    return True

@internal
def _tell_epoch(epoch: uint256):
    extcall WorkLedger(WORK_LEDGER).begin_epoch(epoch)
    extcall RewardPool(REWARD_POOL).begin_epoch()

@internal
def _store_snapshot_roots(first: bool, before: uint256, epoch: uint256, roots: DynArray[bytes32, 3]):
    start: uint256 = max(epoch, 1) - 1
    if not first:
        start = max(start, before + 2)
    assert start + len(roots) == epoch + 2, "Consensus: not the snapshots up to the next epoch's"
    for root: bytes32 in roots:
        self.snapshot_root[start] = root
        start += 1

@internal
def _open(before: uint256, epoch: uint256, members: DynArray[DynArray[uint256, WORDS], 2]):
    # Votes for the previous epoch also count, until a block starts a later epoch.
    start: uint256 = max(before + 1, epoch - 1)
    assert start + len(members) == epoch + 1, "Consensus: not the voters of each epoch that begins"
    target_root: bytes32 = self._parent_root()
    justified: Checkpoint = self._justified
    pair: uint256 = self.justified_pair
    if pair == 0:
        pair = self._pair(self._finalised.epoch, self._finalised.epoch)
    n: uint256 = self.ballots
    for i: uint256 in range(len(members), bound=2):
        row: uint256 = (n + i) % (LEAK_EPOCHS + 2)
        number: uint256 = start + i
        voting_epoch: uint256 = self._front(pair)
        if number - voting_epoch > LEAK_EPOCHS:
            voting_epoch = number
        self._tallies[row] = Tally(
            target=Checkpoint(epoch=number, root=target_root), source=justified, voting_epoch=voting_epoch
        )
        if number >= HANDOVER_EPOCH:
            self._pairs[row] = pair
        self._touched[row] = 0
        self._member_words[row] = len(members[i])
        for w: uint256 in range(len(members[i]), bound=WORDS):
            self._members[row][w] = members[i][w]
    self.ballots = n + len(members)

@internal
def _count(ballot: Ballot):
    n: uint256 = self.ballots
    assert n != 0, "Consensus: epoch 0 has no votes"
    row: uint256 = (n - 1) % (LEAK_EPOCHS + 2)
    if self._tallies[row].target.epoch != ballot.epoch and n > 1:
        row = (n - 2) % (LEAK_EPOCHS + 2)
    assert self._tallies[row].target.epoch == ballot.epoch, "Consensus: votes for another epoch"
    touched: uint256 = self._touched[row]
    asleep_words: uint256 = self._asleep_words
    still_asleep: uint256 = asleep_words
    for w: uint256 in range(len(ballot.voters), bound=WORDS):
        voters: uint256 = ballot.voters[w]
        if voters == 0:
            continue
        old: uint256 = 0
        if touched & (1 << w) != 0:
            old = self._voted[row][w]
        if old | voters == old:
            continue
        touched |= 1 << w
        self._voted[row][w] = old | voters
        if asleep_words & (1 << w) != 0:
            asleep: uint256 = self._asleep[w] & ~voters
            self._asleep[w] = asleep
            if asleep == 0:
                still_asleep &= ~(1 << w)
    self._touched[row] = touched
    if still_asleep != asleep_words:
        self._asleep_words = still_asleep
    if ballot.justified:
        tally: Tally = self._tallies[row]
        is_direct: bool = tally.source.epoch + 1 == tally.target.epoch
        if tally.target.epoch > self._justified.epoch:
            self._justified = tally.target
            pair: uint256 = self._pairs[row]
            if pair != 0 and is_direct:
                pair = self._pair(self._front(pair), tally.source.epoch)
            self.justified_pair = pair
        if is_direct and tally.source.epoch > self._finalised.epoch:
            self._finalised = tally.source

@external
def wake(index: uint256):
    """
    @notice Reactivate a miner. MinerRegistry calls this when the miner registers or calls `wake`.
    """
    assert msg.sender == MINER_REGISTRY, "Consensus: only MinerRegistry wakes miners"
    w: uint256 = index // 256
    if self._asleep_words & (1 << w) != 0:
        asleep: uint256 = self._asleep[w] & ~(1 << (index % 256))
        self._asleep[w] = asleep
        if asleep == 0:
            self._asleep_words &= ~(1 << w)

# ---------------------------------------------------------------- views

@external
@view
def prev_randao(block_number: uint256) -> bytes32:
    """
    @notice prevRandao of one of the last 8192 blocks, this one included.
    @param block_number Number of the block.
    @return The value that the block's header carries.
    """
    return self._prev_randao(block_number)

@external
@view
def draw_randao(block_number: uint256) -> bytes32:
    """
    @notice Like `prev_randao`, but uses the current epoch's first block if `block_number` is earlier.
    """
    return self._prev_randao(max(block_number, self._epoch_start))

@internal
@view
def _prev_randao(block_number: uint256) -> bytes32:
    if block_number == block.number:
        return block.prevrandao
    assert block_number < block.number, "Consensus: block is in the future"
    assert block.number - block_number < HISTORY, "Consensus: block is older than 8192 blocks"
    first: uint256 = self._first_block
    assert first != 0 and block_number >= first, "Consensus: block is before the history"
    return self._ring[block_number % HISTORY]

@external
@view
def randomness() -> Randomness:
    """
    @notice The lottery's randomness after the last block: its epoch, that epoch's eta, and the running value.
    """
    return Randomness(epoch=self._epoch, eta=self._eta, running=self._running)

@external
@view
def finality() -> Finality:
    """
    @notice The highest justified and the highest final checkpoint of this chain.
    """
    return Finality(justified=self._justified, finalised=self._finalised)

@external
@view
def tally(n: uint256) -> Tally:
    """
    @notice Target, source and voting epoch of the n-th tally, for `ballots` - (LEAK + 2) <= n < `ballots`.
    """
    return self._tallies[self._row(n)]

@external
@view
def tally_pair(n: uint256) -> uint256:
    """
    @notice The pair of the n-th tally's source; 0 if the target's epoch began before the fork `handover`.
    """
    return self._pairs[self._row(n)]

@external
@view
def members(n: uint256, words: uint256) -> DynArray[uint256, WORDS]:
    """
    @notice The first `words` bitfield words of the n-th tally's voting set.
    """
    row: uint256 = self._row(n)
    valid: uint256 = self._member_words[row]
    found: DynArray[uint256, WORDS] = []
    for w: uint256 in range(words, bound=WORDS):
        if w < valid:
            found.append(self._members[row][w])
        else:
            found.append(0)
    return found

@external
@view
def voted(n: uint256, words: uint256) -> DynArray[uint256, WORDS]:
    """
    @notice The first `words` bitfield words of the miners that voted in the n-th tally.
    """
    row: uint256 = self._row(n)
    touched: uint256 = self._touched[row]
    found: DynArray[uint256, WORDS] = []
    for w: uint256 in range(words, bound=WORDS):
        if touched & (1 << w) != 0:
            found.append(self._voted[row][w])
        else:
            found.append(0)
    return found

@external
@view
def asleep(words: uint256) -> DynArray[uint256, WORDS]:
    """
    @notice The first `words` bitfield words of the inactive miners.
    """
    found: DynArray[uint256, WORDS] = []
    for w: uint256 in range(words, bound=WORDS):
        found.append(self._asleep[w])
    return found

@external
@view
def is_asleep(index: uint256) -> bool:
    """
    @notice Whether the miner with this index is inactive.
    """
    return (self._asleep[index // 256] >> (index % 256)) & 1 == 1

# ---------------------------------------------------------------- internal functions

@internal
@pure
def _pair(rear: uint256, front: uint256) -> uint256:
    return (1 << 128) | (rear << 64) | front

@internal
@pure
def _front(pair: uint256) -> uint256:
    return pair % (1 << 64)

@internal
@view
def _slot() -> uint256:
    return (block.timestamp - GENESIS_SECONDS) // SLOT_SECONDS

@internal
@view
def _row(n: uint256) -> uint256:
    count: uint256 = self.ballots
    assert n < count, "Consensus: no such epoch with votes yet"
    assert count - n <= LEAK_EPOCHS + 2, "Consensus: votes are forgotten"
    return n % (LEAK_EPOCHS + 2)

@internal
@view
def _parent_root() -> bytes32:
    return convert(
        raw_call(BEACON_ROOTS, abi_encode(block.timestamp), max_outsize=32, is_static_call=True), bytes32
    )

@internal
@view
def _blake3(data: Bytes[160]) -> bytes32:
    return convert(raw_call(BLAKE3, data, max_outsize=32, is_static_call=True), bytes32)
