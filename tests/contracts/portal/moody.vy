# pragma version 0.4.3
# pragma evm-version cancun
# An application and a token. Its callbacks, and transfers to one account, revert with the data that the test orders.

output: Bytes[1_024]
is_halting: bool
blocked: address
is_silent: bool
received: public(uint256)
balanceOf: public(HashMap[address, uint256])

event Transfer:
    sender: indexed(address)
    receiver: indexed(address)
    value: uint256

@deploy
def __init__():
    self.balanceOf[msg.sender] = 10**30

@external
def fail(output: Bytes[1_024], is_halting: bool):
    self.output = output
    self.is_halting = is_halting

@external
def block_account(account: address, is_silent: bool):
    self.blocked = account
    self.is_silent = is_silent

@external
@payable
def run(to: address, data: Bytes[5_000]):
    raw_call(to, data, value=msg.value)

@external
def handleMessage(source: uint256, sender: address, data: Bytes[4_096]):
    self._fail()

@external
def handleOracleFulfillment(id: bytes32, answer: Bytes[1_024], error: Bytes[1_024]):
    self._fail()

@external
@payable
def __default__():
    # This needs more gas than Portal's first payment brings.
    assert len(msg.data) == 0 and msg.value != 0
    self.received += msg.value

@internal
def _fail():
    assert not self.is_halting, UNREACHABLE
    raw_revert(self.output)

@external
def approve(spender: address, amount: uint256):
    pass

@external
def transferFrom(owner: address, to: address, amount: uint256):
    self.balanceOf[owner] -= amount
    self.balanceOf[to] += amount

@external
def transfer(to: address, amount: uint256) -> bool:
    assert amount <= 10**20, "too much at once"
    if to == self.blocked:
        assert self.is_silent, "the account is blocked"
        return False
    self.balanceOf[msg.sender] -= amount
    self.balanceOf[to] += amount
    log Transfer(sender=msg.sender, receiver=to, value=amount)
    return True
