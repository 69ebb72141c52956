# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title Court
@license Apache-2.0
@notice A drawn jury of miners establishes the result of a unit. A miner that has signed another result loses bond,
        and its requester gets a refund.
@dev A case names neither a miner nor a result, so jurors have no answer to copy. No system call reaches this
     contract, so no block's validity depends on it.

     The contract's balance is the unspent deposits of unsettled cases, plus unclaimed jury fees, plus `owed`.
     MinerRegistry pays refunds and rewards straight from the bond.
"""

struct Offer:
    miner: address
    ask_price: uint256
    eligible: bool

struct Miner:
    place: uint256
    bls_head: bytes32
    bls_tail: bytes16
    bond: uint256
    unbonding: uint256
    other: uint256[8]
    peer_id: Bytes[64]

struct Place:
    miner: address
    price: uint256
    cap: uint256
    committed: uint256

interface Consensus:
    def genesis_root() -> bytes32: view
    def prev_randao(block_number: uint256) -> bytes32: view
    def draw_randao(block_number: uint256) -> bytes32: view

interface MinerRegistry:
    def draw(seed: bytes32) -> Offer: view
    def miner(who: address) -> Miner: view
    def penalise(miner: address, penalty: uint256, wronged: address, loss: uint256, prover: address): nonpayable

interface WorkLedger:
    def floor_price() -> uint256: view

# These two interfaces declare only the leading fields of each answer.
interface JobMarket:
    def job_count() -> uint256: view
    def job(job: uint256) -> (uint256, address): view
    def place(job: uint256, k: uint256) -> Place: view

interface ProgramRegistry:
    def program(program_id: bytes32) -> address: view

# Storage layout of a case.
struct Record:
    unit_id: bytes32
    program_id: bytes32
    fuel_limit: uint256
    asker: address
    asked_block: uint256
    drawn_block: uint256
    floor_price: uint256
    gas_price: uint256
    results_version: uint256
    # Number of the leading answer (8 bits) | number of different answers (8). Answers count from 1.
    tally: uint256
    is_settled: bool
    convictions: uint256

struct Case:
    # 0 unknown, 1 asked, 2 sealing, 3 revealing, 4 over, 5 settled.
    stage: uint256
    unit_id: bytes32
    program_id: bytes32
    fuel_limit: uint256
    asker: address
    asked_block: uint256
    # The first block that allows `draw`; 0 after stage 1.
    seed_block: uint256
    # All three are 0 before the draw.
    drawn_block: uint256
    last_seal_block: uint256
    last_reveal_block: uint256
    deposit: uint256
    floor_price: uint256
    gas_price: uint256
    convictions: uint256
    is_void: bool

struct Answer:
    status: uint8
    output_id: bytes32
    fuel: uint64
    seats: uint256

struct Conviction:
    case: uint256
    refunded: uint256

struct Rules:
    wait_blocks: uint256
    phase_blocks: uint256
    fuel_limit_max: uint256
    fixed: uint256
    cover: uint256
    limit: uint256
    bond_min: uint256
    period_seconds: uint256
    period_end: uint256
    since: uint256

event Asked:
    case: indexed(uint256)
    unit_id: indexed(bytes32)
    asker: indexed(address)
    program_id: bytes32
    fuel_limit: uint256
    deposit: uint256
    input: Bytes[ASK_MAX]

event Drawn:
    case: indexed(uint256)
    unit_id: indexed(bytes32)
    seats: address[SEATS]

event Revealed:
    case: indexed(uint256)
    juror: indexed(address)
    seats: uint256
    status: uint8
    output_id: bytes32
    fuel: uint64

event Settled:
    case: indexed(uint256)
    unit_id: indexed(bytes32)
    has_result: bool
    fees: uint256
    returned: uint256
    burned: uint256

event Convicted:
    miner: indexed(address)
    job: indexed(uint256)
    unit_id: indexed(bytes32)
    k: uint256
    case: uint256
    refund: uint256
    reward: uint256
    penalty: uint256
    status: uint8
    output_id: bytes32
    fuel: uint64

event Collected:
    miner: indexed(address)
    job: indexed(uint256)
    k: uint256
    refund: uint256

event Repaid:
    miner: indexed(address)
    job: indexed(uint256)
    k: uint256
    case: uint256
    amount: uint256

BURNED: constant(address) = 0x4E6F726961000000000000000000000000000000
CONSENSUS: constant(address) = 0x4E6f726961000000000000000000000000000001
MINER_REGISTRY: constant(address) = 0x4E6f726961000000000000000000000000000002
WORK_LEDGER: constant(address) = 0x4E6f726961000000000000000000000000000003
JOB_MARKET: constant(address) = 0x4e6F726961000000000000000000000000000004
PROGRAM_REGISTRY: constant(address) = 0x4e6F726961000000000000000000000000000007
BLAKE3: constant(address) = 0x4e6f726961000000000000000000000000000101

SEATS: constant(uint256) = 127
MAJORITY: constant(uint256) = 64
ASK_MAX: constant(uint256) = 120 * 1024
DRAW_WITHIN: constant(uint256) = 128
# Bounds the harm of one corrupt jury.
CONVICTIONS_MAX: constant(uint256) = 4
CLAIM_MAX: constant(uint256) = 64
SEAT_GAS: constant(uint256) = 300_000
DRAW_GAS: constant(uint256) = 10_000_000
GAS_PRICE_MIN: constant(uint256) = 10**9
STATUS_MAX: constant(uint8) = 5
SEALED_PARTS_MAX: constant(uint256) = 16

ASKED: constant(uint256) = 1
SEALING: constant(uint256) = 2
REVEALING: constant(uint256) = 3
OVER: constant(uint256) = 4
SETTLED: constant(uint256) = 5

CLAIMED: constant(uint256) = 1 << 16

GENESIS_SECONDS: immutable(uint256)
PERIOD_SECONDS: immutable(uint256)
WAIT_BLOCKS: immutable(uint256)
PHASE_BLOCKS: immutable(uint256)
UNIT_FUEL_MAX: immutable(uint256)
COURT_FUEL_MAX: immutable(uint256)
BOND_MIN: immutable(uint256)
FIXED: immutable(uint256)
COVER: immutable(uint256)
LIMIT: immutable(uint256)
# A hard fork that changes any unit's result raises this number, which voids all earlier cases and receipts.
RESULTS_VERSION: immutable(uint256)
# The fuel limit of a unit whose two longest runs last one block.
FUEL_PER_BLOCK: immutable(uint256)

# Case numbers start at 1.
case_count: public(uint256)
# The newest case of each unit.
latest: public(HashMap[bytes32, uint256])
_cases: HashMap[uint256, Record]

# By case and juror: CLAIMED | number of its answer (8 bits) | seats (8).
_jurors: HashMap[uint256, HashMap[address, uint256]]
_commitments: HashMap[uint256, HashMap[address, bytes32]]

# By case: the number of an answer by its hash. By case and number: its output, and fuel (64) | status (8) | seats (8).
_numbers: HashMap[uint256, HashMap[bytes32, uint256]]
_outputs: HashMap[uint256, HashMap[uint256, bytes32]]
_votes: HashMap[uint256, HashMap[uint256, uint256]]

# By job and k.
_convictions: HashMap[uint256, HashMap[uint256, Conviction]]
# By miner and period.
_taken: HashMap[address, HashMap[uint256, uint256]]
# By RESULTS_VERSION; 0 until a job is opened.
_first_job: HashMap[uint256, uint256]

# Wei from failed transfers, which the recipient can `claim`.
owed: public(HashMap[address, uint256])

# By case: the fuel that each seat is paid for. It is 0 in older cases, which pay for the fuel that the unit used.
paid_fuel: public(HashMap[uint256, uint256])

# The block by which jurors have had the time to run all drawn cases.
busy_until: public(uint256)
# By case: the block from which its phases count. It is 0 in cases that were drawn before the fork `defences`.
turn_block: public(HashMap[uint256, uint256])
# By case: 1 plus the costs that no miner has repaid; 0 until a conviction under the fork `defences`.
_unpaid: HashMap[uint256, uint256]
# By job, k and role (see `_repay`): the further case whose costs a convicted assignment repays.
repaid_case: public(HashMap[uint256, HashMap[uint256, uint256[3]]])

@deploy
def __init__(
    genesis_seconds: uint256, period_seconds: uint256, wait_blocks: uint256, phase_blocks: uint256,
    unit_fuel_max: uint256, bond_min: uint256, fixed: uint256, cover: uint256, limit: uint256, results_version: uint256,
    court_fuel_max: uint256,
    fuel_per_block: uint256,
):
    GENESIS_SECONDS = genesis_seconds
    PERIOD_SECONDS = period_seconds
    WAIT_BLOCKS = wait_blocks
    PHASE_BLOCKS = phase_blocks
    UNIT_FUEL_MAX = unit_fuel_max
    COURT_FUEL_MAX = court_fuel_max
    BOND_MIN = bond_min
    FIXED = fixed
    COVER = cover
    LIMIT = limit
    RESULTS_VERSION = results_version
    FUEL_PER_BLOCK = fuel_per_block

# ---------------------------------------------------------------- cases

@external
@payable
def ask(program_id: bytes32, fuel_limit: uint256, input: Bytes[ASK_MAX]) -> uint256:
    """
    @notice Open a case about a unit. The value sent must cover `price`, and the excess returns at once.
    @return The case's number.
    """
    developer: address = staticcall ProgramRegistry(PROGRAM_REGISTRY).program(program_id)
    assert developer == PROGRAM_REGISTRY, "Court: the program is not pinned"
    assert fuel_limit <= COURT_FUEL_MAX, "Court: the fuel limit is too high"

    # An enclave decrypts its input and a juror cannot, so an honest receipt would contradict the jury. The check
    # reads the input and not the job's flags, because a reorganisation can give a job's number to another job.
    end: uint256 = 0
    for part: uint256 in range(SEALED_PARTS_MAX):
        if end + 20 > len(input):
            break
        size: uint256 = convert(slice(input, end + 16, 4), uint256)
        end += 20 + size
        assert end != len(input) or size != 16, "Court: the input is sealed"

    input_id: Bytes[32] = raw_call(BLAKE3, concat(b"noria/blob/1", input), max_outsize=32, is_static_call=True)
    unit_id: bytes32 = keccak256(
        concat(b"noria/unit/1", program_id, input_id, convert(convert(fuel_limit, uint64), bytes8))
    )
    previous: uint256 = self.latest[unit_id]
    if previous != 0:
        self._settle(previous)
        assert self._result(previous).seats == 0, "Court: the unit has a result"

    case: uint256 = self.case_count + 1
    self.case_count = case
    self.latest[unit_id] = case
    self._cases[case].unit_id = unit_id
    self._cases[case].program_id = program_id
    self._cases[case].fuel_limit = fuel_limit
    self._cases[case].asker = msg.sender
    self._cases[case].asked_block = block.number
    self._cases[case].floor_price = staticcall WorkLedger(WORK_LEDGER).floor_price()
    self._cases[case].gas_price = self._gas_price(block.basefee)
    self._cases[case].results_version = RESULTS_VERSION
    # A juror's time follows the limit, not the fuel used. The minimum makes attempts to frame a miner costly.
    self.paid_fuel[case] = max(fuel_limit, UNIT_FUEL_MAX)
    deposit: uint256 = self._deposit(case)
    assert msg.value >= deposit, "Court: the value is below the deposit"
    log Asked(
        case=case, unit_id=unit_id, asker=msg.sender, program_id=program_id, fuel_limit=fuel_limit, deposit=deposit,
        input=input,
    )
    self._pay(msg.sender, msg.value - deposit)
    return case

@external
def draw(unit_id: bytes32):
    """
    @notice Draw the jury of a unit's case. Any account can call this, and the deposit pays for its gas.
    """
    case: uint256 = self.latest[unit_id]
    seats: address[SEATS] = self._next_jury(case)
    for juror: address in seats:
        if juror != empty(address):
            self._jurors[case][juror] += 1
    self._cases[case].drawn_block = block.number
    # With a fixed deadline, earlier cases could use up the jurors' time and so burn this deposit. Jurors give
    # up a run when its phase ends, so no case needs more than a phase. The two further blocks cover the
    # rounding, and the time that any run may take.
    turn: uint256 = max(self.busy_until, block.number)
    self.turn_block[case] = turn
    self.busy_until = turn + min(self._cases[case].fuel_limit // FUEL_PER_BLOCK + 2, PHASE_BLOCKS)
    log Drawn(case=case, unit_id=unit_id, seats=seats)
    self._pay(msg.sender, self._draw_fee(case))

@external
def seal(unit_id: bytes32, commitment: bytes32):
    """
    @notice Commit the sender to an answer.
    @param commitment keccak256 of "noria/answer/1" ‖ genesis_root ‖ unit_id ‖ juror ‖ status (1 byte) ‖ output_id ‖
           fuel (8 bytes) ‖ nonce.
    """
    case: uint256 = self.latest[unit_id]
    assert self._stage(case) == SEALING, "Court: the case takes no commitments now"
    assert self._jurors[case][msg.sender] != 0, "Court: the sender has no seat"
    assert self._commitments[case][msg.sender] == empty(bytes32), "Court: sealed already"
    assert commitment != empty(bytes32), "Court: the commitment is empty"
    self._commitments[case][msg.sender] = commitment

@external
def reveal(unit_id: bytes32, status: uint8, output_id: bytes32, fuel: uint64, nonce: bytes32):
    """
    @notice Add the sender's seats to the answer that it has sealed.
    """
    case: uint256 = self.latest[unit_id]
    assert self._stage(case) == REVEALING, "Court: the case takes no answers now"
    seats: uint256 = self._jurors[case][msg.sender]
    assert seats != 0, "Court: the sender has no seat"
    assert seats <= SEATS, "Court: revealed already"
    assert status <= STATUS_MAX, "Court: no such status"
    # The deposit covers the fees only up to the limit.
    assert convert(fuel, uint256) <= self._cases[case].fuel_limit, "Court: the fuel is above the limit"
    answer: Bytes[41] = concat(convert(status, bytes1), output_id, convert(fuel, bytes8))
    root: bytes32 = staticcall Consensus(CONSENSUS).genesis_root()
    assert self._commitments[case][msg.sender] == keccak256(
        concat(b"noria/answer/1", root, unit_id, convert(msg.sender, bytes20), answer, nonce)
    ), "Court: not the sealed answer"

    leader: uint256 = self._cases[case].tally >> 8
    count: uint256 = self._cases[case].tally & 255
    key: bytes32 = keccak256(answer)
    number: uint256 = self._numbers[case][key]
    if number == 0:
        count += 1
        number = count
        self._numbers[case][key] = number
        self._outputs[case][number] = output_id
        self._votes[case][number] = (convert(fuel, uint256) << 16) | (convert(status, uint256) << 8)
    self._votes[case][number] += seats
    if self._votes[case][number] & 255 > self._votes[case][leader] & 255:
        leader = number
    self._cases[case].tally = (leader << 8) | count
    self._jurors[case][msg.sender] = (number << 8) | seats
    log Revealed(case=case, juror=msg.sender, seats=seats, status=status, output_id=output_id, fuel=fuel)

@external
def settle(unit_id: bytes32):
    """
    @notice End a case that is over. The rest of the deposit returns to the asker if the jury has found a result,
            and is burned otherwise. `ask`, `claim` and `convict` also settle the cases that they use.
    """
    self._settle(self.latest[unit_id])

@external
def claim(cases: DynArray[uint256, CLAIM_MAX]):
    """
    @notice Withdraw the sender's jury fees of these cases, and the amount owed to it from failed transfers.
    """
    amount: uint256 = 0
    for case: uint256 in cases:
        self._settle(case)
        fee: uint256 = self._unclaimed(case, msg.sender)
        if fee != 0:
            self._jurors[case][msg.sender] |= CLAIMED
            amount += fee
    amount += self.owed[msg.sender]
    assert amount > 0, "Court: nothing is owed"
    self.owed[msg.sender] = 0
    raw_call(msg.sender, b"", value=amount)

# ---------------------------------------------------------------- penalties

@external
def convict(receipt: Bytes[192], signature: Bytes[65]):
    """
    @notice Penalise the miner of a receipt that contradicts its unit's result. The sender gains nothing.
            If the assignment is convicted already, the miner only repays the costs of the unit's case.
    @param signature The miner's signature of the receipt's hash: r ‖ s ‖ y parity.
    """
    assert len(receipt) == 192 and slice(receipt, 0, 15) == b"noria/receipt/1", "Court: not a receipt"
    assert extract32(receipt, 15) == staticcall Consensus(CONSENSUS).genesis_root(), "Court: a receipt of another chain"
    job: uint256 = extract32(receipt, 47, output_type=uint256)
    k: uint256 = convert(slice(receipt, 79, 4), uint256)
    miner: address = convert(convert(slice(receipt, 83, 20), bytes20), address)
    unit_id: bytes32 = extract32(receipt, 111)
    output_id: bytes32 = extract32(receipt, 143)
    status: uint8 = convert(slice(receipt, 175, 1), uint8)
    fuel: uint64 = convert(slice(receipt, 176, 8), uint64)
    assert miner != empty(address) and self._signer(keccak256(receipt), signature) == miner, "Court: not the miner's signature"
    place: Place = staticcall JobMarket(JOB_MARKET).place(job, k)
    assert place.miner == miner, "Court: not the miner of this assignment"
    assert job >= self._since(), "Court: the job is older than the rules"

    case: uint256 = self.latest[unit_id]
    result: Answer = self._result(case)
    assert result.seats != 0, "Court: the unit has no result"
    assert status != result.status or output_id != result.output_id or fuel != result.fuel, "Court: the receipt is correct"
    self._settle(case)
    if self._convictions[job][k].case != 0:
        self._repay(miner, job, k, case)
        return

    # Accomplices without bond could otherwise use up a result for free.
    available: uint256 = self._available(miner)
    assert available >= FIXED, "Court: the miner cannot pay the fixed penalty now"
    # The registry burns half of a penalty, so each wei of compensation costs two.
    room: uint256 = (available - FIXED) // 2
    refund: uint256 = min(min(place.committed, COVER), room)
    # The rest stays due. Otherwise an accomplice that can pay only FIXED would spare the liar these costs.
    unpaid: uint256 = self._unpaid_costs(case)
    costs: uint256 = min(unpaid, room - refund)
    self._unpaid[case] = unpaid - costs + 1
    penalty: uint256 = FIXED + 2 * (refund + costs)
    self._cases[case].convictions += 1
    self._convictions[job][k] = Conviction(case=case, refunded=refund)
    log Convicted(
        miner=miner, job=job, unit_id=unit_id, k=k, case=case, refund=refund, reward=FIXED // 2 + costs,
        penalty=penalty, status=status, output_id=output_id, fuel=fuel,
    )
    # The asker only recovers its costs, because a liar can convict itself with any old case of an accomplice.
    self._take(miner, penalty, job, refund + FIXED // 2, self._cases[case].asker)

@external
def collect(job: uint256, k: uint256):
    """
    @notice Refund what a convicted assignment has committed since, or what its miner could not pay before.
    """
    assert self._convictions[job][k].case != 0, "Court: the assignment is not convicted"
    assert job >= self._since(), "Court: the job is older than the rules"
    miner: address = (staticcall JobMarket(JOB_MARKET).place(job, k)).miner
    refund: uint256 = min(self._due(job, k), self._available(miner) // 2)
    assert refund > 0, "Court: nothing to collect now"
    self._convictions[job][k].refunded += refund
    log Collected(miner=miner, job=job, k=k, refund=refund)
    self._take(miner, 2 * refund, job, refund, empty(address))

@external
def note_job(job: uint256):
    """
    @notice JobMarket reports each new job, so that the court knows the first one after a hard fork.
    """
    assert msg.sender == JOB_MARKET, "Court: only JobMarket reports jobs"
    if self._first_job[RESULTS_VERSION] == 0:
        self._first_job[RESULTS_VERSION] = job

# ---------------------------------------------------------------- views

@external
@view
def rules() -> Rules:
    """
    @notice The parameters, the end of the current period of LIMIT, and the first job whose receipts are evidence.
    """
    return Rules(
        wait_blocks=WAIT_BLOCKS,
        phase_blocks=PHASE_BLOCKS,
        fuel_limit_max=COURT_FUEL_MAX,
        fixed=FIXED,
        cover=COVER,
        limit=LIMIT,
        bond_min=BOND_MIN,
        period_seconds=PERIOD_SECONDS,
        period_end=GENESIS_SECONDS + (self._period() + 1) * PERIOD_SECONDS,
        since=self._since(),
    )

@external
@view
def price(fuel_limit: uint256, base_fee: uint256) -> uint256:
    """
    @notice The deposit of a new case, in wei.
    @param base_fee The expected base fee, which a read-only call cannot see.
    """
    fuel: uint256 = max(fuel_limit, UNIT_FUEL_MAX)
    return self._price(fuel, staticcall WorkLedger(WORK_LEDGER).floor_price(), self._gas_price(base_fee))

@external
@view
def case(number: uint256) -> Case:
    """
    @notice A case; `stage` is 0 if it does not exist.
    """
    stage: uint256 = self._stage(number)
    if stage == 0:
        return empty(Case)
    record: Record = self._cases[number]
    phase: uint256 = PHASE_BLOCKS if record.drawn_block != 0 else 0
    turn: uint256 = max(record.drawn_block, self.turn_block[number])
    return Case(
        stage=stage,
        unit_id=record.unit_id,
        program_id=record.program_id,
        fuel_limit=record.fuel_limit,
        asker=record.asker,
        asked_block=record.asked_block,
        seed_block=self._seed_block(number) if stage == ASKED else 0,
        drawn_block=record.drawn_block,
        last_seal_block=turn + phase,
        last_reveal_block=turn + 2 * phase,
        deposit=self._deposit(number),
        floor_price=record.floor_price,
        gas_price=record.gas_price,
        convictions=record.convictions,
        is_void=self._is_void(number),
    )

@external
@view
def next_jury(unit_id: bytes32) -> address[SEATS]:
    """
    @notice The holder of each seat if `draw` were called now; the zero address for an empty seat.
    """
    return self._next_jury(self.latest[unit_id])

@external
@view
def juror(case: uint256, who: address) -> (uint256, bytes32, bool, uint256):
    """
    @notice An account's seats, its commitment, whether it has revealed, and the fee that it can claim now.
    """
    word: uint256 = self._jurors[case][who]
    return word & 255, self._commitments[case][who], word > SEATS, self._unclaimed(case, who)

@external
@view
def answers(case: uint256) -> DynArray[Answer, SEATS]:
    """
    @notice The different answers of a case with their seats, in the order of their first reveal.
    """
    found: DynArray[Answer, SEATS] = []
    for i: uint256 in range(self._cases[case].tally & 255, bound=SEATS):
        found.append(self._answer(case, i + 1))
    return found

@external
@view
def result(unit_id: bytes32) -> Answer:
    """
    @notice A unit's result; `seats` is 0 if it has none, or if the result has expired or is void.
    """
    return self._result(self.latest[unit_id])

@external
@view
def conviction(job: uint256, k: uint256) -> (uint256, uint256, uint256):
    """
    @notice The case that convicted an assignment (0 for none), the refund so far, and the outstanding refund.
    """
    record: Conviction = self._convictions[job][k]
    if record.case == 0 or job < self._since():
        return record.case, record.refunded, 0
    return record.case, record.refunded, self._due(job, k)

@external
@view
def taken(miner: address) -> uint256:
    """
    @notice The sum of a miner's penalties in the current period.
    """
    return self._taken[miner][self._period()]

@external
@view
def available(miner: address) -> uint256:
    """
    @notice What the court can take from a miner now.
    """
    return self._available(miner)

@external
@view
def unpaid_costs(case: uint256) -> uint256:
    """
    @notice The fees of a case's jury and draw that no miner has repaid to its asker; 0 if it has no result.
    """
    return self._unpaid_costs(case)

# ---------------------------------------------------------------- internal functions

@internal
@view
def _stage(case: uint256) -> uint256:
    if case == 0 or case > self.case_count:
        return 0
    if self._cases[case].is_settled:
        return SETTLED
    if self._is_void(case):
        return OVER
    drawn: uint256 = self._cases[case].drawn_block
    if drawn == 0:
        return ASKED if block.number <= self._cases[case].asked_block + DRAW_WITHIN else OVER
    drawn = max(drawn, self.turn_block[case])
    if block.number <= drawn + PHASE_BLOCKS:
        return SEALING
    return REVEALING if block.number <= drawn + 2 * PHASE_BLOCKS else OVER

@internal
@view
def _is_void(case: uint256) -> bool:
    return self._cases[case].results_version != RESULTS_VERSION

@internal
@view
def _seed_block(case: uint256) -> uint256:
    # The seed must be unknown when the case is opened and when the epoch fixes the capacities. Bisection finds the
    # later of these blocks: the two views agree exactly for the blocks of the current epoch.
    low: uint256 = self._cases[case].asked_block
    high: uint256 = block.number
    for step: uint256 in range(8):
        if low == high:
            break
        middle: uint256 = (low + high) // 2
        if staticcall Consensus(CONSENSUS).draw_randao(middle) == staticcall Consensus(CONSENSUS).prev_randao(middle):
            high = middle
        else:
            low = middle + 1
    return low + WAIT_BLOCKS

@internal
@view
def _next_jury(case: uint256) -> address[SEATS]:
    assert self._stage(case) == ASKED, "Court: no case waits for a jury"
    seed_block: uint256 = self._seed_block(case)
    assert block.number >= seed_block, "Court: too early to draw"
    randao: bytes32 = staticcall Consensus(CONSENSUS).prev_randao(seed_block)
    seats: address[SEATS] = empty(address[SEATS])
    for i: uint256 in range(SEATS):
        # The seed omits the unit, which the asker chooses freely.
        offer: Offer = staticcall MinerRegistry(MINER_REGISTRY).draw(
            keccak256(concat(randao, b"noria/jury/1", convert(case, bytes32), convert(i, bytes32)))
        )
        if offer.eligible:
            seats[i] = offer.miner
    return seats

@internal
@view
def _answer(case: uint256, number: uint256) -> Answer:
    word: uint256 = self._votes[case][number]
    return Answer(
        status=convert((word >> 8) & 255, uint8),
        output_id=self._outputs[case][number],
        fuel=convert(word >> 16, uint64),
        seats=word & 255,
    )

@internal
@view
def _result(case: uint256) -> Answer:
    if self._stage(case) < OVER or self._is_void(case) or self._cases[case].convictions >= CONVICTIONS_MAX:
        return empty(Answer)
    leading: Answer = self._answer(case, self._cases[case].tally >> 8)
    if leading.seats < MAJORITY:
        return empty(Answer)
    return leading

@internal
def _settle(case: uint256):
    stage: uint256 = self._stage(case)
    assert stage != 0, "Court: no such case"
    assert stage >= OVER, "Court: the case is still open"
    if stage == SETTLED:
        return
    is_void: bool = self._is_void(case)
    self._cases[case].is_settled = True
    seats: uint256 = self._votes[case][self._cases[case].tally >> 8] & 255
    fees: uint256 = self._fees(case, seats)
    rest: uint256 = self._deposit(case) - self._draw_fee(case) - fees
    # Without the burn, units that no juror finishes would occupy all jurors for free.
    returned: uint256 = rest if is_void or seats >= MAJORITY else 0
    log Settled(
        case=case, unit_id=self._cases[case].unit_id, has_result=seats >= MAJORITY and not is_void, fees=fees,
        returned=returned, burned=rest - returned,
    )
    self._pay(self._cases[case].asker, returned)
    self._pay(BURNED, rest - returned)

@internal
@view
def _unclaimed(case: uint256, juror: address) -> uint256:
    if self._stage(case) < OVER:
        return 0
    word: uint256 = self._jurors[case][juror]
    leader: uint256 = self._cases[case].tally >> 8
    if leader == 0 or (word >> 8) & 255 != leader or word & CLAIMED != 0:
        return 0
    return self._fees(case, word & 255)

@internal
@pure
def _gas_price(base_fee: uint256) -> uint256:
    return max(2 * base_fee, GAS_PRICE_MIN)

@internal
@pure
def _seat_fee(fuel: uint256, floor_price: uint256, gas_price: uint256) -> uint256:
    # Two runs at twice the floor price.
    return 4 * fuel * floor_price + SEAT_GAS * gas_price

@internal
@pure
def _price(fuel_limit: uint256, floor_price: uint256, gas_price: uint256) -> uint256:
    return SEATS * self._seat_fee(fuel_limit, floor_price, gas_price) + DRAW_GAS * gas_price

@internal
@view
def _deposit(case: uint256) -> uint256:
    fuel: uint256 = max(self._cases[case].fuel_limit, self.paid_fuel[case])
    return self._price(fuel, self._cases[case].floor_price, self._cases[case].gas_price)

@internal
@view
def _draw_fee(case: uint256) -> uint256:
    return DRAW_GAS * self._cases[case].gas_price if self._cases[case].drawn_block != 0 else 0

@internal
@view
def _fees(case: uint256, seats: uint256) -> uint256:
    # What `seats` seats with the leading answer earn.
    fuel: uint256 = self._votes[case][self._cases[case].tally >> 8] >> 16
    fuel = max(fuel, self.paid_fuel[case])
    return seats * self._seat_fee(fuel, self._cases[case].floor_price, self._cases[case].gas_price)

@internal
@view
def _since() -> uint256:
    first: uint256 = self._first_job[RESULTS_VERSION]
    if first != 0:
        return first
    return staticcall JobMarket(JOB_MARKET).job_count() + 1

@internal
@view
def _period() -> uint256:
    return (block.timestamp - GENESIS_SECONDS) // PERIOD_SECONDS

@internal
@view
def _available(miner: address) -> uint256:
    record: Miner = staticcall MinerRegistry(MINER_REGISTRY).miner(miner)
    return min(record.bond + record.unbonding, LIMIT - self._taken[miner][self._period()])

@internal
@view
def _due(job: uint256, k: uint256) -> uint256:
    place: Place = staticcall JobMarket(JOB_MARKET).place(job, k)
    return min(place.committed, COVER) - self._convictions[job][k].refunded

@internal
@view
def _unpaid_costs(case: uint256) -> uint256:
    if self._unpaid[case] != 0:
        return self._unpaid[case] - 1
    seats: uint256 = self._result(case).seats
    # A conviction from before the fork `defences` has left no record of what it has repaid.
    if seats == 0 or self._cases[case].convictions != 0:
        return 0
    return self._fees(case, seats) + self._draw_fee(case)

@internal
def _repay(miner: address, job: uint256, k: uint256, case: uint256):
    # A liar that convicts itself with another case must not leave its victim with the costs. But a requester
    # with many wrong receipts must not drain a bond either. So an assignment repays one case in each role:
    # a stranger's (0), the requester's (1), and the requester's own choice (2), which the liar cannot use up.
    # This is no conviction, or it would make results expire without the fixed penalty.
    asker: address = self._cases[case].asker
    role: uint256 = 0
    if asker == (staticcall JobMarket(JOB_MARKET).job(job))[1]:
        role = 2 if msg.sender == asker else 1
    unpaid: uint256 = self._unpaid_costs(case)
    assert unpaid > 0 and self.repaid_case[job][k][role] in [0, case], "Court: convicted already"
    amount: uint256 = min(unpaid, self._available(miner) // 2)
    assert amount > 0, "Court: nothing to collect now"
    self.repaid_case[job][k][role] = case
    self._unpaid[case] = unpaid - amount + 1
    log Repaid(miner=miner, job=job, k=k, case=case, amount=amount)
    self._take(miner, 2 * amount, job, 0, asker)

@internal
def _take(miner: address, penalty: uint256, job: uint256, compensation: uint256, asker: address):
    period: uint256 = self._period()
    self._taken[miner][period] += penalty
    requester: address = (staticcall JobMarket(JOB_MARKET).job(job))[1]
    extcall MinerRegistry(MINER_REGISTRY).penalise(miner, penalty, requester, compensation, asker)

@internal
@view
def _signer(digest: bytes32, signature: Bytes[65]) -> address:
    # Accepts every form of a signature, so that no miner can sign in a way that only its requester accepts.
    if len(signature) != 65:
        return empty(address)
    v: uint256 = convert(slice(signature, 64, 1), uint256)
    if v < 27:
        v += 27
    return ecrecover(digest, v, extract32(signature, 0), extract32(signature, 32))

@internal
def _pay(recipient: address, amount: uint256):
    # Forward only the gas stipend. A recipient that reverts or needs more gas can call `claim`.
    if amount > 0 and not raw_call(recipient, b"", value=amount, gas=0, revert_on_failure=False):
        self.owed[recipient] += amount
