# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title RewardPool
@license Apache-2.0
@notice Pays block rewards from half of the protocol fees and from a smaller subsidy out of a genesis vault.
@dev The contract's balance is the vault plus the pool. Other income, such as the tips of a proposer that names
     this address as fee recipient, joins the pool. Burned wei go to BURNED, a reserved address without code or
     key.
"""

event Fed:
    fee: uint256
    burned: uint256

event Released:
    amount: uint256

CONSENSUS: constant(address) = 0x4E6f726961000000000000000000000000000001
SETTLEMENT: constant(address) = 0x4E6F726961000000000000000000000000000005
ORACLE_HUB: constant(address) = 0x4E6F72696100000000000000000000000000000a
DATA_MARKET: constant(address) = 0x4E6f726961000000000000000000000000000012
BURNED: constant(address) = 0x4E6F726961000000000000000000000000000000

VAULT_SHARE: constant(uint256) = 2**14
FEE_SHARE: constant(uint256) = 4

POOL_RATE: immutable(uint256)

# The part of the balance not yet released to the pool, in wei.
vault: public(uint256)
# Fees paid since the epoch began, wei.
fees: public(uint256)

@deploy
@payable
def __init__(pool_rate: uint256):
    POOL_RATE = pool_rate
    self.vault = msg.value

@external
@payable
def feed():
    """
    @notice Receive a protocol fee: burn half, rounded up, and add the rest to the pool.
    """
    if msg.sender == ORACLE_HUB:
        self.fees += msg.value
        raw_call(BURNED, b"", value=msg.value - msg.value // 2)
        log Fed(fee=msg.value, burned=msg.value - msg.value // 2)
        return
    assert msg.sender in [SETTLEMENT, DATA_MARKET], "RewardPool: only Settlement pays fees"
    burned: uint256 = msg.value - msg.value // 2
    self.fees += msg.value
    if burned > 0:
        raw_call(BURNED, b"", value=burned)
    log Fed(fee=msg.value, burned=burned)

@external
def begin_epoch():
    """
    @notice Move the subsidy from the vault to the pool. Consensus calls this in each epoch's first block.
    """
    assert msg.sender == CONSENSUS, "RewardPool: only Consensus begins an epoch"
    fees: uint256 = self.fees
    if fees == 0:
        return
    vault: uint256 = self.vault
    amount: uint256 = min(vault // VAULT_SHARE, fees // FEE_SHARE)
    self.fees = 0
    self.vault = vault - amount
    log Released(amount=amount)

@external
def pay_proposer(recipient: address, is_full: bool):
    """
    @notice Pay the block reward. Consensus calls this in each block. A recipient that rejects the transfer gets
            nothing.
    @param is_full If false, the block shows no receipt, and a fifth of its reward stays in the pool.
    """
    assert msg.sender == CONSENSUS, "RewardPool: only Consensus pays proposers"
    amount: uint256 = (self.balance - self.vault) // POOL_RATE
    if not is_full:
        amount = amount * 4 // 5
    if amount > 0:
        paid: bool = raw_call(recipient, b"", value=amount, gas=0, revert_on_failure=False)

@external
@view
def pool() -> uint256:
    """
    @notice Wei available for block rewards.
    """
    return self.balance - self.vault
