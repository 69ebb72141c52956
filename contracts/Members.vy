# pragma version 0.4.3
# pragma evm-version cancun
# pragma optimize gas
"""
@title Members
@license Apache-2.0
@notice The accounts that may run native code on each other's machines. A member is a founder, or an account with a
        founder's yes and no founder's no.
@dev The founders are the first 64 miners of the chain's specification. They are part of the code, because the
     registry gives the index of a miner that has left to another one.
"""

event Vouched:
    founder: indexed(address)
    account: indexed(address)
    yes: bool

FOUNDERS_MAX: constant(uint256) = 64
PAGE: constant(uint256) = 256

FOUNDERS: immutable(DynArray[address, FOUNDERS_MAX])

# For the founder with index i, bit i is its yes and bit 64 + i its no.
_votes: HashMap[address, uint256]

@deploy
def __init__(founders: DynArray[address, FOUNDERS_MAX]):
    FOUNDERS = founders

@external
def vouch(account: address, yes: bool):
    """
    @notice Give the sender's yes or no to an account. It replaces the sender's earlier vote.
    """
    self._vote(self._bit(), account, yes)

@external
def welcome(account: address):
    """
    @notice Give the sender's yes, unless the sender has voted on the account. This call never undoes an expulsion.
    """
    bit: uint256 = self._bit()
    if self._votes[account] & (bit | bit << FOUNDERS_MAX) == 0:
        self._vote(bit, account, True)

@external
@view
def founders() -> DynArray[address, FOUNDERS_MAX]:
    """
    @notice The founders, who stay members whatever the others vote.
    """
    return FOUNDERS

@external
@view
def objectors(account: address) -> DynArray[address, FOUNDERS_MAX]:
    """
    @notice The founders whose vote on an account is no.
    """
    found: DynArray[address, FOUNDERS_MAX] = []
    noes: uint256 = self._votes[account] >> FOUNDERS_MAX
    for founder: address in FOUNDERS:
        if noes & 1 == 1:
            found.append(founder)
        noes = noes >> 1
    return found

@external
@view
def members(among: DynArray[address, PAGE]) -> DynArray[address, PAGE]:
    """
    @notice The members among some accounts, in the same order.
    """
    found: DynArray[address, PAGE] = []
    for account: address in among:
        if account in FOUNDERS or (self._votes[account] != 0 and self._votes[account] >> FOUNDERS_MAX == 0):
            found.append(account)
    return found

@internal
@view
def _bit() -> uint256:
    bit: uint256 = 1
    for founder: address in FOUNDERS:
        if founder == msg.sender:
            return bit
        bit = bit << 1
    raise "Members: only a founder vouches"

@internal
def _vote(bit: uint256, account: address, yes: bool):
    others: uint256 = self._votes[account] & ~(bit | bit << FOUNDERS_MAX)
    self._votes[account] = others | (bit if yes else bit << FOUNDERS_MAX)
    log Vouched(founder=msg.sender, account=account, yes=yes)
