# pragma version 0.4.3
# pragma evm-version cancun
# pragma optimize gas
"""
@title Gateway
@license Apache-2.0
@notice A child chain's end of the bridge: its position in the inbox, and its outbox.
@dev The code and the first three slots are part of every child's block rules and must never change. Money that
     arrives here never leaves: ChainHub pays the recipient on the main chain.
"""

event Sent:
    index: indexed(uint256)
    sender: indexed(address)
    chain: uint256
    to: indexed(address)
    amount: uint256

SYSTEM_CALLER: constant(address) = 0xffffFFFfFFffffffffffffffFfFFFfffFFFfFFfE

# A full outbox would freeze all money, and an operator pays no gas on its own chain. It could fill 2**32 leaves
# within months.
DEPTH: constant(uint256) = 48

inbox_count: public(uint256)
inbox_hash: public(bytes32)
# The genesis state holds the root of the empty tree.
outbox_root: public(bytes32)
outbox_count: public(uint256)
# For each height, the last complete subtree that is a left child.
_branch: bytes32[DEPTH]

@external
def record(count: uint256, inbox_hash: bytes32):
    """
    @notice Store the number and the hash of all entries taken, including those of this block.
    """
    assert msg.sender == SYSTEM_CALLER, "Gateway: only the system records the inbox"
    self.inbox_count = count
    self.inbox_hash = inbox_hash

@external
@payable
def send(target: uint256, to: address) -> uint256:
    """
    @notice Send the call's value to an account on the main chain (target 0) or on the child with this number.
    @return The index of the message.
    """
    assert msg.value > 0, "Gateway: the amount is zero"
    assert to != empty(address), "Gateway: the recipient is the zero address"
    index: uint256 = self.outbox_count
    assert index < 2**DEPTH, "Gateway: the outbox is full"
    node: bytes32 = keccak256(abi_encode(index, msg.sender, target, to, msg.value))
    vacant: bytes32 = empty(bytes32)
    is_complete: bool = True
    for height: uint256 in range(DEPTH):
        if (index >> height) & 1 == 1:
            node = keccak256(abi_encode(self._branch[height], node))
        else:
            if is_complete:
                self._branch[height] = node
                is_complete = False
            node = keccak256(abi_encode(node, vacant))
        vacant = keccak256(abi_encode(vacant, vacant))
    self.outbox_root = node
    self.outbox_count = index + 1
    log Sent(index=index, sender=msg.sender, chain=target, to=to, amount=msg.value)
    return index
