# ---------------------------------------------------------------- letters and payments
# Portal and ChildPortal include this text. It is part of a child's genesis and must never change.
# fork repairs
# Only Portal gets the lines of a fork.
# end fork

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

# fork repairs
event Owed:
    who: indexed(address)
    amount: uint256

# end fork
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
        # fork repairs
        log Owed(who=to, amount=amount)
        # end fork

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
