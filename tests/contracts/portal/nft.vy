# pragma version 0.4.3
# The part of an ERC-721 that Portal can meet. Its creator owns the number 7.

balanceOf: public(HashMap[address, uint256])
ownerOf: public(HashMap[uint256, address])

@deploy
def __init__():
    self.balanceOf[msg.sender] = 1
    self.ownerOf[7] = msg.sender

@external
@view
def supportsInterface(id: bytes4) -> bool:
    return id in [0x01ffc9a7, 0x80ac58cd]

@external
def transferFrom(owner: address, to: address, number: uint256):
    assert self.ownerOf[number] == owner
    self.ownerOf[number] = to
    self.balanceOf[owner] -= 1
    self.balanceOf[to] += 1
