# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title OracleFeed
@license Apache-2.0
@notice The values of one feed, behind Chainlink's AggregatorV2V3Interface. Only OracleHub writes them.
@dev Each feed is a copy of this code with its own MAX_AGE. Mirrors on child chains prove the first three variables,
     so their slots must not change.
"""

event AnswerUpdated:
    current: indexed(int256)
    roundId: indexed(uint256)
    updatedAt: uint256

event NewRound:
    roundId: indexed(uint256)
    startedBy: indexed(address)
    startedAt: uint256

ORACLE_HUB: constant(address) = 0x4E6F72696100000000000000000000000000000a
LOW_32: constant(uint256) = 2**32 - 1

MAX_AGE: immutable(uint256)

# A round: value (192 bits, signed), time (32), number (32).
_latest: uint256
# Maximum age, decimals (8 bits).
_settings: uint256
description: public(String[1024])
_earlier: HashMap[uint256, uint256]

@deploy
def __init__(max_age: uint256):
    MAX_AGE = max_age

@external
def initialise(decimals: uint256, description: String[1024]):
    self._require_hub()
    self._settings = MAX_AGE << 8 | decimals
    self.description = description

@external
def push(answer: int256, time: uint256) -> uint256:
    """
    @notice Add a round that the hub has verified, and return its number.
    """
    self._require_hub()
    last: uint256 = self._latest
    self._earlier[last & LOW_32] = last
    number: uint256 = (last & LOW_32) + 1
    self._latest = convert(convert(answer, bytes32), uint256) << 64 | time << 32 | number
    log NewRound(roundId=number, startedBy=empty(address), startedAt=time)
    log AnswerUpdated(current=answer, roundId=number, updatedAt=time)
    return number

@external
@view
def latestRoundData() -> (uint80, int256, uint256, uint256, uint80):
    """
    @notice The latest round. Both times say when the signers saw the value. Reverts if that is too long ago.
    """
    return self._data(self._fresh())

@external
@view
def latestAnswer() -> int256:
    """
    @notice The latest value. Reverts if it is too old.
    """
    return self._value(self._fresh())

@external
@view
def getRoundData(number: uint80) -> (uint80, int256, uint256, uint256, uint80):
    """
    @notice A round of any age. Rounds are numbered from 1, without gaps.
    """
    word: uint256 = self._round(convert(number, uint256))
    assert word != 0, "OracleFeed: no such round"
    return self._data(word)

@external
@view
def getAnswer(number: uint256) -> int256:
    """
    @notice The value of a round of any age; 0 if there is no such round, as in Chainlink's feeds.
    """
    return self._value(self._round(number))

@external
@view
def getTimestamp(number: uint256) -> uint256:
    return self._round(number) >> 32 & LOW_32

@external
@view
def latestTimestamp() -> uint256:
    return self._latest >> 32 & LOW_32

@external
@view
def latestRound() -> uint256:
    return self._latest & LOW_32

@external
@view
def latest_word() -> uint256:
    """
    @notice The latest round as it is stored, whatever its age.
    """
    return self._latest

@external
@view
def round_word(number: uint256) -> uint256:
    return self._round(number)

@external
@view
def decimals() -> uint8:
    return convert(self._settings & 255, uint8)

@external
@view
def max_age() -> uint256:
    return MAX_AGE

@external
@pure
def version() -> uint256:
    return 1

@internal
@view
def _require_hub():
    assert msg.sender == ORACLE_HUB, "OracleFeed: only the hub writes"

@internal
@view
def _fresh() -> uint256:
    word: uint256 = self._latest
    assert word != 0, "OracleFeed: no report yet"
    assert block.timestamp <= unsafe_add(word >> 32 & LOW_32, MAX_AGE), "OracleFeed: the last report is too old"
    return word

@internal
@view
def _round(number: uint256) -> uint256:
    word: uint256 = self._latest
    return word if word & LOW_32 == number else self._earlier[number]

@internal
@pure
def _value(word: uint256) -> int256:
    return convert(convert(word, bytes32), int256) >> 64

@internal
@pure
def _data(word: uint256) -> (uint80, int256, uint256, uint256, uint80):
    number: uint80 = convert(word & LOW_32, uint80)
    time: uint256 = word >> 32 & LOW_32
    return number, self._value(word), time, time, number
