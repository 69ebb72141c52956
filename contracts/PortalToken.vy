# pragma version 0.4.3
# pragma evm-version cancun
# pragma optimize gas
"""
@title PortalToken
@license Apache-2.0
@notice A main-chain token on a child: a plain ERC-20 that only Portal mints and burns.
@dev Each token is a proxy of this code, which is part of a child's genesis and must never change.
"""

event Transfer:
    sender: indexed(address)
    receiver: indexed(address)
    value: uint256

event Approval:
    owner: indexed(address)
    spender: indexed(address)
    value: uint256

PORTAL: constant(address) = 0x4E6f726961000000000000000000000000000010
NAME_MAX: constant(uint256) = 64

name: public(String[NAME_MAX])
symbol: public(String[NAME_MAX])
decimals: public(uint8)
totalSupply: public(uint256)
balanceOf: public(HashMap[address, uint256])
allowance: public(HashMap[address, HashMap[address, uint256]])

@external
def transfer(to: address, amount: uint256) -> bool:
    self._transfer(msg.sender, to, amount)
    return True

@external
def transferFrom(owner: address, to: address, amount: uint256) -> bool:
    allowed: uint256 = self.allowance[owner][msg.sender]
    assert amount <= allowed, "PortalToken: the allowance is too small"
    if allowed != max_value(uint256):
        self.allowance[owner][msg.sender] = allowed - amount
    self._transfer(owner, to, amount)
    return True

@external
def approve(spender: address, amount: uint256) -> bool:
    self.allowance[msg.sender][spender] = amount
    log Approval(owner=msg.sender, spender=spender, value=amount)
    return True

@external
def initialise(name: String[NAME_MAX], symbol: String[NAME_MAX], decimals: uint8):
    self._check_portal()
    self.name = name
    self.symbol = symbol
    self.decimals = decimals

@external
def mint(to: address, amount: uint256):
    self._check_portal()
    self.totalSupply += amount
    self.balanceOf[to] += amount
    log Transfer(sender=empty(address), receiver=to, value=amount)

@external
def burn(owner: address, amount: uint256):
    self._check_portal()
    self._take(owner, amount)
    self.totalSupply -= amount
    log Transfer(sender=owner, receiver=empty(address), value=amount)

@internal
def _transfer(owner: address, to: address, amount: uint256):
    assert to != empty(address) and to != PORTAL, "PortalToken: the recipient is zero or Portal; use sendToken"
    self._take(owner, amount)
    self.balanceOf[to] += amount
    log Transfer(sender=owner, receiver=to, value=amount)

@internal
def _take(owner: address, amount: uint256):
    held: uint256 = self.balanceOf[owner]
    assert amount <= held, "PortalToken: the balance is too small"
    self.balanceOf[owner] = held - amount

@internal
@view
def _check_portal():
    assert msg.sender == PORTAL, "PortalToken: only Portal may call this"
