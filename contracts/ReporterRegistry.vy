# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title ReporterRegistry
@license Apache-2.0
@notice The seats and bonds of the oracle's reporters, and the list from which OracleHub draws its panels.
@dev Every change applies to the next term's list, so nobody who knows a seed can influence its draw. The balance is
     the sum of all bonds. Payments become credit at OracleHub.
"""

struct Offer:
    miner: address
    ask_price: uint256
    eligible: bool

interface MinerRegistry:
    def terms(who: address) -> Offer: view

interface Consensus:
    def genesis_root() -> bytes32: view

interface OracleHub:
    def fund(who: address): payable

struct Seat:
    # Zero if the miner has no bond here.
    signer: address
    # The first term in which the seat can be drawn.
    since_term: uint256
    # The first term in which the bond can be withdrawn; 0 unless the miner has retired.
    free_term: uint256
    # Position in the next term's list, from 1; 0 if the seat is not in it.
    index: uint256

struct Row:
    miner: address
    signer: address
    bond: uint256
    since_term: uint256
    free_term: uint256
    listed: bool

struct Signed:
    answer: int256
    record: bytes32
    r: uint256
    vs: uint256

event Enlisted:
    miner: indexed(address)
    signer: address

event Retired:
    miner: indexed(address)
    free_term: uint256

event Dropped:
    miner: indexed(address)

event Withdrawn:
    miner: indexed(address)

event Accused:
    miner: indexed(address)
    accuser: address

BURNED: constant(address) = 0x4E6F726961000000000000000000000000000000
CONSENSUS: constant(address) = 0x4E6f726961000000000000000000000000000001
MINER_REGISTRY: constant(address) = 0x4E6f726961000000000000000000000000000002
ORACLE_HUB: constant(address) = 0x4E6F72696100000000000000000000000000000a

DOMAIN_TYPE: constant(bytes32) = keccak256("EIP712Domain(string name,string version,bytes32 salt)")
OBSERVATION_TYPE: constant(bytes32) = keccak256("Observation(bytes32 question,uint64 time,int256 value,bytes32 record)")
SEAT_TYPE: constant(bytes32) = keccak256("Seat(address miner)")

SIGNERS_MAX: constant(uint256) = 31
PAGE: constant(uint256) = 256
LENGTH: constant(uint256) = 0
LOW_160: constant(uint256) = 2**160 - 1
# OracleHub draws no panel from fewer seats.
SEATS_MIN: constant(uint256) = 4

GENESIS_SECONDS: immutable(uint256)
EPOCH_SECONDS: immutable(uint256)
TERM_EPOCHS: immutable(uint256)
REPORTER_BOND_WEI: immutable(uint256)

_seats: HashMap[address, Seat]
# The miner that has, or once had, this signer.
miner_of: public(HashMap[address, address])
# The next term's list: its length in cell 0, then the signers. Above its 160 bits, a cell holds the first term in
# which it applies. Until then, the cell of `_before` does.
_next: HashMap[uint256, uint256]
_before: HashMap[uint256, uint256]
# By signer: the term of its last `renew`.
renewed_term: public(HashMap[address, uint256])

@deploy
def __init__(genesis_seconds: uint256, epoch_seconds: uint256, term_epochs: uint256, bond: uint256):
    GENESIS_SECONDS = genesis_seconds
    EPOCH_SECONDS = epoch_seconds
    TERM_EPOCHS = term_epochs
    REPORTER_BOND_WEI = bond

@external
@payable
def enlist(signer: address, r: uint256, vs: uint256):
    """
    @notice Take a seat from the next term on. A miner whose bond is still here keeps its signer and pays nothing.
    @param r With `vs`, the signer's signature of Seat(sender). Without it, a front-runner could use up the key.
    """
    offer: Offer = staticcall MinerRegistry(MINER_REGISTRY).terms(msg.sender)
    assert offer.eligible, "ReporterRegistry: only a bonded miner that is not in jail can enlist"
    seat: Seat = self._seats[msg.sender]
    assert seat.index == 0, "ReporterRegistry: the miner already has a seat"
    consenting: address = self._recover(keccak256(abi_encode(SEAT_TYPE, msg.sender)), r, vs)
    assert consenting == signer, "ReporterRegistry: the signer has not agreed to this miner"
    if seat.signer == empty(address):
        assert msg.value == REPORTER_BOND_WEI, "ReporterRegistry: send exactly the bond"
        assert signer != msg.sender and self.miner_of[signer] == empty(address), "ReporterRegistry: use a new key"
        self.miner_of[signer] = msg.sender
    else:
        assert signer == seat.signer and msg.value == 0, "ReporterRegistry: return with the same signer and no money"
    index: uint256 = self._cell(LENGTH, True) + 1
    self._write(LENGTH, index)
    self._write(index, convert(signer, uint256))
    self._seats[msg.sender] = Seat(signer=signer, since_term=self._term() + 1, free_term=0, index=index)
    log Enlisted(miner=msg.sender, signer=signer)

@external
def retire():
    """
    @notice Give up the seat from the next term on. The bond is free once no panel with the seat can be valid.
    """
    seat: Seat = self._seats[msg.sender]
    assert seat.signer != empty(address) and seat.free_term == 0, "ReporterRegistry: no seat to retire from"
    self._unlist(msg.sender)
    free_term: uint256 = self._term() + 2
    self._seats[msg.sender].free_term = free_term
    log Retired(miner=msg.sender, free_term=free_term)

@external
def withdraw(miner: address):
    """
    @notice Turn a free bond into the miner's credit. Any account can call this.
    """
    free_term: uint256 = self._seats[miner].free_term
    assert free_term != 0 and self._term() >= free_term, "ReporterRegistry: a bond is free two terms after retiring"
    self._seats[miner] = empty(Seat)
    extcall OracleHub(ORACLE_HUB).fund(miner, value=REPORTER_BOND_WEI)
    log Withdrawn(miner=miner)

@external
def accuse(question: bytes32, time: uint64, a: Signed, b: Signed):
    """
    @notice Take the bond of a signer of two values: burn half, rounded up, and credit the sender with the rest.
    """
    assert a.answer != b.answer, "ReporterRegistry: the values are equal"
    signer: address = self._observer(question, time, a)
    assert signer == self._observer(question, time, b), "ReporterRegistry: the signers differ"
    miner: address = self.miner_of[signer]
    assert self._seats[miner].signer == signer, "ReporterRegistry: the signer has no bond"
    self._unlist(miner)
    self._seats[miner] = empty(Seat)
    reward: uint256 = REPORTER_BOND_WEI // 2
    send(BURNED, REPORTER_BOND_WEI - reward)
    extcall OracleHub(ORACLE_HUB).fund(msg.sender, value=reward)
    log Accused(miner=miner, accuser=msg.sender)

@external
def drop(signer: address, term: uint256):
    """
    @notice Unlist a member that was idle in a panel of this term, unless it has enlisted again since.
    """
    assert msg.sender == ORACLE_HUB, "ReporterRegistry: only the hub drops seats"
    miner: address = self.miner_of[signer]
    seat: Seat = self._seats[miner]
    if seat.index != 0 and seat.since_term <= term:
        self._unlist(miner)
        log Dropped(miner=miner)

@external
def renew():
    """
    @notice Show that the sender, a seat's signer, still works. This protects the seat in this term and the next.
    """
    assert self._seats[self.miner_of[msg.sender]].signer == msg.sender, "ReporterRegistry: only a seat's signer renews it"
    self.renewed_term[msg.sender] = self._term()

@external
def lapse(miner: address):
    """
    @notice Unlist a seat that was not renewed, or whose miner is not eligible. The bond stays. Any account can call this.
    """
    # A working node must have the time to enlist again before the next term's list applies.
    term_seconds: uint256 = EPOCH_SECONDS * TERM_EPOCHS
    is_early: bool = 2 * ((block.timestamp - GENESIS_SECONDS) % term_seconds) < term_seconds
    assert is_early, "ReporterRegistry: only in the first half of a term"
    assert self._seats[miner].index != 0, "ReporterRegistry: the seat is not listed"
    assert self._is_stale(miner), "ReporterRegistry: the seat is in use"
    # A panel of four works with one absent member, but three seats give no panel.
    assert self._cell(LENGTH, True) > SEATS_MIN, "ReporterRegistry: four seats must remain"
    self._unlist(miner)
    log Dropped(miner=miner)

@external
@view
def stale(first: uint256) -> DynArray[address, PAGE]:
    """
    @notice The miners whose seats can lapse, among a page of the next term's list, counted from 0.
    """
    miners: DynArray[address, PAGE] = []
    for i: uint256 in range(first, max(first, min(first + PAGE, self._cell(LENGTH, True))), bound=PAGE):
        miner: address = self.miner_of[convert(self._cell(i + 1, True), address)]
        if self._is_stale(miner):
            miners.append(miner)
    return miners

@internal
@view
def _is_stale(miner: address) -> bool:
    if max(self._seats[miner].since_term, self.renewed_term[self._seats[miner].signer]) + 1 < self._term():
        return True
    offer: Offer = staticcall MinerRegistry(MINER_REGISTRY).terms(miner)
    return not offer.eligible

@external
@view
def select(seed: bytes32) -> DynArray[address, SIGNERS_MAX]:
    """
    @notice The signers of 31 uniformly chosen seats of this term's list, or of all its seats (Floyd's sampling).
    """
    total: uint256 = self._cell(LENGTH, False)
    indices: DynArray[uint256, SIGNERS_MAX] = []
    signers: DynArray[address, SIGNERS_MAX] = []
    for last: uint256 in range(total - min(total, SIGNERS_MAX) + 1, total + 1, bound=SIGNERS_MAX):
        index: uint256 = convert(keccak256(abi_encode(seed, last)), uint256) % last + 1
        if index in indices:
            index = last
        indices.append(index)
        signers.append(convert(self._cell(index, False), address))
    return signers

@external
@view
def counts() -> (uint256, uint256):
    """
    @notice The number of seats in this term's list and in the next term's.
    """
    return self._cell(LENGTH, False), self._cell(LENGTH, True)

@external
@view
def seat(miner: address) -> Row:
    """
    @notice A miner's seat. The bond is 0 if it has none.
    """
    return self._row(self._seats[miner].signer)

@external
@view
def seats(first: uint256, upcoming: bool) -> DynArray[Row, PAGE]:
    """
    @notice A page of this term's list or of the next term's, counted from 0.
    """
    rows: DynArray[Row, PAGE] = []
    for i: uint256 in range(first, max(first, min(first + PAGE, self._cell(LENGTH, upcoming))), bound=PAGE):
        rows.append(self._row(convert(self._cell(i + 1, upcoming), address)))
    return rows

@external
@view
def domain_separator() -> bytes32:
    """
    @notice EIP-712's separator for all signatures of the oracle.
    """
    return self._domain()

@internal
@view
def _row(signer: address) -> Row:
    miner: address = self.miner_of[signer]
    seat: Seat = self._seats[miner]
    if seat.signer != signer:
        seat = empty(Seat)
    return Row(
        miner=miner,
        signer=signer,
        bond=0 if seat.signer == empty(address) else REPORTER_BOND_WEI,
        since_term=seat.since_term,
        free_term=seat.free_term,
        listed=seat.index != 0,
    )

@internal
def _unlist(miner: address):
    index: uint256 = self._seats[miner].index
    if index == 0:
        return
    length: uint256 = self._cell(LENGTH, True)
    moved: uint256 = self._cell(length, True)
    self._write(index, moved)
    self._write(LENGTH, length - 1)
    self._seats[self.miner_of[convert(moved, address)]].index = index
    self._seats[miner].index = 0

@internal
def _write(index: uint256, content: uint256):
    self._before[index] = self._cell(index, False)
    self._next[index] = (self._term() + 1) << 160 | content

@internal
@view
def _cell(index: uint256, upcoming: bool) -> uint256:
    word: uint256 = self._next[index]
    return word & LOW_160 if upcoming or word >> 160 <= self._term() else self._before[index]

@internal
@view
def _term() -> uint256:
    return (block.timestamp - GENESIS_SECONDS) // (EPOCH_SECONDS * TERM_EPOCHS)

@internal
@view
def _observer(question: bytes32, time: uint64, signed: Signed) -> address:
    message: bytes32 = keccak256(abi_encode(OBSERVATION_TYPE, question, time, signed.answer, signed.record))
    return self._recover(message, signed.r, signed.vs)

@internal
@view
def _recover(message: bytes32, r: uint256, vs: uint256) -> address:
    digest: bytes32 = keccak256(concat(b"\x19\x01", self._domain(), message))
    signer: address = ecrecover(digest, 27 + (vs >> 255), r, vs << 1 >> 1)
    assert signer != empty(address), "ReporterRegistry: invalid signature"
    return signer

@internal
@view
def _domain() -> bytes32:
    root: bytes32 = staticcall Consensus(CONSENSUS).genesis_root()
    return keccak256(abi_encode(DOMAIN_TYPE, keccak256("Noria Oracle"), keccak256("1"), root))
