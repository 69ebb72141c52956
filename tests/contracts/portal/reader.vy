# pragma version 0.4.3
# pragma evm-version cancun
# An application whose callbacks ask for the size of some contracts, unless a request has failed.

others: DynArray[address, 32]
total: public(uint256)

@external
def add(other: address):
    self.others.append(other)

@external
def forget():
    self.others = [self]

@external
@payable
def run(to: address, data: Bytes[2_000]):
    raw_call(to, data, value=msg.value)

@external
def handleOracleFulfillment(id: bytes32, answer: Bytes[1_024], error: Bytes[1_024]):
    if len(error) == 0:
        self._read()

@external
def handleMessage(source: uint256, sender: address, data: Bytes[4_096]):
    self._read()

@internal
def _read():
    for other: address in self.others:
        self.total += other.codesize
