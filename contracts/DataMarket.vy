# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title DataMarket
@license Apache-2.0
@notice The mailbox and the escrow between the owner of a private data set and its researchers.
@dev Ids are hashes, so a reorganisation cannot turn a call into one for another data set or question. The
     balance covers the prices of all open requests and all that is owed.
"""

interface RewardPool:
    def feed(): payable

struct DataSet:
    owner: address
    data_hash: bytes32
    key: bytes32
    price: uint256
    note: String[NOTE_MAX]
    is_open: bool
    requests: uint256

struct Request:
    set: bytes32
    number: uint256
    asker: address
    price: uint256
    deadline: uint256
    asked_block: uint256
    state: uint256
    closed_block: uint256
    answer_hash: bytes32

event Published:
    set: indexed(bytes32)
    owner: indexed(address)
    price: uint256

event PriceSet:
    set: indexed(bytes32)
    price: uint256

event Closed:
    set: indexed(bytes32)

event Asked:
    request: indexed(bytes32)
    set: indexed(bytes32)
    asker: indexed(address)
    question: Bytes[QUESTION_MAX]

event Answered:
    request: indexed(bytes32)
    sealed: Bytes[ANSWER_MAX]

event Refused:
    request: indexed(bytes32)
    sealed: Bytes[REFUSAL_MAX]

event Expired:
    request: indexed(bytes32)

REWARD_POOL: constant(address) = 0x4E6f726961000000000000000000000000000008

NOTE_MAX: constant(uint256) = 256
# An envelope has 256 bytes more than its longest content.
QUESTION_MAX: constant(uint256) = 4096 + 256
ANSWER_MAX: constant(uint256) = 65536 + 256
REFUSAL_MAX: constant(uint256) = 256 + 256
WAIT_MIN: constant(uint256) = 3 * 3600
WAIT_MAX: constant(uint256) = 7 * 86400

OPEN: constant(uint256) = 1
ANSWERED: constant(uint256) = 2
REFUSED: constant(uint256) = 3
EXPIRED: constant(uint256) = 4

FEE_BASIS_POINTS: public(immutable(uint256))

sets: public(HashMap[bytes32, DataSet])
requests: public(HashMap[bytes32, Request])
# The ids of a data set's requests by their number, from 1.
request_at: public(HashMap[bytes32, HashMap[uint256, bytes32]])
# Wei from failed transfers.
owed: public(HashMap[address, uint256])

@deploy
def __init__(fee_basis_points: uint256):
    FEE_BASIS_POINTS = fee_basis_points

@external
def publish(data_hash: bytes32, key: bytes32, price: uint256, note: String[NOTE_MAX]) -> bytes32:
    """
    @notice Register a data set of the sender. Researchers seal their questions to the X25519 key.
    """
    set: bytes32 = keccak256(abi_encode(msg.sender, data_hash, key))
    assert self.sets[set].owner == empty(address), "DataMarket: this data set is already published"
    self.sets[set] = DataSet(owner=msg.sender, data_hash=data_hash, key=key, price=price, note=note, is_open=True, requests=0)
    log Published(set=set, owner=msg.sender, price=price)
    return set

@external
def set_price(set: bytes32, price: uint256):
    """
    @notice Change the price of new requests.
    """
    self._check_owner(set)
    self.sets[set].price = price
    log PriceSet(set=set, price=price)

@external
def close(set: bytes32):
    """
    @notice Stop new requests for ever. The owner can still answer the open ones.
    """
    self._check_owner(set)
    self.sets[set].is_open = False
    log Closed(set=set)

@external
@payable
def ask(set: bytes32, question: Bytes[QUESTION_MAX], deadline: uint256) -> bytes32:
    """
    @notice Lock exactly the price. An account can send a sealed question only once, so a repeat never pays twice.
    """
    request: bytes32 = keccak256(abi_encode(set, msg.sender, keccak256(question)))
    assert self.requests[request].state == 0, "DataMarket: this question was already asked"
    assert self.sets[set].is_open, "DataMarket: the data set is closed or unknown"
    assert msg.value == self.sets[set].price, "DataMarket: the value is not the current price"
    assert deadline >= block.timestamp + WAIT_MIN and deadline <= block.timestamp + WAIT_MAX, "DataMarket: the deadline is not 3 hours to 7 days away"
    number: uint256 = self.sets[set].requests + 1
    self.sets[set].requests = number
    self.request_at[set][number] = request
    self.requests[request] = Request(
        set=set, number=number, asker=msg.sender, price=msg.value, deadline=deadline, asked_block=block.number,
        state=OPEN, closed_block=0, answer_hash=empty(bytes32)
    )
    log Asked(request=request, set=set, asker=msg.sender, question=question)
    return request

@external
def answer(request: bytes32, sealed: Bytes[ANSWER_MAX]):
    """
    @notice Post the answer, and take the price less the fee. A late answer is valid until somebody calls `expire`.
    """
    price: uint256 = self._end(request, ANSWERED, keccak256(sealed))
    self._check_owner(self.requests[request].set)
    log Answered(request=request, sealed=sealed)
    fee: uint256 = price * FEE_BASIS_POINTS // 10_000
    if fee > 0:
        extcall RewardPool(REWARD_POOL).feed(value=fee)
    self._pay(msg.sender, price - fee)

@external
def refuse(request: bytes32, sealed: Bytes[REFUSAL_MAX]):
    """
    @notice Post a reason, and refund the price.
    """
    price: uint256 = self._end(request, REFUSED, keccak256(sealed))
    self._check_owner(self.requests[request].set)
    log Refused(request=request, sealed=sealed)
    self._pay(self.requests[request].asker, price)

@external
def expire(request: bytes32):
    """
    @notice Refund a request after its deadline. Anybody may call this.
    """
    price: uint256 = self._end(request, EXPIRED, empty(bytes32))
    assert block.timestamp > self.requests[request].deadline, "DataMarket: the deadline has not passed"
    log Expired(request=request)
    self._pay(self.requests[request].asker, price)

@external
def claim():
    """
    @notice Withdraw the amount owed to the sender from failed transfers.
    """
    amount: uint256 = self.owed[msg.sender]
    assert amount > 0, "DataMarket: nothing is owed"
    self.owed[msg.sender] = 0
    raw_call(msg.sender, b"", value=amount)

@internal
@view
def _check_owner(set: bytes32):
    assert msg.sender == self.sets[set].owner, "DataMarket: only the data set's owner may do this"

@internal
def _end(request: bytes32, state: uint256, answer_hash: bytes32) -> uint256:
    assert self.requests[request].state == OPEN, "DataMarket: the request is not open"
    self.requests[request].state = state
    self.requests[request].closed_block = block.number
    self.requests[request].answer_hash = answer_hash
    return self.requests[request].price

@internal
def _pay(to: address, amount: uint256):
    # The recipient gets only the 2,300 gas of any transfer, so it can neither block nor re-enter the call.
    if amount > 0:
        if not raw_call(to, b"", value=amount, gas=0, revert_on_failure=False):
            self.owed[to] += amount
