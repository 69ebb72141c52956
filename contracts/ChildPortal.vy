# pragma version 0.4.3
# pragma evm-version cancun
# pragma optimize gas
"""
@title ChildPortal
@license Apache-2.0
@notice Requests, messages and tokens on a child. It has the address and the interface of Portal.
@dev The code is part of a child's genesis and must never change. The balance is the budgets of open requests and all
     that is owed. Untrusted code gets more than 2,300 gas only as the last step of a call.
"""

interface Gateway:
    def send(target: uint256, to: address) -> uint256: payable

interface PortalToken:
    def initialise(name: String[NAME_MAX], symbol: String[NAME_MAX], decimals: uint8): nonpayable
    def mint(to: address, amount: uint256): nonpayable
    def burn(owner: address, amount: uint256): nonpayable

struct Request:
    # From the highest field: requester (160 bits), time (72), callback gas (24).
    head: uint256
    refund_to: address
    budget: uint256

GATEWAY: constant(address) = 0x4E6f72696100000000000000000000000000000c
# Creates a proxy (EIP-1167) of PortalToken at 0x4e6f72…0011.
CREATE_TOKEN: constant(Bytes[54]) = (
    x"602d3d8160093d39f3363d3d373d3d3d363d734e6f7269610000000000000000000000000000115af43d82803e903d91602b57fd5bf3"
)
CHILD_IDS: constant(uint256) = 2**24
EXPIRY_SECONDS: constant(uint256) = 2 * 86_400
LOW_72: constant(uint256) = 2**72 - 1

# By a letter's hash. Only the block rules write it, and they need it in slot 0.
arrived: public(HashMap[bytes32, bool])

# ---------------------------------------------------------------- letters and payments
# Portal has this section too. This contract is part of a child's genesis, so its code must never change.

struct Letter:
    kind: uint256
    # Chains: 0 for the main chain, or a child's number.
    source: uint256
    target: uint256
    id: bytes32
    sender: address
    recipient: address
    callback_gas: uint256
    data: Bytes[DATA_MAX]

# The data of the kinds ANSWER and TOKENS.
struct Answer:
    answer: Bytes[TEXT_MAX]
    error: Bytes[TEXT_MAX]
    courier: address
    cost: uint256

struct Tokens:
    main_token: address
    amount: uint256
    name: String[NAME_MAX]
    symbol: String[NAME_MAX]
    decimals: uint8

event Written:
    id: indexed(bytes32)
    hash: indexed(bytes32)
    target: indexed(uint256)
    letter: Bytes[LETTER_MAX]

event Delivered:
    id: indexed(bytes32)
    hash: indexed(bytes32)
    success: bool

event Asked:
    id: indexed(bytes32)
    requester: indexed(address)
    counter: uint256
    source: bytes32
    input: Bytes[TEXT_MAX]
    callback_gas: uint256
    time: uint256
    refund_to: address
    budget: uint256

event Closed:
    id: indexed(bytes32)
    cost: uint256
    refund: uint256
    expired: bool

MESSAGE: constant(uint256) = 1
ANSWER: constant(uint256) = 2
TOKENS: constant(uint256) = 3

# The states of a letter.
UNKNOWN: constant(uint256) = 0
WAITING: constant(uint256) = 1
FAILED: constant(uint256) = 2
DONE: constant(uint256) = 3

TEXT_MAX: constant(uint256) = 1_024
DATA_MAX: constant(uint256) = 4_096
LETTER_MAX: constant(uint256) = 9 * 32 + DATA_MAX
NAME_MAX: constant(uint256) = 64
CALLBACK_GAS_MAX: constant(uint256) = 1_500_000
# Covers a call to a cold account that delegates to another.
CALL_GAS: constant(uint256) = 8_000
LOW_24: constant(uint256) = 2**24 - 1

# Payments that their recipients refused.
owed: public(HashMap[address, uint256])
# By source and hash, so that no chain can touch another's letters: reward (248 bits), state (8).
_letters: HashMap[uint256, HashMap[bytes32, uint256]]
_counters: HashMap[address, uint256]

@external
def collect(who: address):
    """
    @notice Pay `who` what it refused before. This payment passes on all gas.
    """
    amount: uint256 = self.owed[who]
    assert amount != 0, "Portal: nothing is owed"
    self.owed[who] = 0
    assert raw_call(who, b"", value=amount, revert_on_failure=False), "Portal: the recipient refused"

@internal
def _pay(to: address, amount: uint256):
    # The recipient gets only the stipend of 2,300 gas, with which it can change no storage.
    if amount != 0 and not raw_call(to, b"", value=amount, gas=0, revert_on_failure=False):
        self.owed[to] += amount

@internal
def _count() -> uint256:
    counter: uint256 = self._counters[msg.sender]
    self._counters[msg.sender] = counter + 1
    return counter

@internal
def _new_letter(
    kind: uint256, source: uint256, target: uint256, to: address, callback_gas: uint256, data: Bytes[DATA_MAX]
) -> Letter:
    self._check_call(to, callback_gas)
    assert target != source, "Portal: the target is this chain"
    id: bytes32 = keccak256(abi_encode(source, msg.sender, self._count()))
    return Letter(
        kind=kind, source=source, target=target, id=id, sender=msg.sender, recipient=to, callback_gas=callback_gas, data=data
    )

@internal
def _write(letter: Letter) -> bytes32:
    raw: Bytes[LETTER_MAX] = abi_encode(letter, ensure_tuple=False)
    hash: bytes32 = keccak256(raw)
    log Written(id=letter.id, hash=hash, target=letter.target, letter=raw)
    return hash

@internal
def _attempt(letter: Letter, hash: bytes32, is_first: bool):
    """
    @notice Call the recipient of a message or an answer. Callers must have made all other changes.
    @dev These two selectors are all that a letter can make Portal call. No system contract obeys them from Portal.
    """
    data: Bytes[4 + 4 * 32 + DATA_MAX] = b""
    if letter.kind == MESSAGE:
        data = abi_encode(
            letter.source, letter.sender, letter.data, method_id=method_id("handleMessage(uint256,address,bytes)")
        )
    else:
        result: Answer = abi_decode(letter.data, Answer, unwrap_tuple=False)
        data = abi_encode(
            letter.id, result.answer, result.error, method_id=method_id("handleOracleFulfillment(bytes32,bytes,bytes)")
        )
    self._letters[letter.source][hash] = DONE
    assert msg.gas >= letter.callback_gas * 64 // 63 + CALL_GAS, "Portal: too little gas for the callback"
    allowed: uint256 = letter.callback_gas if is_first else msg.gas
    success: bool = letter.recipient.is_contract and raw_call(letter.recipient, data, gas=allowed, revert_on_failure=False)
    if not success:
        # A repetition that fails has nothing to record. Because it reverts, a gas estimate finds the gas that succeeds.
        assert is_first, "Portal: the callback failed again"
        self._letters[letter.source][hash] = FAILED
    log Delivered(id=letter.id, hash=hash, success=success)

@internal
@pure
def _request_id(
    child: uint256,
    requester: address,
    counter: uint256,
    source: bytes32,
    input: Bytes[TEXT_MAX],
    callback_gas: uint256,
    time: uint256,
) -> bytes32:
    return keccak256(abi_encode(child, requester, counter, source, input, callback_gas, time))

@internal
@view
def _check_call(to: address, callback_gas: uint256):
    assert to != empty(address) and to != self, "Portal: the address is zero or Portal's"
    assert callback_gas <= CALLBACK_GAS_MAX, "Portal: a callback gets at most 1,500,000 gas"

@internal
@pure
def _check_pending(state: uint256, first_only: bool):
    assert state != UNKNOWN, "Portal: the letter has not arrived"
    assert state != DONE, "Portal: the letter is done"
    assert state == WAITING or not first_only, "Portal: the letter was tried"

# By a token that this contract has created: the token on the main chain.
main_token: public(HashMap[address, address])
_requests: HashMap[bytes32, Request]

# ---------------------------------------------------------------- requests

@external
@payable
def ask(source: bytes32, input: Bytes[TEXT_MAX], callback_gas: uint256, refund_to: address) -> bytes32:
    """
    @notice Open a request for a courier to relay, and return its id. The call's value is the most that it may cost.
    """
    self._check_call(refund_to, callback_gas)
    counter: uint256 = self._count()
    id: bytes32 = self._request_id(self._child(), msg.sender, counter, source, input, callback_gas, block.timestamp)
    head: uint256 = convert(msg.sender, uint256) << 96 | block.timestamp << 24 | callback_gas
    self._requests[id] = Request(head=head, refund_to=refund_to, budget=msg.value)
    log Asked(
        id=id,
        requester=msg.sender,
        counter=counter,
        source=source,
        input=input,
        callback_gas=callback_gas,
        time=block.timestamp,
        refund_to=refund_to,
        budget=msg.value,
    )
    return id

@external
def expire(id: bytes32):
    """
    @notice Close a request that is two days old, refund its whole budget, and call back with the error `expired`.
    """
    head: uint256 = self._close(id, empty(address), 0, True)
    assert block.timestamp >= (head >> 24 & LOW_72) + EXPIRY_SECONDS, "Portal: too early to expire"
    letter: Letter = Letter(
        kind=ANSWER,
        source=self._child(),
        target=self._child(),
        id=id,
        sender=self,
        recipient=convert(head >> 96, address),
        callback_gas=head & LOW_24,
        data=abi_encode(b"", b"expired", empty(address), empty(uint256)),
    )
    self._attempt(letter, self._write(letter), True)

@internal
def _close(id: bytes32, courier: address, cost: uint256, expired: bool) -> uint256:
    # Returns the request's head.
    request: Request = self._requests[id]
    assert request.head != 0, "Portal: no such open request"
    self._requests[id] = empty(Request)
    paid: uint256 = min(cost, request.budget)
    log Closed(id=id, cost=paid, refund=request.budget - paid, expired=expired)
    self._pay(courier, paid)
    self._pay(request.refund_to, request.budget - paid)
    return request.head

# ---------------------------------------------------------------- letters

@external
@payable
def send(target: uint256, to: address, data: Bytes[DATA_MAX], callback_gas: uint256) -> bytes32:
    """
    @notice Send a message to another chain and return its id. The call's value rewards the main chain's `deliver`.
    """
    assert target < CHILD_IDS, "Portal: the target is a chain's number, not its id"
    return self._send(self._new_letter(MESSAGE, self._child(), target, to, callback_gas, data), msg.value)

@external
def deliver(raw: Bytes[LETTER_MAX], first_only: bool = False):
    """
    @notice Deliver a letter that has arrived, or repeat a callback that failed.
    @param first_only Refuse to repeat a callback, which can use all gas.
    """
    letter: Letter = abi_decode(raw, Letter, unwrap_tuple=False)
    hash: bytes32 = keccak256(raw)
    state: uint256 = self._state(letter.source, hash)
    self._check_pending(state, first_only)
    if state == WAITING:
        # The main chain checks this too, but a fork can replace its code.
        is_allowed: bool = letter.kind == MESSAGE or (letter.source == 0 and letter.kind in [ANSWER, TOKENS])
        assert is_allowed and letter.target == self._child(), "Portal: the letter is not for this chain"
        if letter.kind == TOKENS:
            self._letters[0][hash] = DONE
            self._mint(letter.recipient, abi_decode(letter.data, Tokens, unwrap_tuple=False))
            log Delivered(id=letter.id, hash=hash, success=True)
            return
        if letter.kind == ANSWER:
            result: Answer = abi_decode(letter.data, Answer, unwrap_tuple=False)
            self._close(letter.id, result.courier, result.cost, False)
    self._attempt(letter, hash, state == WAITING)

@internal
def _send(letter: Letter, reward: uint256) -> bytes32:
    assert reward != 0, "Portal: the reward must be at least 1 wei"
    hash: bytes32 = self._write(letter)
    extcall Gateway(GATEWAY).send(convert(hash, uint256), self, value=reward)
    return letter.id

@internal
@view
def _state(source: uint256, hash: bytes32) -> uint256:
    state: uint256 = self._letters[source][hash]
    return WAITING if state == UNKNOWN and self.arrived[hash] else state

@internal
@view
def _child() -> uint256:
    return chain.id % CHILD_IDS

# ---------------------------------------------------------------- tokens

@external
@payable
def sendToken(target: uint256, token: address, to: address, amount: uint256) -> bytes32:
    """
    @notice Burn the caller's tokens for `to` on the main chain, and return the id. The value is a reward, as in `send`.
    """
    assert target == 0, "Portal: tokens leave a child only for the main chain"
    main_token: address = self.main_token[token]
    assert main_token != empty(address), "Portal: the token did not come from the main chain"
    assert amount != 0, "Portal: the amount is zero"
    extcall PortalToken(token).burn(msg.sender, amount)
    tokens: Tokens = Tokens(main_token=main_token, amount=amount, name="", symbol="", decimals=0)
    return self._send(self._new_letter(TOKENS, self._child(), 0, to, 0, abi_encode(tokens, ensure_tuple=False)), msg.value)

@internal
def _mint(to: address, tokens: Tokens):
    token: address = self._local_token(tokens.main_token)
    if self.main_token[token] == empty(address):
        self.main_token[token] = tokens.main_token
        created: address = raw_create(CREATE_TOKEN, salt=convert(tokens.main_token, bytes32))
        extcall PortalToken(created).initialise(tokens.name, tokens.symbol, tokens.decimals)
    extcall PortalToken(token).mint(to, tokens.amount)

@internal
@view
def _local_token(main_token: address) -> address:
    code_hash: bytes32 = keccak256(CREATE_TOKEN)
    created: bytes32 = keccak256(concat(b"\xff", convert(self, bytes20), convert(main_token, bytes32), code_hash))
    return convert(convert(created, uint256) << 96 >> 96, address)

# ---------------------------------------------------------------- views

@external
@view
def localToken(main_token: address) -> address:
    """
    @notice The address of a main-chain token on every child. It has no code until the first delivery.
    """
    return self._local_token(main_token)

@external
@view
def status(source: uint256, hash: bytes32) -> (uint256, uint256):
    """
    @notice A letter's state, and the reward for delivering it, which is 0 on a child. `source` must be the letter's.
    """
    return self._state(source, hash), 0

@external
@view
def request(id: bytes32) -> (address, uint256, uint256, address, uint256):
    """
    @notice An open request's requester, callback gas, time, account for the refund and budget. Otherwise all zeros.
    """
    found: Request = self._requests[id]
    return convert(found.head >> 96, address), found.head & LOW_24, found.head >> 24 & LOW_72, found.refund_to, found.budget
