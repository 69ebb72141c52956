# pragma version 0.4.3
# An application. It passes on calls, and its callbacks and payments behave as the test orders.

event Called:
    # A message's source chain, or a request's id.
    first: bytes32
    sender: address
    data: Bytes[4096]
    error: Bytes[1024]
    gas_left: uint256

PORTAL: constant(address) = 0x4E6f726961000000000000000000000000000010
REVERT: constant(uint256) = 1
BURN: constant(uint256) = 2
HUNGRY: constant(uint256) = 3

mode: uint256
accepts_money: bool
inner: Bytes[1024]
inner_value: uint256
inner_succeeded: public(bool)

@external
@payable
def set(mode: uint256, accepts_money: bool, inner: Bytes[1024]):
    # The next callback sends `inner` to Portal, with this call's value.
    self.mode = mode
    self.accepts_money = accepts_money
    self.inner = inner
    self.inner_value = msg.value

@external
@payable
def run(to: address, data: Bytes[5000]):
    raw_call(to, data, value=msg.value)

@external
def handleMessage(source: uint256, sender: address, data: Bytes[4096]):
    log Called(first=convert(source, bytes32), sender=sender, data=data, error=b"", gas_left=msg.gas)
    self._behave()

@external
def handleOracleFulfillment(id: bytes32, answer: Bytes[1024], error: Bytes[1024]):
    log Called(first=id, sender=empty(address), data=answer, error=error, gas_left=msg.gas)
    self._behave()

@external
@payable
def __default__():
    assert self.accepts_money

@internal
def _behave():
    assert msg.sender == PORTAL and self.mode != REVERT
    assert self.mode != BURN, UNREACHABLE
    assert self.mode != HUNGRY or msg.gas > 2_000_000, UNREACHABLE
    inner: Bytes[1024] = self.inner
    if len(inner) != 0:
        self.inner = b""
        self.inner_succeeded = raw_call(PORTAL, inner, value=self.inner_value, revert_on_failure=False)
