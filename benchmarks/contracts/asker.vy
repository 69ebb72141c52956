# pragma version 0.4.3
"""
@notice Sends requests to the oracle, and stores the block and the value of the last callback.
"""

interface Oracle:
    def ask(source: bytes32, args: String[1024], callback_gas: uint256) -> uint256: payable

ORACLE: constant(address) = 0x4E6F72696100000000000000000000000000000a

answered: public(uint256)
value: public(int256)


@external
@payable
def ask(source: bytes32):
    extcall Oracle(ORACLE).ask(source, "", 100_000, value=msg.value)


@external
def handleOracleFulfillment(id: bytes32, answer: Bytes[1024], err: Bytes[1024]):
    assert msg.sender == ORACLE
    self.answered = block.number
    self.value = extract32(answer, 0, output_type=int256) if len(err) == 0 else 0
