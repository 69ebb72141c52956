# pragma version 0.4.3
# Holds each account's stake until the account asks for it.

stakes: public(HashMap[address, uint256])

@external
@payable
def stake():
    self.stakes[msg.sender] += msg.value

@external
def give(to: address, amount: uint256):
    self.stakes[msg.sender] -= amount
    self.stakes[to] += amount

@external
def unstake():
    amount: uint256 = self.stakes[msg.sender]
    self.stakes[msg.sender] = 0
    send(msg.sender, amount)
