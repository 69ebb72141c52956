# pragma version 0.4.3
# pragma evm-version cancun
"""
@notice An account that can break. When Portal calls it with enough gas, it repeats the call that it is making.
"""

event Called:
    digest: bytes32

PORTAL: constant(address) = 0x4E6f726961000000000000000000000000000010

broken: public(bool)
_making: transient(Bytes[5_000])

@external
def toggle():
    self.broken = not self.broken

@external
@payable
def act(to: address, data: Bytes[5_000]):
    self._making = data
    raw_call(to, data, value=msg.value)

@external
def handleMessage(source: uint256, sender: address, data: Bytes[4_096]):
    self._called(keccak256(abi_encode(source, sender, data)))

@external
def handleOracleFulfillment(id: bytes32, answer: Bytes[1_024], err: Bytes[1_024]):
    self._called(keccak256(abi_encode(id, answer, err)))

@external
@payable
def __default__():
    if msg.gas > 2_300:
        self._repeat()
    assert not self.broken

@internal
def _called(digest: bytes32):
    assert msg.sender == PORTAL and not self.broken
    log Called(digest=digest)
    self._repeat()

@internal
def _repeat():
    data: Bytes[5_000] = self._making
    self._making = b""
    if len(data) != 0:
        ignored: bool = raw_call(PORTAL, data, revert_on_failure=False)
