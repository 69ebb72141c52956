# A contract that uses the published interfaces, and whose callback can misbehave.
import AggregatorV3Interface
import IOracle

HUB: constant(address) = 0x4E6F72696100000000000000000000000000000a

gas_seen: public(uint256)
received: public(Bytes[2400])
reentered: public(bool)
mode: uint256
again: Bytes[1024]

@external
@payable
def ask(source: bytes32, callback_gas: uint256):
    extcall IOracle(HUB).fund(self, value=msg.value)
    price: uint256 = staticcall IOracle(HUB).price(source, callback_gas, block.basefee)
    before: uint256 = staticcall IOracle(HUB).credit(self)
    extcall IOracle(HUB).ask(source, "city=Berlin", callback_gas)
    assert staticcall IOracle(HUB).credit(self) == before - price

@external
def behave(mode: uint256, again: Bytes[1024]):
    self.mode = mode
    self.again = again

@external
@view
def read(feed: AggregatorV3Interface) -> (int256, uint8, String[1024]):
    return (staticcall feed.latestRoundData())[1], staticcall feed.decimals(), staticcall feed.description()

@external
def handleOracleFulfillment(id: bytes32, answer: Bytes[1024], err: Bytes[1024]):
    self.gas_seen = msg.gas
    assert msg.sender == HUB and self.mode != 1
    assert self.mode != 2, UNREACHABLE
    self.received = abi_encode(id, answer, err)
    if len(self.again) != 0:
        self.reentered = raw_call(HUB, self.again, revert_on_failure=False)
