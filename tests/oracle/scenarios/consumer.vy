# pragma version 0.4.3
"""
@notice A user's contract that reads feeds and sends requests.
"""

interface Feed:
    def latestRoundData() -> (uint80, int256, uint256, uint256, uint80): view

interface Oracle:
    def ask(source: bytes32, args: String[1024], callback_gas: uint256) -> uint256: nonpayable

ORACLE: constant(address) = 0x4E6F72696100000000000000000000000000000a

asked: public(uint256)
ended: public(uint256)
answer: public(int256)

@external
@view
def price(feed: Feed) -> int256:
    return (staticcall feed.latestRoundData())[1]

@external
def ask(source: bytes32):
    self.asked = extcall Oracle(ORACLE).ask(source, "pair=ETH-USD", 100_000)

@external
def handleOracleFulfillment(id: bytes32, answer: Bytes[1024], error: Bytes[1024]):
    assert msg.sender == ORACLE
    self.ended = convert(id, uint256)
    self.answer = abi_decode(answer, int256) if len(error) == 0 else 0
