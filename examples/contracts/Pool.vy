# pragma version 0.4.3
"""
@title Pool
@notice Sells shares for one wei each, and buys them back.
"""

shares: public(HashMap[address, uint256])

@external
@payable
def buy():
    self.shares[msg.sender] += msg.value

@external
def sell(amount: uint256):
    assert amount <= self.shares[msg.sender], "Pool: too few shares"
    self.shares[msg.sender] -= amount
    raw_call(msg.sender, b"", value=amount)
