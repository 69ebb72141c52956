# pragma version 0.4.3
"""
@title Thermometer
@notice Asks the panel for a temperature and stores the answer.
"""

interface Oracle:
    def ask(source: bytes32, args: String[1024], callback_gas: uint256) -> uint256: payable
    def claim(to: address): nonpayable

ORACLE: constant(address) = 0x4E6F72696100000000000000000000000000000a
CALLBACK_GAS: constant(uint256) = 200_000
OWNER: immutable(address)
SOURCE: immutable(bytes32)

pending: public(uint256)
tenths: public(int256)
failed: public(bool)


@deploy
def __init__(source: bytes32):
    OWNER = msg.sender
    SOURCE = source


@external
@payable
def measure(args: String[1024]):
    """
    @notice The money becomes this contract's credit, which pays for the request.
    """
    assert msg.sender == OWNER, "Thermometer: only the owner spends the credit"
    self.pending = extcall Oracle(ORACLE).ask(SOURCE, args, CALLBACK_GAS, value=msg.value)


@external
def handleOracleFulfillment(id: bytes32, answer: Bytes[1024], err: Bytes[1024]):
    assert msg.sender == ORACLE, "Thermometer: only the oracle answers"
    # Answers can arrive in any order.
    if convert(id, uint256) == self.pending:
        self.pending = 0
        self.failed = len(err) > 0
        if not self.failed:
            self.tenths = extract32(answer, 0, output_type=int256)


@external
def refund():
    """
    @notice Only a contract itself can withdraw its credit.
    """
    assert msg.sender == OWNER, "Thermometer: only the owner withdraws the credit"
    extcall Oracle(ORACLE).claim(OWNER)
