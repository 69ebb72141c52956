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

event Retired:
    founder: indexed(address)

FOUNDERS_MAX: constant(uint256) = 64
PAGE: constant(uint256) = 256

FOUNDERS: immutable(DynArray[address, FOUNDERS_MAX])

# For the founder with index i, bit i is its yes and bit 64 + i its no.
_votes: HashMap[address, uint256]
# Bit i is set once the founder with index i has retired.
_retired: uint256
# For each founder, bit i is the yes of the founder with index i to its retirement.
_retire_votes: HashMap[address, uint256]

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
def retire(founder: address, yes: bool):
    """
    @notice Give or withdraw the sender's yes to an active founder's retirement. The founder retires for good with its
            own yes, or with that of two thirds of the active founders, among which it counts.
    @dev Only a yes that names a founder retires it. If another retirement has made the votes suffice, repeat one.
    """
    bit: uint256 = self._bit()
    target: uint256 = self._bit_of(founder)
    retired: uint256 = self._retired
    assert target & ~retired != 0, "Members: not an active founder"
    if not yes:
        self._retire_votes[founder] &= ~bit
        return
    active: uint256 = len(self._select(~retired))
    assert active > 1, "Members: the last founder cannot retire"
    votes: uint256 = self._retire_votes[founder] | bit
    self._retire_votes[founder] = votes
    if bit == target or 3 * len(self._select(votes & ~retired)) >= 2 * active:
        self._retired = retired | target
        log Retired(founder=founder)

@external
@view
def founders() -> DynArray[address, FOUNDERS_MAX]:
    """
    @notice The active founders. No vote on an account ends their membership.
    """
    return self._select(~self._retired)

@external
@view
def retired() -> DynArray[address, FOUNDERS_MAX]:
    """
    @notice The founders that have retired. They are no members, and none of their votes counts.
    """
    return self._select(self._retired)

@external
@view
def retire_votes(founder: address) -> DynArray[address, FOUNDERS_MAX]:
    """
    @notice The active founders that say yes to a founder's retirement.
    """
    return self._select(self._retire_votes[founder] & ~self._retired)

@external
@view
def supporters(account: address) -> DynArray[address, FOUNDERS_MAX]:
    """
    @notice The active founders whose vote on an account is yes.
    """
    return self._select(self._votes[account] & ~self._retired)

@external
@view
def objectors(account: address) -> DynArray[address, FOUNDERS_MAX]:
    """
    @notice The active founders whose vote on an account is no.
    """
    return self._select((self._votes[account] >> FOUNDERS_MAX) & ~self._retired)

@external
@view
def members(among: DynArray[address, PAGE]) -> DynArray[address, PAGE]:
    """
    @notice The members among some accounts, in the same order.
    """
    found: DynArray[address, PAGE] = []
    retired: uint256 = self._retired
    for account: address in among:
        if account in FOUNDERS:
            if self._bit_of(account) & retired == 0:
                found.append(account)
        else:
            votes: uint256 = self._votes[account] & ~(retired | retired << FOUNDERS_MAX)
            if votes != 0 and votes >> FOUNDERS_MAX == 0:
                found.append(account)
    return found

@internal
@view
def _bit() -> uint256:
    bit: uint256 = self._bit_of(msg.sender)
    assert bit != 0, "Members: only a founder vouches"
    assert bit & self._retired == 0, "Members: this founder has retired"
    return bit

@internal
@view
def _bit_of(account: address) -> uint256:
    # Returns 0 for an account that never was a founder.
    bit: uint256 = 1
    for founder: address in FOUNDERS:
        if founder == account:
            return bit
        bit = bit << 1
    return 0

@internal
@view
def _select(bits: uint256) -> DynArray[address, FOUNDERS_MAX]:
    # Returns the founders whose bits are set. Further bits have no effect.
    found: DynArray[address, FOUNDERS_MAX] = []
    rest: uint256 = bits
    for founder: address in FOUNDERS:
        if rest & 1 == 1:
            found.append(founder)
        rest = rest >> 1
    return found

@internal
def _vote(bit: uint256, account: address, yes: bool):
    others: uint256 = self._votes[account] & ~(bit | bit << FOUNDERS_MAX)
    self._votes[account] = others | (bit if yes else bit << FOUNDERS_MAX)
    log Vouched(founder=msg.sender, account=account, yes=yes)
