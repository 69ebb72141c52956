# pragma version 0.4.3
# pragma evm-version cancun
# An application whose callback asks for the size of some contracts, but only if its request has succeeded.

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
        for other: address in self.others:
            self.total += other.codesize
