# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title OracleHub
@license Apache-2.0
@notice Sources, feeds, panels and requests of the oracle. It verifies reports and pays for them.
@dev The balance is the money of feeds and open requests, the uncollected counts and all credit. Untrusted code runs
     only as the last step of `claim`, `answer` and `expire`. Packed words are described from their highest field.
"""

interface Consensus:
    def draw_randao(block_number: uint256) -> bytes32: view

interface WorkLedger:
    def floor_price() -> uint256: view

interface RewardPool:
    def feed(): payable

interface ReporterRegistry:
    def select(seed: bytes32) -> DynArray[address, SIGNERS_MAX]: view
    def counts() -> (uint256, uint256): view
    def miner_of(signer: address) -> address: view
    def domain_separator() -> uint256: view
    def drop(signer: address, term: uint256): nonpayable

interface OracleFeed:
    def initialise(decimals: uint256, description: String[TEXT_MAX]): nonpayable
    def push(answer: int256, time: uint256) -> uint256: nonpayable
    def latest_word() -> uint256: view
    def round_word(number: uint256) -> uint256: view
    def description() -> String[TEXT_MAX]: view

interface StoredRoster:
    def read() -> uint256[32]: view

struct Source:
    # Kind (8 bits), pages (8), decimals (8), fuel (64).
    shape: uint256
    # Owner (160), fee (96).
    royalty: uint256
    # A contract that answers every call with the document.
    document: address

struct Terms:
    every: uint256
    heartbeat: uint256
    deviation: uint256
    max_age: uint256
    spread: uint256
    decimals: uint256

struct Feed:
    # Signers (8; 0 for the panel), 32 bits each for max_age, spread, deviation, heartbeat and every, shape (88).
    terms: uint256
    question: bytes32
    # The time up to which rounds are charged (128; 0 unless the feed is admitted), last paid round (32), money (96).
    account: uint256
    source: bytes32

struct Request:
    # Requester (160), block (40), time (32), callback gas (24).
    head: uint256
    question: bytes32
    # Kind (8), round fees for each observation (56), fetching fee (96), gas reserve (96).
    money: uint256
    royalty: uint256

struct Signed:
    answer: int256
    record: bytes32
    r: uint256
    vs: uint256

struct Verified:
    median: int256
    # A bit for each position whose observation counts.
    counted: uint256
    quorum: uint256

event Published:
    source: indexed(bytes32)

event Opened:
    feed: indexed(address)
    source: indexed(bytes32)

event Funded:
    who: indexed(address)
    amount: uint256

event Served:
    feed: indexed(address)
    replaced: address

event Reported:
    feed: indexed(address)
    number: indexed(uint256)
    answer: int256
    time: uint256
    panel: uint256
    counted: uint256
    paid: bool
    report_hash: bytes32

event Drawn:
    panel: indexed(uint256)
    term: uint256

event Collected:
    panel: indexed(uint256)

event Asked:
    id: indexed(uint256)
    requester: indexed(address)
    source: indexed(bytes32)
    args: String[TEXT_MAX]
    callback_gas: uint256

event Answered:
    id: indexed(uint256)
    time: uint256
    panel: uint256
    counted: uint256
    answer: Bytes[TEXT_MAX]
    error: Bytes[TEXT_MAX]
    report_hash: bytes32

event Expired:
    id: indexed(uint256)

BURNED: constant(address) = 0x4E6F726961000000000000000000000000000000
CONSENSUS: constant(address) = 0x4E6f726961000000000000000000000000000001
WORK_LEDGER: constant(address) = 0x4E6f726961000000000000000000000000000003
REWARD_POOL: constant(address) = 0x4E6f726961000000000000000000000000000008
REGISTRY: constant(address) = 0x4e6f72696100000000000000000000000000000E

OBSERVATION_TYPE: constant(bytes32) = keccak256("Observation(bytes32 question,uint64 time,int256 value,bytes32 record)")
# Code that returns the bytes after it. Twice in a row, it deploys a contract that does so.
RETURN_REST: constant(bytes11) = 0x600b380380600b5f395ff3
# Around four bytes of maximum age: code that copies OracleFeed, replaces its last word and returns it.
COPY_FEED: constant(Bytes[48]) = (
    x"734e6f72696100000000000000000000000000000d3b805f5f734e6f72696100000000000000000000000000000d3c63"
)
RETURN_FEED: constant(bytes7) = 0x60208203525ff3

NUMBER: constant(uint256) = 1
TEXT: constant(uint256) = 2
DOCUMENT_MAX: constant(uint256) = 24_000
TEXT_MAX: constant(uint256) = 1_024
PAGES_MAX: constant(uint256) = 5
DECIMALS_MAX: constant(uint256) = 36
FUEL_MAX: constant(uint256) = 10**9
# For a computation, which is a text source without pages.
COMPUTATION_FUEL_MAX: constant(uint256) = 2 * 10**10
EVERY_MAX: constant(uint256) = 86_400
SIGNERS_MAX: constant(uint256) = 31
QUORUM_MAX: constant(uint256) = 21
PANEL_MIN: constant(uint256) = 4
SERVED_MAX: constant(uint256) = 64
IDLE_REPORTS: constant(uint256) = 300
DOUBLING_REQUESTS: constant(uint256) = 32
BASIS_POINTS: constant(uint256) = 10_000
DEFAULT_SPREAD: constant(uint256) = 500
LATE: constant(uint256) = 60
SECOND_TRY: constant(uint256) = 10
LAST_TRY: constant(uint256) = 60
EXPIRY_SECONDS: constant(uint256) = 75
PAGE: constant(uint256) = 256

# A report: time (8 bytes), panel (4), positions (32), then value, record, r and vs of each observation.
HEAD_BYTES: constant(uint256) = 44
ENTRY_BYTES: constant(uint256) = 128
REPORT_MAX: constant(uint256) = HEAD_BYTES + QUORUM_MAX * ENTRY_BYTES

# The gas that senders get back.
REPORT_GAS: constant(uint256) = 92_000
ANSWER_GAS: constant(uint256) = 70_000
OBSERVATION_GAS: constant(uint256) = 6_500
TEXT_BYTE_GAS: constant(uint256) = 40
EXPIRE_GAS: constant(uint256) = 80_000
CALLBACK_GAS_MAX: constant(uint256) = 2_000_000
# Covers a call to a cold account that delegates to another.
CALL_GAS: constant(uint256) = 8_000

# Positions of the fields of `Feed.terms`.
EVERY: constant(uint256) = 88
HEARTBEAT: constant(uint256) = 120
DEVIATION: constant(uint256) = 152
SPREAD: constant(uint256) = 184
MAX_AGE: constant(uint256) = 216
SIGNERS: constant(uint256) = 248

LOW_24: constant(uint256) = 2**24 - 1
LOW_32: constant(uint256) = 2**32 - 1
LOW_40: constant(uint256) = 2**40 - 1
LOW_48: constant(uint256) = 2**48 - 1
LOW_56: constant(uint256) = 2**56 - 1
LOW_64: constant(uint256) = 2**64 - 1
LOW_96: constant(uint256) = 2**96 - 1
LOW_128: constant(uint256) = 2**128 - 1
PAID_ROUND: constant(uint256) = LOW_32 << 96
COLLECTED: constant(uint256) = 2**40
# A one in each of a word's eight counts, and the factor that moves bit i of a byte to bit 32 · i.
ONES: constant(uint256) = max_value(uint256) // LOW_32
SCATTER: constant(uint256) = (2**248 - 1) // (2**31 - 1)

GENESIS_SECONDS: immutable(uint256)
EPOCH_SECONDS: immutable(uint256)
FEE_BASIS_POINTS: immutable(uint256)
TERM_EPOCHS: immutable(uint256)
REPORTER_BOND_WEI: immutable(uint256)
ROUND_FEE_WEI: immutable(uint256)
SILENCE_SECONDS: immutable(uint256)
ASK_BLOCKS: immutable(uint256)
EVERY_MIN_SECONDS: immutable(uint256)
PAID_GAP_SECONDS: immutable(uint256)

credit: public(HashMap[address, uint256])
sources: public(HashMap[bytes32, Source])
_feeds: HashMap[address, Feed]
_signers: HashMap[address, DynArray[address, SIGNERS_MAX]]
feed_count: public(uint256)
feed_at: public(HashMap[uint256, address])
_served: DynArray[address, SERVED_MAX]
panel_count: public(uint256)
# By number, from 1: stored roster (160), end of validity (48), collected (8), members (8), time of the draw (32).
# A roster is 31 signers and the domain separator.
_panels: HashMap[uint256, uint256]
# 32 counts of 32 bits, lowest first: the panel's paid reports, then the round fees that each member has earned.
_counts: HashMap[uint256, uint256[4]]
requests: public(HashMap[uint256, Request])
# Open requests (128), all requests (128).
_request_counts: uint256

@deploy
def __init__(values: uint256[10]):
    GENESIS_SECONDS = values[0]
    EPOCH_SECONDS = values[1]
    FEE_BASIS_POINTS = values[2]
    TERM_EPOCHS = values[3]
    REPORTER_BOND_WEI = values[4]
    ROUND_FEE_WEI = values[5]
    SILENCE_SECONDS = values[6]
    ASK_BLOCKS = values[7]
    EVERY_MIN_SECONDS = values[8]
    PAID_GAP_SECONDS = values[9]

# ---------------------------------------------------------------- sources and feeds

@external
def publish(terms: uint256[2], document: Bytes[DOCUMENT_MAX]) -> bytes32:
    """
    @notice Store a source, unless it exists, and return its name.
    @param terms The shape and the royalty, as in `Source`.
    """
    shape: uint256 = terms[0]
    pages: uint256 = shape >> 72 & 255
    assert (
        shape >> 80 in [NUMBER, TEXT]
        and (pages != 0 or (shape >> 80 == TEXT and shape & LOW_64 != 0))
        and pages <= PAGES_MAX
        and shape >> 64 & 255 <= DECIMALS_MAX
        and shape & LOW_64 <= (FUEL_MAX if pages != 0 else COMPUTATION_FUEL_MAX)
        and (terms[1] == 0 or terms[1] > LOW_96)
    ), "OracleHub: invalid source terms"
    source: bytes32 = keccak256(concat(abi_encode(terms), document))
    if self.sources[source].shape == 0:
        stored: address = raw_create(concat(RETURN_REST, RETURN_REST, document))
        self.sources[source] = Source(shape=shape, royalty=terms[1], document=stored)
        log Published(source=source)
    return source

@external
@payable
def open(source: bytes32, args: String[TEXT_MAX], terms: Terms, signers: DynArray[address, SIGNERS_MAX]) -> address:
    """
    @notice Create a feed, unless it exists, add the money sent, and return its address.
    @param signers Ascending. An empty list means the panel.
    """
    assert (
        terms.every != 0
        and terms.every <= min(terms.heartbeat, EVERY_MAX)
        and terms.heartbeat < terms.max_age
        and terms.max_age | terms.deviation <= LOW_32
        and terms.spread <= BASIS_POINTS
        and terms.decimals <= DECIMALS_MAX
    ), "OracleHub: invalid feed terms"
    salt: bytes32 = keccak256(abi_encode(source, args, terms, signers))
    code: Bytes[59] = concat(COPY_FEED, convert(convert(terms.max_age, uint32), bytes4), RETURN_FEED)
    created: bytes32 = keccak256(concat(b"\xff", convert(self, bytes20), salt, keccak256(code)))
    feed: address = convert(convert(created, uint256) << 96 >> 96, address)
    amount: uint256 = msg.value
    if self._feeds[feed].terms == 0:
        shape: uint256 = terms.decimals << 64
        if source != empty(bytes32) or len(signers) == 0:
            shape = self._shape(source)
            assert shape >> 80 == NUMBER, "OracleHub: a feed needs a number"
            assert shape >> 64 & 255 == terms.decimals, "OracleHub: the source has other decimals"
        if len(signers) == 0:
            self._require_panel()
            assert (
                terms.every >= EVERY_MIN_SECONDS and terms.heartbeat >= PAID_GAP_SECONDS
            ), "OracleHub: too frequent for the panel"
            assert (
                self._ceiling(terms.heartbeat, terms.every) * terms.every < terms.max_age
            ), "OracleHub: the maximum age ends before the heartbeat's round"
            self._feeds[feed].question = keccak256(concat(b"noria/feed/1", source, keccak256(args)))
            amount += self.credit[feed]
            self.credit[feed] = 0
        else:
            last: uint256 = 0
            for signer: address in signers:
                assert convert(signer, uint256) > last, "OracleHub: signers must ascend and not be zero"
                last = convert(signer, uint256)
            self._signers[feed] = signers
            self._feeds[feed].question = keccak256(concat(b"noria/named/1", salt))
        self._feeds[feed].source = source
        self._feeds[feed].terms = (
            len(signers) << SIGNERS
            | terms.max_age << MAX_AGE
            | terms.spread << SPREAD
            | terms.deviation << DEVIATION
            | terms.heartbeat << HEARTBEAT
            | terms.every << EVERY
            | shape
        )
        self.feed_at[self.feed_count] = raw_create(code, salt=salt)
        self.feed_count += 1
        extcall OracleFeed(feed).initialise(terms.decimals, args)
        log Opened(feed=feed, source=source)
    self._fund(feed, amount)
    return feed

@external
def report(feed: address, report: Bytes[REPORT_MAX]):
    """
    @notice Give a feed its next value. A report that is not newer than the last one has no effect.
    """
    terms: uint256 = self._feeds[feed].terms
    assert terms != 0, "OracleHub: no such feed"
    head: uint256 = extract32(report, 0, output_type=uint256)
    time: uint256 = head >> 192
    shown: uint256 = staticcall OracleFeed(feed).latest_word()
    if time <= shown >> 32 & LOW_32:
        return
    every: uint256 = terms >> EVERY & LOW_32
    assert block.timestamp <= time + max(LATE, every), "OracleHub: the report is too old"
    is_named: bool = terms >> SIGNERS != 0
    assert is_named or time % every == 0, "OracleHub: no round at this time"
    found: Verified = self._verify(
        report, self._feeds[feed].question, feed if is_named else empty(address), terms >> SPREAD & LOW_32, False
    )
    number: uint256 = extcall OracleFeed(feed).push(found.median, time, skip_contract_check=True)
    panel: uint256 = head >> 160 & LOW_32
    paid: bool = False
    if not is_named:
        paid = self._pay_report(feed, terms, time, panel, found, shown)
    log Reported(
        feed=feed,
        number=number,
        answer=found.median,
        time=time,
        panel=panel,
        counted=found.counted,
        paid=paid,
        report_hash=keccak256(report),
    )

@external
@payable
def fund(who: address):
    """
    @notice Add to a feed's money, which is never returned, or to an account's credit.
    """
    self._fund(who, msg.value)

@external
def claim(to: address):
    """
    @notice Withdraw all of the sender's credit.
    """
    amount: uint256 = self.credit[msg.sender]
    assert amount != 0, "OracleHub: no credit"
    self._require_address(to)
    self.credit[msg.sender] = 0
    raw_call(to, b"", value=amount)

@internal
def _fund(who: address, amount: uint256):
    self._require_address(who)
    terms: uint256 = self._feeds[who].terms
    if terms >> SIGNERS != 0:
        assert amount == 0, "OracleHub: a feed with named signers takes no money"
        return
    log Funded(who=who, amount=amount)
    if terms == 0:
        self.credit[who] += amount
        return
    account: uint256 = self._feeds[who].account
    money: uint256 = (account & LOW_96) + amount
    assert money <= LOW_96, "OracleHub: too much money"
    charged: uint256 = account >> 128
    if charged == 0:
        if money >= self._round_price(terms) and self._admit(who, money):
            charged = block.timestamp
    elif self._money_left(who) == 0:
        # A feed owes nothing for the rounds after its money ran out.
        self._burn(account & LOW_96)
        money = amount
        charged = block.timestamp
    self._feeds[who].account = charged << 128 | account & PAID_ROUND | money

@internal
def _admit(feed: address, money: uint256) -> bool:
    replaced: address = empty(address)
    if len(self._served) < SERVED_MAX:
        self._served.append(feed)
    else:
        least: uint256 = money
        index: uint256 = 0
        for i: uint256 in range(SERVED_MAX):
            left: uint256 = self._money_left(self._served[i])
            if left < least:
                least = left
                index = i
        if least == money:
            return False
        replaced = self._served[index]
        self._burn((self._feeds[replaced].account & LOW_96) - least)
        self._feeds[replaced].account = self._feeds[replaced].account & PAID_ROUND | least
        self._served[index] = feed
    log Served(feed=feed, replaced=replaced)
    return True

@internal
def _pay_report(feed: address, terms: uint256, time: uint256, panel: uint256, found: Verified, shown: uint256) -> bool:
    account: uint256 = self._feeds[feed].account
    charged: uint256 = account >> 128
    last: uint256 = shown
    if account >> 96 & LOW_32 != shown & LOW_32:
        last = staticcall OracleFeed(feed).round_word(account >> 96 & LOW_32)
    waited: uint256 = time - (last >> 32 & LOW_32)
    if charged == 0 or time <= charged or waited < PAID_GAP_SECONDS:
        return False
    heartbeat: uint256 = terms >> HEARTBEAT & LOW_32
    # Without the comparison with the shown value, an unpaid report of a short spike would stand for a heartbeat.
    if waited < heartbeat and not self._deviates(found.median, last, terms):
        if not self._deviates(found.median, shown, terms):
            return False
    every: uint256 = terms >> EVERY & LOW_32
    rounds: uint256 = time // every - charged // every
    fees: uint256 = self._round_fees(terms)
    cost: uint256 = rounds * fees * found.quorum * self._gross_fee()
    money: uint256 = account & LOW_96
    if cost > money:
        return False
    self._burn(cost - self._earn(panel, found, min(rounds, self._ceiling(heartbeat, every)) * fees))
    money = self._refund_gas(REPORT_GAS + found.quorum * OBSERVATION_GAS, money - cost)
    self._feeds[feed].account = time << 128 | (shown & LOW_32) + 1 << 96 | money
    return True

@internal
@pure
def _deviates(answer: int256, packed_round: uint256, terms: uint256) -> bool:
    old: int256 = convert(convert(packed_round, bytes32), int256) >> 64
    change: uint256 = self._magnitude(answer - old)
    return change != 0 and change * BASIS_POINTS >= (terms >> DEVIATION & LOW_32) * self._magnitude(old)

@internal
@view
def _money_left(feed: address) -> uint256:
    account: uint256 = self._feeds[feed].account
    if account <= LOW_128:
        return account & LOW_96
    terms: uint256 = self._feeds[feed].terms
    every: uint256 = terms >> EVERY & LOW_32
    owed: uint256 = (block.timestamp // every - (account >> 128) // every) * self._round_price(terms)
    return max(account & LOW_96, owed) - owed

@internal
@view
def _is_served(feed: address) -> bool:
    return self._feeds[feed].account > LOW_128 and self._money_left(feed) >= self._round_price(self._feeds[feed].terms)

@internal
@view
def _overdue_at(feed: address) -> uint256:
    terms: uint256 = self._feeds[feed].terms
    every: uint256 = terms >> EVERY & LOW_32
    due: uint256 = (self._feeds[feed].account >> 128) + (terms >> HEARTBEAT & LOW_32)
    return self._ceiling(due, every) * every + SILENCE_SECONDS

# ---------------------------------------------------------------- panels

@external
def draw(overdue: address):
    """
    @notice Draw the term's panel, or replace it in a later epoch because it has neglected the feed `overdue`.
    """
    epoch: uint256 = self._epoch(block.timestamp)
    assert (epoch + 1) % TERM_EPOCHS > 1, "OracleHub: no draw in a term's first or last epoch"
    term: uint256 = epoch // TERM_EPOCHS
    number: uint256 = self.panel_count + 1
    if number > 1:
        last: uint256 = self._epoch(self._panels[number - 1] & LOW_32)
        assert last // TERM_EPOCHS < term or (
            last < epoch and self._is_served(overdue) and block.timestamp >= self._overdue_at(overdue)
        ), "OracleHub: a new draw needs a later epoch and an overdue feed"
        cut: uint256 = max(self._valid_until(number - 1), block.timestamp + LATE + 1) - (block.timestamp + LATE + 1)
        self._panels[number - 1] -= cut << 48
    seed: bytes32 = staticcall Consensus(CONSENSUS).draw_randao(0)
    signers: DynArray[address, SIGNERS_MAX] = staticcall ReporterRegistry(REGISTRY).select(seed)
    if len(signers) < PANEL_MIN:
        self._refuse_without_panel()
    stored: address = raw_create(concat(RETURN_REST, RETURN_REST, abi_encode(self._new_roster(signers))))
    bonds_free: uint256 = GENESIS_SECONDS + (term + 2) * TERM_EPOCHS * EPOCH_SECONDS
    self._panels[number] = convert(stored, uint256) << 96 | bonds_free << 48 | len(signers) << 32 | self._now()
    self.panel_count = number
    log Drawn(panel=number, term=term)

@external
def collect(panel: uint256):
    """
    @notice Credit the miners of a panel that has ended with their earnings, and drop its idle members.
    """
    word: uint256 = self._panels[panel]
    assert word != 0 and word & COLLECTED == 0, "OracleHub: nothing to collect"
    assert block.timestamp >= self._valid_until(panel), "OracleHub: the panel is still valid"
    self._panels[panel] = word | COLLECTED
    roster: uint256[32] = self._stored_roster(word)
    counts: uint256[4] = self._counts[panel]
    total: uint256 = 0
    for position: uint256 in range(word >> 32 & 255, bound=SIGNERS_MAX):
        signer: address = convert(roster[position], address)
        count: uint256 = counts[(position + 1) // 8] >> (position + 1) % 8 * 32 & LOW_32
        if count != 0:
            miner: address = staticcall ReporterRegistry(REGISTRY).miner_of(signer)
            self.credit[miner] += count * ROUND_FEE_WEI
            total += count
        elif counts[0] & LOW_32 >= IDLE_REPORTS:
            extcall ReporterRegistry(REGISTRY).drop(signer, self._epoch(word & LOW_32) // TERM_EPOCHS)
    self._pay_pool(total * (self._gross_fee() - ROUND_FEE_WEI))
    log Collected(panel=panel)

@internal
@view
def _verify(report: Bytes[REPORT_MAX], question: bytes32, named: address, spread: uint256, is_hash: bool) -> Verified:
    """
    @param named The feed whose own signers count; zero for the panel.
    """
    head: uint256 = extract32(report, 0, output_type=uint256)
    assert head >> 192 <= self._now(), "OracleHub: the report is from the future"
    panel: uint256 = head >> 160 & LOW_32
    roster: uint256[32] = empty(uint256[32])
    size: uint256 = 0
    if named == empty(address):
        word: uint256 = self._panels[panel]
        assert block.timestamp < word >> 48 & LOW_48, "OracleHub: the panel is not valid"
        roster = self._stored_roster(word)
        size = word >> 32 & 255
    else:
        assert panel == 0, "OracleHub: the feed has no panel"
        roster = self._new_roster(self._signers[named])
        size = len(self._signers[named])
    assert convert(msg.sender, uint256) in roster, "OracleHub: only signers report"
    quorum: uint256 = 2 * size // 3 + 1
    positions: uint256 = extract32(report, 12, output_type=uint256)
    assert (
        len(report) == HEAD_BYTES + quorum * ENTRY_BYTES and positions << 8 * quorum == 0
    ), "OracleHub: wrong number of observations"
    observations: DynArray[Signed, QUORUM_MAX] = abi_decode(
        concat(convert(quorum, bytes32), slice(report, HEAD_BYTES, quorum * ENTRY_BYTES)),
        DynArray[Signed, QUORUM_MAX],
        unwrap_tuple=False,
    )
    lowest: int256 = observations[0].answer
    highest: int256 = lowest
    everyone: uint256 = (1 << size) - 1
    missing: uint256 = everyone
    for each: Signed in observations:
        position: uint256 = positions >> 248
        assert missing >> position & 1 != 0, "OracleHub: unknown or repeated signer"
        assert each.answer >= highest, "OracleHub: values must ascend"
        message: bytes32 = keccak256(abi_encode(OBSERVATION_TYPE, question, head >> 192, each.answer, each.record))
        digest: bytes32 = keccak256(concat(0x1901, convert(roster[SIGNERS_MAX], bytes32), message))
        signer: address = ecrecover(digest, unsafe_add(27, each.vs >> 255), each.r, each.vs << 1 >> 1)
        assert convert(signer, uint256) == roster[position], "OracleHub: wrong signature"
        missing ^= 1 << position
        highest = each.answer
        positions = positions << 8
    if is_hash:
        assert lowest == highest, "OracleHub: the texts differ"
    else:
        assert lowest >= -(2**191) and highest < 2**191, "OracleHub: a value exceeds 192 bits"
        # Relative to the smaller end, so that an outlier cannot widen the range.
        allowed: uint256 = min(self._magnitude(lowest), self._magnitude(highest)) * spread // BASIS_POINTS
        assert self._magnitude(highest - lowest) <= max(allowed, 1), "OracleHub: the values exceed the spread"
    return Verified(median=observations[quorum // 2].answer, counted=everyone ^ missing, quorum=quorum)

@internal
def _earn(panel: uint256, found: Verified, fees: uint256) -> uint256:
    """
    @notice Count one paid report, and `fees` round fees for each of its members. Return the wei that this takes.
    """
    if fees == 0:
        return 0
    each: uint256 = min(fees, LOW_32)
    total: uint256 = each * found.quorum
    members: uint256 = found.counted << 1
    for i: uint256 in range(4):
        added: uint256 = unsafe_mul(unsafe_mul(members & 255, SCATTER) & ONES, each) | convert(i == 0, uint256)
        members = members >> 8
        if added == 0:
            continue
        word: uint256 = self._counts[panel][i]
        # A count can overflow only if a top bit is set.
        if (word | added) & (ONES << 31) != 0:
            for lane: uint256 in range(8):
                excess: uint256 = max((word >> 32 * lane & LOW_32) + (added >> 32 * lane & LOW_32), LOW_32) - LOW_32
                added -= excess << 32 * lane
                if i | lane != 0:
                    total -= excess
        self._counts[panel][i] = unsafe_add(word, added)
    return total * self._gross_fee()

@internal
@view
def _valid_until(panel: uint256) -> uint256:
    return self._panels[panel] >> 48 & LOW_48

@internal
@view
def _new_roster(signers: DynArray[address, SIGNERS_MAX]) -> uint256[32]:
    roster: uint256[32] = empty(uint256[32])
    for i: uint256 in range(len(signers), bound=SIGNERS_MAX):
        roster[i] = convert(signers[i], uint256)
    roster[SIGNERS_MAX] = staticcall ReporterRegistry(REGISTRY).domain_separator()
    return roster

@internal
@view
def _stored_roster(word: uint256) -> uint256[32]:
    return staticcall StoredRoster(convert(word >> 96, address)).read()

@internal
@view
def _require_panel():
    if block.timestamp >= self._valid_until(self.panel_count):
        self._refuse_without_panel()

@internal
@view
def _refuse_without_panel():
    seats: uint256 = (staticcall ReporterRegistry(REGISTRY).counts())[0]
    raise concat("OracleHub: no panel: a draw needs 4 reporters, and this term has ", uint2str(seats))

# ---------------------------------------------------------------- requests

@external
@payable
def ask(source: bytes32, args: String[TEXT_MAX], callback_gas: uint256) -> uint256:
    """
    @notice Send a request to the panel and return its id. The money sent joins the sender's credit, which pays.
    """
    self._require_panel()
    shape: uint256 = self._shape(source)
    royalty: uint256 = self.sources[source].royalty
    fetching: uint256 = self._fetching_fee(shape)
    reserve: uint256 = self._reserve(callback_gas, block.basefee)
    cost: uint256 = fetching + reserve + (royalty & LOW_96)
    available: uint256 = self.credit[msg.sender] + msg.value
    assert cost <= min(available, LOW_96), "OracleHub: too little credit: see price() and fund()"
    self.credit[msg.sender] = available - cost
    self._request_counts += 2**128 + 1
    id: uint256 = self._request_counts & LOW_128
    self.requests[id] = Request(
        head=convert(msg.sender, uint256) << 96 | block.number << 56 | self._now() << 24 | callback_gas,
        question=keccak256(
            concat(b"noria/ask/1", abi_encode(chain.id, id), convert(msg.sender, bytes20), source, keccak256(args))
        ),
        money=shape >> 80 << 248 | min(self._round_fees(shape), LOW_56) << 192 | fetching << 96 | reserve,
        royalty=0 if royalty & LOW_96 == 0 else royalty,
    )
    log Asked(id=id, requester=msg.sender, source=source, args=args, callback_gas=callback_gas)
    return id

@external
def answer(id: uint256, report: Bytes[REPORT_MAX], text: Bytes[TEXT_MAX]):
    """
    @notice End a request with the panel's answer, and call the requester back.
    @param text The text or the error whose hash the members signed; empty for a number.
    """
    request: Request = self._end(id)
    head: uint256 = extract32(report, 0, output_type=uint256)
    delay: uint256 = unsafe_sub(head >> 192, request.head >> 24 & LOW_32)
    assert delay in [0, SECOND_TRY, LAST_TRY], "OracleHub: no try at this time"
    wants_text: bool = request.money >> 248 == TEXT
    is_hash: bool = wants_text or len(text) != 0
    found: Verified = self._verify(report, request.question, empty(address), DEFAULT_SPREAD, is_hash)
    signed: bytes32 = convert(found.median, bytes32)
    result: Bytes[TEXT_MAX] = b""
    error: Bytes[TEXT_MAX] = b""
    if not is_hash:
        result = abi_encode(signed)
    elif wants_text and signed == keccak256(concat(b"noria/text/1", text)):
        result = text
    else:
        assert len(text) != 0 and signed == keccak256(concat(b"noria/error/1", text)), "OracleHub: not the signed text"
        assert delay == LAST_TRY, "OracleHub: only the last try can fail"
        error = text
    panel: uint256 = head >> 160 & LOW_32
    fetching: uint256 = request.money >> 96 & LOW_96
    # The panel may have grown since the request.
    fees: uint256 = min(request.money >> 192 & LOW_56, fetching // (found.quorum * self._gross_fee()))
    self._pay_pool(fetching - self._earn(panel, found, fees))
    if request.royalty != 0:
        payee: uint256 = request.royalty if len(error) == 0 else request.head
        self.credit[convert(payee >> 96, address)] += request.royalty & LOW_96
    log Answered(
        id=id,
        time=head >> 192,
        panel=panel,
        counted=found.counted,
        answer=result,
        error=error,
        report_hash=keccak256(report),
    )
    self._deliver(id, request, ANSWER_GAS + found.quorum * OBSERVATION_GAS + len(text) * TEXT_BYTE_GAS, result, error)

@external
def expire(id: uint256):
    """
    @notice End a request that got no answer, refund all but its fetching fee and gas, and call back with an error.
    """
    request: Request = self._end(id)
    assert (
        block.number >= (request.head >> 56 & LOW_40) + ASK_BLOCKS
        and block.timestamp >= (request.head >> 24 & LOW_32) + EXPIRY_SECONDS
    ), "OracleHub: too early to expire"
    self._pay_pool(request.money >> 96 & LOW_96)
    self.credit[convert(request.head >> 96, address)] += request.royalty & LOW_96
    log Expired(id=id)
    self._deliver(id, request, EXPIRE_GAS, b"", b"expired")

@internal
def _end(id: uint256) -> Request:
    request: Request = self.requests[id]
    assert request.head != 0, "OracleHub: no such open request"
    self.requests[id] = empty(Request)
    self._request_counts -= 2**128
    return request

@internal
def _deliver(id: uint256, request: Request, own_gas: uint256, result: Bytes[TEXT_MAX], error: Bytes[TEXT_MAX]):
    requester: address = convert(request.head >> 96, address)
    callback_gas: uint256 = request.head & LOW_24
    rest: uint256 = self._refund_gas(own_gas + callback_gas, request.money & LOW_96)
    self.credit[requester] += rest
    if callback_gas == 0:
        return
    data: Bytes[2 * TEXT_MAX + 164] = abi_encode(
        id, result, error, method_id=method_id("handleOracleFulfillment(bytes32,bytes,bytes)")
    )
    assert msg.gas >= callback_gas * 64 // 63 + CALL_GAS, "OracleHub: too little gas for the callback"
    succeeded: bool = raw_call(requester, data, gas=callback_gas, revert_on_failure=False)

# ---------------------------------------------------------------- prices and payments

@internal
@view
def _gross_fee() -> uint256:
    return unsafe_mul(ROUND_FEE_WEI, unsafe_add(BASIS_POINTS, FEE_BASIS_POINTS)) // BASIS_POINTS

@internal
@view
def _round_fees(shape: uint256) -> uint256:
    fees: uint256 = shape >> 72 & 255
    if shape & LOW_64 != 0:
        fees += self._ceiling((shape & LOW_64) * staticcall WorkLedger(WORK_LEDGER).floor_price(), ROUND_FEE_WEI)
    return fees

@internal
@view
def _quorum() -> uint256:
    return 2 * max(self._panels[self.panel_count] >> 32 & 255, PANEL_MIN) // 3 + 1

@internal
@view
def _round_price(shape: uint256) -> uint256:
    return self._round_fees(shape) * self._quorum() * self._gross_fee()

@internal
@view
def _fetching_fee(shape: uint256) -> uint256:
    # The shift cannot overflow: `ask` refuses once the fee exceeds 96 bits.
    return self._round_price(shape) * (1 << (self._request_counts >> 128) // DOUBLING_REQUESTS)

@internal
@view
def _reserve(callback_gas: uint256, base_fee: uint256) -> uint256:
    assert callback_gas <= CALLBACK_GAS_MAX, "OracleHub: a callback gets at most 2,000,000 gas"
    return 4 * base_fee * (ANSWER_GAS + TEXT_MAX * TEXT_BYTE_GAS + self._quorum() * OBSERVATION_GAS + callback_gas)

@internal
def _refund_gas(amount: uint256, budget: uint256) -> uint256:
    """
    @notice Credit the sender with the price of this much gas, as far as the budget goes, and return the rest.
    """
    refund: uint256 = min(amount * min(tx.gasprice, 2 * block.basefee), budget)
    self.credit[msg.sender] += refund
    return budget - refund

@internal
def _pay_pool(amount: uint256):
    if amount != 0:
        extcall RewardPool(REWARD_POOL).feed(value=amount)

@internal
def _burn(amount: uint256):
    if amount != 0:
        send(BURNED, amount)

@internal
@view
def _shape(source: bytes32) -> uint256:
    shape: uint256 = self.sources[source].shape
    assert shape != 0, "OracleHub: the source is not published"
    return shape

@internal
@pure
def _require_address(who: address):
    assert who != empty(address), "OracleHub: the address is zero"

@internal
@view
def _now() -> uint256:
    assert block.timestamp <= LOW_32, "OracleHub: times end in 2106"
    return block.timestamp

@internal
@view
def _epoch(time: uint256) -> uint256:
    return (time - GENESIS_SECONDS) // EPOCH_SECONDS

@internal
@pure
def _ceiling(dividend: uint256, divisor: uint256) -> uint256:
    return (dividend + divisor - 1) // divisor

@internal
@pure
def _magnitude(number: int256) -> uint256:
    return convert(abs(number), uint256)

# ---------------------------------------------------------------- views

@external
@view
def price(source: bytes32, callback_gas: uint256, base_fee: uint256) -> uint256:
    """
    @notice The credit that `ask` takes now. The gas that the panel does not use comes back, but the callback's counts in full.
    """
    fee: uint256 = self.sources[source].royalty & LOW_96
    return self._fetching_fee(self._shape(source)) + self._reserve(callback_gas, base_fee) + fee

@external
@view
def round_price(source: bytes32) -> uint256:
    """
    @notice What a panel's feed of this source pays for each round.
    """
    return self._round_price(self._shape(source))

@external
@view
def feed(who: address) -> (Feed, String[TEXT_MAX], DynArray[address, SIGNERS_MAX], uint256[6]):
    """
    @notice A feed's record, arguments and signers; then its latest round, the money left, the price of a round,
            whether the panel serves it, when it is overdue, and its last paid round. All zeros if there is no feed.
    """
    record: Feed = self._feeds[who]
    args: String[TEXT_MAX] = ""
    status: uint256[6] = empty(uint256[6])
    if record.terms != 0:
        args = staticcall OracleFeed(who).description()
        status[0] = staticcall OracleFeed(who).latest_word()
        if record.terms >> SIGNERS == 0:
            status[1] = self._money_left(who)
            status[2] = self._round_price(record.terms)
            status[3] = convert(self._is_served(who), uint256)
            status[4] = self._overdue_at(who)
            status[5] = staticcall OracleFeed(who).round_word(record.account >> 96 & LOW_32)
    return record, args, self._signers[who], status

@external
@view
def admitted() -> DynArray[address, SERVED_MAX]:
    """
    @notice The feeds that the panel serves as long as they have money.
    """
    return self._served

@external
@view
def panel(number: uint256) -> (uint256, uint256, uint256, uint256[4], uint256[32]):
    """
    @notice An existing panel's word, term, end of validity, counts and roster.
    """
    word: uint256 = self._panels[number]
    term: uint256 = self._epoch(word & LOW_32) // TERM_EPOCHS
    return word, term, self._valid_until(number), self._counts[number], self._stored_roster(word)

@external
@view
def request_counts() -> (uint256, uint256):
    """
    @notice The number of all requests, which is the newest id, and that of the open ones.
    """
    return self._request_counts & LOW_128, self._request_counts >> 128

@external
@view
def open_requests(first: uint256) -> uint256:
    """
    @notice Bit i says whether the request `first` + i is open.
    """
    bits: uint256 = 0
    for i: uint256 in range(PAGE):
        bits |= convert(self.requests[first + i].head != 0, uint256) << i
    return bits

@external
@view
def parameters() -> uint256[9]:
    return [
        GENESIS_SECONDS,
        EPOCH_SECONDS,
        TERM_EPOCHS,
        REPORTER_BOND_WEI,
        ROUND_FEE_WEI,
        SILENCE_SECONDS,
        ASK_BLOCKS,
        EVERY_MIN_SECONDS,
        PAID_GAP_SECONDS,
    ]
