# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title FeedMirror
@license Apache-2.0
@notice A main-chain feed on a child chain, with the reads of OracleFeed. Anybody may prove its next value.
@dev Only for child chains, where EIP-4788 gives the hashes of main-chain blocks. Clients recognise a mirror by its
     CREATE2 address, so after any change of this file they no longer recognise the earlier ones.
"""

event AnswerUpdated:
    current: indexed(int256)
    roundId: indexed(uint256)
    updatedAt: uint256

event NewRound:
    roundId: indexed(uint256)
    startedBy: indexed(address)
    startedAt: uint256

struct Terms:
    every: uint256
    heartbeat: uint256
    deviation: uint256
    max_age: uint256
    spread: uint256
    decimals: uint256

ORACLE_HUB: constant(address) = 0x4E6F72696100000000000000000000000000000a
ANCHORS: constant(address) = 0x000F3df6D732807Ef1319fB7B8bB8522d0Beac02
# The code with which the hub creates a feed, before and after its maximum age.
COPY_FEED: constant(Bytes[48]) = (
    x"734e6f72696100000000000000000000000000000d3b805f5f734e6f72696100000000000000000000000000000d3c63"
)
RETURN_FEED: constant(Bytes[7]) = x"60208203525ff3"
LATEST_SLOT: constant(bytes32) = empty(bytes32)
STATE_ROOT_FIELD: constant(uint256) = 3
STORAGE_ROOT_FIELD: constant(uint256) = 2
HEADER_MAX: constant(uint256) = 1024
NODE_MAX: constant(uint256) = 532  # a branch with 16 hashes
NODES_MAX: constant(uint256) = 16
LOW_32: constant(uint256) = 2**32 - 1

feed: public(immutable(address))
creator: public(immutable(address))
MAX_AGE: immutable(uint256)
DECIMALS: immutable(uint8)

# A round: value (192 bits, signed), time (32), number (32).
_latest: uint256
description: public(String[1024])
_earlier: HashMap[uint256, uint256]

@deploy
def __init__(source: bytes32, args: String[1024], terms: Terms, signers: DynArray[address, 31]):
    """
    @notice Takes the arguments of OracleHub.open. They determine the feed's address, so none of them can be false.
    """
    salt: bytes32 = keccak256(abi_encode(source, args, terms, signers))
    code: Bytes[59] = concat(COPY_FEED, convert(convert(terms.max_age, uint32), bytes4), RETURN_FEED)
    created: bytes32 = keccak256(concat(b"\xff", convert(ORACLE_HUB, bytes20), salt, keccak256(code)))
    feed = convert(convert(created, uint256) << 96 >> 96, address)
    creator = msg.sender
    MAX_AGE = terms.max_age
    DECIMALS = convert(terms.decimals, uint8)
    self.description = args

@external
def update(
    anchored_at: uint256,
    header: Bytes[HEADER_MAX],
    account_proof: DynArray[Bytes[NODE_MAX], NODES_MAX],
    storage_proof: DynArray[Bytes[NODE_MAX], NODES_MAX],
):
    """
    @notice Take the feed's latest round in a main-chain block, if it is newer than the mirror's.
    @param anchored_at The time of a block of this chain whose anchor is `header`. A sender cannot know the anchor of
           the block that will contain its transaction.
    """
    is_known: bool = False
    anchor: Bytes[32] = b""
    is_known, anchor = raw_call(
        ANCHORS, abi_encode(anchored_at), max_outsize=32, is_static_call=True, revert_on_failure=False
    )
    assert is_known and convert(anchor, bytes32) == keccak256(header), "FeedMirror: not the anchor at that time"
    key: bytes32 = keccak256(slice(convert(feed, bytes32), 12, 20))
    root: bytes32 = self._field(header, STATE_ROOT_FIELD)
    account: Bytes[NODE_MAX] = self._lookup(root, key, account_proof)
    root = self._field(account, STORAGE_ROOT_FIELD)
    stored: Bytes[NODE_MAX] = self._lookup(root, keccak256(LATEST_SLOT), storage_proof)
    content: uint256 = self._item(stored, 0, 0)[1]
    word: uint256 = self._number(stored, content, len(stored))

    last: uint256 = self._latest
    number: uint256 = word & LOW_32
    if number > last & LOW_32:
        self._earlier[last & LOW_32] = last
        self._latest = word
        time: uint256 = word >> 32 & LOW_32
        log NewRound(roundId=number, startedBy=empty(address), startedAt=time)
        log AnswerUpdated(current=self._value(word), roundId=number, updatedAt=time)

# ---------------------------------------------------------------- reads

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
    @notice A round of any age. Numbers are the feed's, so rounds that nobody has proven are missing.
    """
    word: uint256 = self._round(convert(number, uint256))
    assert word != 0, "FeedMirror: no such round"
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
    return DECIMALS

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
def _fresh() -> uint256:
    word: uint256 = self._latest
    assert word != 0, "FeedMirror: no report yet"
    assert block.timestamp <= unsafe_add(word >> 32 & LOW_32, MAX_AGE), "FeedMirror: the last report is too old"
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

# ---------------------------------------------------------------- proofs
# Only bytes whose hash the main chain has committed to are parsed, so their encoding is canonical.

@internal
@pure
def _item(data: Bytes[HEADER_MAX], start: uint256, index: uint256) -> (uint256, uint256, uint256):
    """
    @dev Skip `index` RLP items from `start`. Return where the next starts, where its content starts, and its end.
    """
    first: uint256 = start
    content: uint256 = start
    end: uint256 = start
    for _: uint256 in range(index + 1, bound=16):
        first = end
        prefix: uint256 = convert(slice(data, first, 1), uint256)
        size: uint256 = 1
        content = first
        if prefix >= 128:
            content = unsafe_add(first, 1)
            size = prefix & 63
            if size == 56:
                size = convert(slice(data, content, 1), uint256)
                content += 1
            elif size > 56:
                # No input is long enough for a third byte of length.
                size = convert(slice(data, content, 2), uint256)
                content += 2
        end = unsafe_add(content, size)
    return first, content, end

@internal
@pure
def _number(data: Bytes[HEADER_MAX], start: uint256, end: uint256) -> uint256:
    """
    @dev The big-endian number in up to 32 bytes.
    """
    return convert(convert(slice(data, start, end - start), Bytes[32]), uint256)

@internal
@pure
def _field(data: Bytes[HEADER_MAX], index: uint256) -> bytes32:
    """
    @dev A hash in an RLP list.
    """
    content: uint256 = self._item(data, 0, 0)[1]
    content = self._item(data, content, index)[1]
    return extract32(data, content)

@internal
@pure
def _lookup(root: bytes32, key: bytes32, proof: DynArray[Bytes[NODE_MAX], NODES_MAX]) -> Bytes[NODE_MAX]:
    """
    @dev The value of `key` in a Merkle-Patricia trie whose keys all have 32 bytes. Reverts if the key is absent.
    """
    path: uint256 = convert(key, uint256)  # the rest of the key, in the highest bits
    bits: uint256 = 256
    expected: bytes32 = root
    used: uint256 = 0
    node: Bytes[NODE_MAX] = b""
    first: uint256 = 0  # above 0 for a node of less than 32 bytes, which lies within its parent
    content: uint256 = 0
    end: uint256 = 0
    for _: uint256 in range(65):
        if first == 0:
            assert used < len(proof) and keccak256(proof[used]) == expected, "FeedMirror: invalid proof"
            node = proof[used]
            used += 1
        items: uint256 = 0
        stop: uint256 = 0
        first, items, stop = self._item(node, first, 0)
        first, content, end = self._item(node, items, 1)
        step: uint256 = 4
        if end < stop:
            # More than two items: a branch.
            first, content, end = self._item(node, items, path >> 252)
            if content == end:
                break
        else:
            # The first nibble of the encoded path has two flags: 1 for an odd length, 2 for a leaf.
            encoded: uint256 = self._item(node, items, 0)[1]
            flags: uint256 = convert(slice(node, encoded, 1), uint256)
            part: uint256 = self._number(node, encoded + 1, first)
            step = 8 * (first - encoded - 1)
            if flags & 16 != 0:
                part |= (flags & 15) << step
                step += 4
            if part != path >> (256 - step):
                break
            if flags & 32 != 0:
                assert step == bits and used == len(proof), "FeedMirror: invalid proof"
                return slice(node, content, end - content)
        path = path << step
        bits -= step
        if end - content == 32:
            expected = extract32(node, content)
            first = 0
    raise "FeedMirror: the feed has no report in this block"
