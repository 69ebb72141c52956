# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title Hosting
@license Apache-2.0
@notice Names the hosts of web applications and their terms, and pays rent and use from each owner's escrow.
@dev An application's id is the hash of its name. The balance is the sum of all escrows and `owed`.
"""

interface Consensus:
    def genesis_root() -> bytes32: view
    def draw_randao(block_number: uint256) -> bytes32: view

interface MinerRegistry:
    def draw(seed: bytes32) -> Drawn: view
    def terms(who: address) -> Drawn: view

interface Settlement:
    def pay_host(miner: address, fuel: uint256): payable

struct Drawn:
    miner: address
    ask_price: uint256
    eligible: bool

struct Seat:
    host: address
    block: uint256
    # The token bucket lacked `spent` wei at this time.
    spent: uint256
    time: uint256

struct Term:
    number: uint256
    hash: bytes32
    previous: bytes32
    members: address[3]
    head: bytes32
    block: uint256

struct App:
    name: String[40]
    owner: address
    state: uint256
    # Wei per fuel, wei per day, and wei.
    price: uint256
    use: uint256
    escrow: uint256
    # Names the history that began with the last `open` or `reset`; zero until it has hosts.
    lease: bytes32
    # Whether a host has collected under this lease.
    has_paid: bool
    # The blocks of that call, of the call that emptied a seat (0 while none is empty), and of `close`.
    lease_block: uint256
    draw_block: uint256
    closing_block: uint256
    draws: uint256
    seats: Seat[3]
    term: Term
    allowed: DynArray[address, ALLOWED_MAX]

# A miner's latest time as a host of one application.
struct Tenure:
    lease: bytes32
    seat: uint256
    rent_until: uint256
    # The fuel of all use that the application has ever paid to this miner.
    fuel: uint256
    left_time: uint256
    left_block: uint256
    declined: bool

event Enrolled:
    miner: indexed(address)
    limit: uint256

event Funded:
    app: indexed(bytes32)
    amount: uint256

event Seated:
    app: indexed(bytes32)
    host: indexed(address)

event Unseated:
    app: indexed(bytes32)
    host: indexed(address)

event Changed:
    app: indexed(bytes32)
    term: bytes32

event Collected:
    app: indexed(bytes32)
    host: indexed(address)
    rent: uint256
    use: uint256

event Refunded:
    app: indexed(bytes32)
    amount: uint256

CONSENSUS: constant(address) = 0x4E6f726961000000000000000000000000000001
MINER_REGISTRY: constant(address) = 0x4E6f726961000000000000000000000000000002
SETTLEMENT: constant(address) = 0x4E6F726961000000000000000000000000000005

HEAD_TAG: constant(bytes32) = keccak256("noria/app/head/1")
CHANGE_TAG: constant(bytes32) = keccak256("noria/app/change/1")
DRAW_TAG: constant(bytes32) = keccak256("noria/app/draw/1")
HALF_ORDER: constant(uint256) = 57896044618658097711785492504343953926418782139537452191302581570759080747168

OPEN: constant(uint256) = 1
CLOSING: constant(uint256) = 2
ENDED: constant(uint256) = 3

DAY: constant(uint256) = 86400
# Fuel per second for one host, and per day for all three.
RENT: constant(uint256) = 10**7
DAILY_RENT: constant(uint256) = 3 * DAY * RENT
ALLOWED_MAX: constant(uint256) = 16
HOSTED_MAX: constant(uint256) = 256
# A draw asks the registry this often, and then compares this many miners.
TRIES: constant(uint256) = 64
PAGE: constant(uint256) = 64

GENESIS_SECONDS: immutable(uint256)
EPOCH_SECONDS: immutable(uint256)
CLOSE_BLOCKS: public(immutable(uint256))

apps: public(HashMap[bytes32, App])
tenures: public(HashMap[bytes32, HashMap[address, Tenure]])
# The most applications that a miner hosts; 0 if it offers no hosting.
limits: public(HashMap[address, uint256])
# Wei from failed transfers.
owed: public(HashMap[address, uint256])

# All miners that have ever enrolled. The list only grows, so nobody can shift it after a seed is known.
miner_count: public(uint256)
_miners: HashMap[uint256, address]
_has_enrolled: HashMap[address, bool]
# Its length when an application asked for a draw.
_candidates: HashMap[bytes32, uint256]
_hosted: HashMap[address, DynArray[bytes32, HOSTED_MAX]]
# The application of each lease.
_leased: HashMap[bytes32, bytes32]
# The names of each owner. The zero address has all names.
name_count: public(HashMap[address, uint256])
_named: HashMap[address, HashMap[uint256, bytes32]]

@deploy
def __init__(genesis_seconds: uint256, epoch_seconds: uint256, close_blocks: uint256):
    GENESIS_SECONDS = genesis_seconds
    EPOCH_SECONDS = epoch_seconds
    CLOSE_BLOCKS = close_blocks

# ---------------------------------------------------------------- for owners

@external
@payable
def open(name: String[40], price: uint256, use: uint256, allowed: DynArray[address, ALLOWED_MAX]):
    """
    @notice Open an application with the value sent as its escrow. `assign` then draws its hosts.
    @param price Wei per fuel. Only miners that ask no more are drawn.
    @param use The most wei per day that all hosts together charge besides the rent.
    @param allowed The only miners to draw from, or empty.
    """
    app: bytes32 = keccak256(name)
    assert len(name) >= 3, "Hosting: not a valid name"
    for i: uint256 in range(len(name), bound=40):
        letter: uint256 = convert(convert(slice(name, i, 1), Bytes[1]), uint256)
        is_inner_hyphen: bool = letter == 45 and 0 < i and i < len(name) - 1
        assert is_inner_hyphen or (48 <= letter and letter <= 57) or (97 <= letter and letter <= 122), "Hosting: not a valid name"
    if self.apps[app].owner == empty(address):
        self.apps[app].owner = msg.sender
        self.apps[app].name = name
        for account: address in [msg.sender, empty(address)]:
            self._named[account][self.name_count[account]] = app
            self.name_count[account] += 1
    assert self.apps[app].owner == msg.sender, "Hosting: the name belongs to another account"
    assert self.apps[app].state != OPEN, "Hosting: the application is open already"
    if self.apps[app].state == CLOSING:
        self._refund(app)
    assert 0 < price and price < 2**96 and use < 2**128, "Hosting: the price or the use is out of range"
    assert msg.value >= 8 * DAILY_RENT * price + use, "Hosting: the budget is below eight days' rent and one day's use"
    self.apps[app].state = OPEN
    self.apps[app].price = price
    self.apps[app].use = use
    self.apps[app].escrow = msg.value
    self.apps[app].closing_block = 0
    self.apps[app].seats = empty(Seat[3])
    self._begin(app, allowed)
    log Funded(app=app, amount=msg.value)

@external
def reset(app: bytes32, allowed: DynArray[address, ALLOWED_MAX]):
    """
    @notice Dismiss all hosts and start a new history. `assign` then draws its hosts.
    """
    self._require_owner(app)
    for seat: uint256 in range(3):
        self._dismiss(app, self.apps[app].seats[seat].host)
        self.apps[app].seats[seat].host = empty(address)
    self._begin(app, allowed)

@external
def close(app: bytes32):
    """
    @notice End the application. Its hosts have T_CLOSE blocks to collect, and `refund` then returns the rest.
    """
    self._require_owner(app)
    self._close(app)

# ---------------------------------------------------------------- for miners

@external
def enrol(limit: uint256):
    """
    @notice Offer to host up to `limit` applications. 0 stops new ones, and keeps the present ones.
    """
    assert limit <= HOSTED_MAX, "Hosting: a miner hosts at most 256 applications"
    if not self._has_enrolled[msg.sender]:
        assert (staticcall MinerRegistry(MINER_REGISTRY).terms(msg.sender)).eligible, "Hosting: not a bonded miner"
        self._has_enrolled[msg.sender] = True
        self._miners[self.miner_count] = msg.sender
        self.miner_count += 1
    self.limits[msg.sender] = limit
    log Enrolled(miner=msg.sender, limit=limit)

@external
def leave(app: bytes32):
    """
    @notice Give up an application for ever. The seat shows the sender until the other two hosts replace it.
    """
    assert self.tenures[app][msg.sender].lease != empty(bytes32), "Hosting: not a host of this application"
    self.tenures[app][msg.sender].declined = True
    self._dismiss(app, msg.sender)

@external
def collect(app: bytes32, lease: bytes32, time: uint256, members: address[3], rest: bytes32, signatures: Bytes[195], fuel: uint256):
    """
    @notice Pay the sender its rent up to a confirmed head that lists it, and its use as far as the bucket allows.
    @param lease The head's lease. An earlier one also counts, so that a reset cancels no claim.
    @param time The head's time. No rent is paid for a time more than one day ago.
    @param members The head's members; the third may be zero.
    @param rest The hash of everything else that the members signed.
    @param fuel The sender's cumulative use. What the bucket does not cover can be collected later.
    """
    assert self._leased[lease] == app, "Hosting: the head is of another application"
    tenure: Tenure = self.tenures[app][msg.sender]
    assert tenure.lease != empty(bytes32) and msg.sender in members, "Hosting: not a host that the head lists"
    assert tenure.left_block == 0 or block.number <= tenure.left_block + CLOSE_BLOCKS, "Hosting: too late to collect"
    self._require_signed(keccak256(abi_encode(HEAD_TAG, lease, time, members, rest)), members, signatures)
    until: uint256 = min(time, block.timestamp)
    if tenure.left_block != 0:
        until = min(until, tenure.left_time)
    for member: address in members:
        # A former host vouches only for its own time, and a stranger for none.
        if member != empty(address) and member not in self._hosts(app):
            until = min(until, self.tenures[app][member].left_time)
    assert until + DAY > block.timestamp, "Hosting: the head is too old, or not of these hosts"

    price: uint256 = self.apps[app].price
    escrow: uint256 = self.apps[app].escrow
    since: uint256 = max(tenure.rent_until + DAY, block.timestamp) - DAY
    rent: uint256 = min((max(until, since) - since) * RENT * price, escrow)
    escrow -= rent

    seat: Seat = self.apps[app].seats[tenure.seat]
    bucket: uint256 = self.apps[app].use // 3
    spent: uint256 = seat.spent - min(seat.spent, bucket * (block.timestamp - seat.time) // DAY)
    # Use never touches the last seven days' rent.
    available: uint256 = min(bucket - spent, escrow - min(escrow, 7 * DAILY_RENT * price))
    if tenure.left_block != 0:
        # A dismissed host gets at most the bucket's level at its dismissal. `seat.time` can be later than that.
        level: int256 = convert(bucket - seat.spent, int256)
        level += convert(bucket, int256) * (convert(tenure.left_time, int256) - convert(seat.time, int256)) // convert(DAY, int256)
        available = min(available, convert(max(level, 0), uint256))
    use: uint256 = min(max(fuel, tenure.fuel) - tenure.fuel, available // price) * price
    assert rent + use > 0, "Hosting: nothing to collect"

    self.tenures[app][msg.sender].rent_until = max(until, since)
    self.tenures[app][msg.sender].fuel += use // price
    self.apps[app].seats[tenure.seat].spent = spent + use
    self.apps[app].seats[tenure.seat].time = block.timestamp
    self.apps[app].escrow = escrow - use
    # Hosts take this flag for proof that the history has begun. The hosts of an earlier lease can sign any head.
    has_begun: bool = lease == self.apps[app].lease
    for member: address in members:
        if member != empty(address) and self.tenures[app][member].lease != lease:
            has_begun = False
    if has_begun:
        self.apps[app].has_paid = True
    if escrow == 0 and self.apps[app].state == OPEN:
        self._close(app)
    log Collected(app=app, host=msg.sender, rent=rent, use=use)
    extcall Settlement(SETTLEMENT).pay_host(msg.sender, (rent + use) // price, value=rent + use)

# ---------------------------------------------------------------- for any account

@external
@payable
def top_up(app: bytes32):
    """
    @notice Add the value sent to the escrow. A refund goes to the owner.
    """
    self._require_open(app)
    self.apps[app].escrow += msg.value
    log Funded(app=app, amount=msg.value)

@external
@payable
def top_up_for(app: bytes32, owner: address):
    """
    @notice Like `top_up`, but only if `owner` has the name. A reorganisation can give a new name to another account.
    """
    self._require_open(app)
    assert self.apps[app].owner == owner, "Hosting: the name belongs to another account"
    self.apps[app].escrow += msg.value
    log Funded(app=app, amount=msg.value)

@external
def change(app: bytes32, leader: address, follower: address, head: bytes32, signatures: Bytes[130]):
    """
    @notice Start the next term from a head, with two seated hosts that have both signed this.
    """
    self._require_open(app)
    hosts: address[3] = self._hosts(app)
    assert leader in hosts and follower in hosts, "Hosting: only seated hosts start a term"
    term: Term = self.apps[app].term
    digest: bytes32 = keccak256(abi_encode(CHANGE_TAG, term.hash, leader, follower, head))
    members: address[3] = [leader, follower, empty(address)]
    self._require_signed(digest, members, signatures)
    self.apps[app].term = Term(
        number=term.number + 1, hash=digest, previous=term.hash, members=members, head=head, block=block.number
    )
    log Changed(app=app, term=digest)

@external
def draw(app: bytes32, signatures: Bytes[130]):
    """
    @notice Dismiss the host that the term does not list, if both members have signed this. `assign` fills its seat.
    """
    self._require_open(app)
    assert self.apps[app].draw_block == 0, "Hosting: a seat is empty already"
    term: Term = self.apps[app].term
    assert term.number > 0, "Hosting: the term lists all hosts"
    for seat: uint256 in range(3):
        host: address = self.apps[app].seats[seat].host
        if host not in term.members:
            digest: bytes32 = keccak256(abi_encode(DRAW_TAG, term.hash, self.apps[app].draws, host))
            self._require_signed(digest, term.members, signatures)
            self._dismiss(app, host)
            self.apps[app].seats[seat].host = empty(address)
    self._ask_draw(app)

@external
def assign(app: bytes32):
    """
    @notice Fill the empty seats, from two blocks after the call that emptied them. The seed is the prevRandao of the
            block after that call, or of the epoch's first block if that is later.
    """
    self._require_open(app)
    asked: uint256 = self.apps[app].draw_block
    assert asked != 0, "Hosting: no seat is empty"
    assert block.number >= asked + 2, "Hosting: too early to assign"
    seed: bytes32 = keccak256(abi_encode(staticcall Consensus(CONSENSUS).draw_randao(asked + 1), app, self.apps[app].draws))
    before: address[3] = self._hosts(app)
    hosts: address[3] = self._choose(app, seed, before)
    assert empty(address) not in hosts, "Hosting: too few miners can be drawn at this price"
    self.apps[app].draw_block = 0
    lease: bytes32 = self.apps[app].lease
    if lease == empty(bytes32):
        genesis: bytes32 = staticcall Consensus(CONSENSUS).genesis_root()
        lease = keccak256(abi_encode(genesis, chain.id, app, self.apps[app].owner, self.apps[app].draws, hosts))
        self._leased[lease] = app
        self.apps[app].lease = lease
        self.apps[app].term.hash = lease
        self.apps[app].term.members = hosts
        self.apps[app].term.block = block.number
    for seat: uint256 in range(3):
        if before[seat] == empty(address):
            host: address = hosts[seat]
            self.apps[app].seats[seat].host = host
            self.apps[app].seats[seat].block = block.number
            # A host that returns while it could still collect keeps its claim, so that a reset cancels no rent.
            old: Tenure = self.tenures[app][host]
            unpaid: uint256 = old.left_time - min(old.rent_until, old.left_time) if block.number <= old.left_block + CLOSE_BLOCKS else 0
            if old.lease == lease:
                # The other hosts have dismissed it, so its claim may be for a time of absence.
                unpaid = 0
            self.tenures[app][host] = Tenure(
                lease=lease, seat=seat, rent_until=block.timestamp - unpaid, fuel=old.fuel, left_time=0, left_block=0, declined=False
            )
            self._hosted[host].append(app)
            log Seated(app=app, host=host)

@external
def refund(app: bytes32):
    """
    @notice Return the rest of the escrow to the owner, T_CLOSE blocks after `close`.
    """
    assert self.apps[app].state == CLOSING, "Hosting: not closed, or refunded already"
    self._refund(app)

@external
def claim():
    """
    @notice Withdraw the amount owed to the sender from failed transfers.
    """
    amount: uint256 = self.owed[msg.sender]
    assert amount > 0, "Hosting: nothing is owed"
    self.owed[msg.sender] = 0
    raw_call(msg.sender, b"", value=amount)

# ---------------------------------------------------------------- views

@external
@view
def owner_of(app: bytes32) -> address:
    """
    @notice The account that has a name, or zero.
    """
    return self.apps[app].owner

@external
@view
def hosted(miner: address) -> DynArray[bytes32, HOSTED_MAX]:
    """
    @notice The open applications that a miner hosts.
    """
    return self._hosted[miner]

@external
@view
def named(owner: address, first: uint256) -> DynArray[bytes32, PAGE]:
    """
    @notice One page of an owner's applications, oldest first. The zero address selects all applications.
    """
    found: DynArray[bytes32, PAGE] = []
    for i: uint256 in range(min(PAGE, max(self.name_count[owner], first) - first), bound=PAGE):
        found.append(self._named[owner][first + i])
    return found

@external
@view
def offers(first: uint256) -> DynArray[Drawn, PAGE]:
    """
    @notice One page of the miners that have ever enrolled, and whether each can be drawn at its price.
    """
    found: DynArray[Drawn, PAGE] = []
    for i: uint256 in range(min(PAGE, max(self.miner_count, first) - first), bound=PAGE):
        offer: Drawn = staticcall MinerRegistry(MINER_REGISTRY).terms(self._miners[first + i])
        offer.eligible = self._weight(empty(bytes32), offer.miner, offer.ask_price) > 0
        found.append(offer)
    return found

# ---------------------------------------------------------------- internal functions

@internal
def _begin(app: bytes32, allowed: DynArray[address, ALLOWED_MAX]):
    assert len(allowed) == 0 or len(allowed) >= 3, "Hosting: allow at least three miners"
    self.apps[app].allowed = allowed
    self.apps[app].lease = empty(bytes32)
    self.apps[app].has_paid = False
    self.apps[app].lease_block = block.number
    self.apps[app].term = empty(Term)
    self._ask_draw(app)

@internal
def _ask_draw(app: bytes32):
    self.apps[app].draws += 1
    self.apps[app].draw_block = block.number
    self._candidates[app] = self.miner_count

@internal
def _dismiss(app: bytes32, host: address):
    if host == empty(address) or self.tenures[app][host].left_block != 0:
        return
    self.tenures[app][host].left_time = block.timestamp
    self.tenures[app][host].left_block = block.number
    last: bytes32 = self._hosted[host].pop()
    for i: uint256 in range(len(self._hosted[host]), bound=HOSTED_MAX):
        if self._hosted[host][i] == app:
            self._hosted[host][i] = last
            break
    log Unseated(app=app, host=host)

@internal
def _close(app: bytes32):
    self.apps[app].state = CLOSING
    self.apps[app].closing_block = block.number
    self.apps[app].draw_block = 0
    for seat: uint256 in range(3):
        self._dismiss(app, self.apps[app].seats[seat].host)

@internal
def _refund(app: bytes32):
    assert block.number > self.apps[app].closing_block + CLOSE_BLOCKS, "Hosting: the hosts may still collect"
    amount: uint256 = self.apps[app].escrow
    owner: address = self.apps[app].owner
    self.apps[app].escrow = 0
    self.apps[app].state = ENDED
    log Refunded(app=app, amount=amount)
    # Forward only the gas stipend. An owner that reverts or needs more gas can call `claim`.
    if amount > 0 and not raw_call(owner, b"", value=amount, gas=0, revert_on_failure=False):
        self.owed[owner] += amount

@internal
@view
def _choose(app: bytes32, seed: bytes32, before: address[3]) -> address[3]:
    # Fills the gaps in `before`. A miner that withdraws after it has seen the seed only gives up its own chance.
    hosts: address[3] = before
    price: uint256 = self.apps[app].price
    miners: DynArray[address, TRIES] = self.apps[app].allowed
    if len(miners) == 0:
        count: uint256 = self._candidates[app]
        if count > TRIES:
            for attempt: uint256 in range(TRIES):
                drawn: Drawn = staticcall MinerRegistry(MINER_REGISTRY).draw(keccak256(abi_encode(seed, attempt)))
                is_fresh: bool = drawn.miner not in hosts and self.tenures[app][drawn.miner].lease == empty(bytes32)
                if drawn.eligible and is_fresh and self._weight(app, drawn.miner, price) > 0:
                    hosts = self._fill(hosts, drawn.miner)
                    if empty(address) not in hosts:
                        return hosts
        for i: uint256 in range(min(count, TRIES), bound=TRIES):
            miners.append(self._miners[(convert(seed, uint256) % count + i) % count])
    # Each miner waits for an exponential time whose rate is its capacity, and the earliest ones win.
    waits: DynArray[uint256, TRIES] = []
    for miner: address in miners:
        wait: uint256 = max_value(uint256)
        weight: uint256 = self._weight(app, miner, price)
        if weight > 0:
            wait = (self._exponential(keccak256(abi_encode(seed, miner, app))) << 128) // weight
            if self.tenures[app][miner].lease != empty(bytes32):
                # A former host has probably failed, so it comes last.
                wait += 1 << 200
        waits.append(wait)
    for seat: uint256 in range(3):
        least: uint256 = max_value(uint256)
        winner: address = empty(address)
        for i: uint256 in range(len(miners), bound=TRIES):
            if waits[i] < least and miners[i] not in hosts:
                least = waits[i]
                winner = miners[i]
        hosts = self._fill(hosts, winner)
    return hosts

@internal
@pure
def _fill(before: address[3], miner: address) -> address[3]:
    hosts: address[3] = before
    for seat: uint256 in range(3):
        if hosts[seat] == empty(address):
            hosts[seat] = miner
            break
    return hosts

@internal
@pure
def _exponential(random: bytes32) -> uint256:
    # Returns -log2(u) with 32 fractional bits, for a uniform u in (0, 1). Each squaring yields one bit.
    u: uint256 = (convert(random, uint256) >> 192) | 1
    result: uint256 = 0
    for _step: uint256 in range(64):
        u = u << 1
        result = unsafe_add(result, 1 << 32)
        if u >= 1 << 64:
            break
    for bit: uint256 in range(32):
        u = unsafe_mul(u, u) >> 64
        if u >= 1 << 65:
            u = u >> 1
            result = unsafe_sub(result, (1 << 31) >> bit)
    return result

@internal
@view
def _weight(app: bytes32, miner: address, price: uint256) -> uint256:
    # The miner's capacity, or 0 if it cannot be drawn. As for jobs, it must not have changed its terms in this epoch.
    limit: uint256 = self.limits[miner]
    if limit == 0 or len(self._hosted[miner]) >= limit or self.tenures[app][miner].declined:
        return 0
    offer: Drawn = staticcall MinerRegistry(MINER_REGISTRY).terms(miner)
    if not offer.eligible or offer.ask_price > price:
        return 0
    # After its offset, the registry's `Miner` has `capacity` as its 7th word and `changed` as its 12th.
    record: Bytes[416] = raw_call(
        MINER_REGISTRY, abi_encode(miner, method_id=method_id("miner(address)")), max_outsize=416, is_static_call=True
    )
    if extract32(record, 384, output_type=uint256) > (block.timestamp - GENESIS_SECONDS) // EPOCH_SECONDS:
        return 0
    return extract32(record, 224, output_type=uint256)

@internal
@view
def _hosts(app: bytes32) -> address[3]:
    return [self.apps[app].seats[0].host, self.apps[app].seats[1].host, self.apps[app].seats[2].host]

@internal
@view
def _require_open(app: bytes32):
    assert self.apps[app].state == OPEN, "Hosting: the application is not open"

@internal
@view
def _require_owner(app: bytes32):
    self._require_open(app)
    assert self.apps[app].owner == msg.sender, "Hosting: only the owner may"

@internal
@view
def _require_signed(digest: bytes32, members: address[3], signatures: Bytes[195]):
    assert members[0] != members[1] and members[2] != members[0] and members[2] != members[1], "Hosting: the signers must differ"
    count: uint256 = 2 if members[2] == empty(address) else 3
    assert len(signatures) == 65 * count, "Hosting: each member must sign"
    for i: uint256 in range(count, bound=3):
        s: uint256 = extract32(signatures, 65 * i + 32, output_type=uint256)
        v: uint256 = convert(slice(signatures, 65 * i + 64, 1), uint256) + 27
        signer: address = ecrecover(digest, v, extract32(signatures, 65 * i, output_type=uint256), s)
        assert s <= HALF_ORDER and signer != empty(address) and signer == members[i], "Hosting: each member must sign"
