# pragma version 0.4.3
# A token with the quirks that the test orders. It needs no allowances.

SILENT: constant(uint256) = 1
DENY: constant(uint256) = 2
REVERT: constant(uint256) = 3
TAX: constant(uint256) = 4
GREEDY: constant(uint256) = 5
ON_TOP: constant(uint256) = 6
IDLE: constant(uint256) = 7

balanceOf: public(HashMap[address, uint256])
mode: uint256
# By selector: the raw answer. Other selectors revert.
answers: HashMap[bytes4, Bytes[256]]
hook_to: address
hook: Bytes[2048]
hook_succeeded: public(bool)

@deploy
def __init__():
    self.balanceOf[msg.sender] = 10**30

@external
def set(mode: uint256, hook_to: address, hook: Bytes[2048]):
    # The next transfer sends `hook` to `hook_to`.
    self.mode = mode
    self.hook_to = hook_to
    self.hook = hook

@external
def answer(selector: bytes4, output: Bytes[256]):
    self.answers[selector] = output

@external
@raw_return
def transfer(to: address, amount: uint256) -> Bytes[32]:
    return self._move(msg.sender, to, amount)

@external
@raw_return
def transferFrom(owner: address, to: address, amount: uint256) -> Bytes[32]:
    return self._move(owner, to, amount)

@external
@raw_return
def __default__() -> Bytes[256]:
    assert self.mode != GREEDY, UNREACHABLE
    output: Bytes[256] = self.answers[convert(slice(msg.data, 0, 4), bytes4)]
    assert len(output) != 0
    return output

@internal
def _move(owner: address, to: address, amount: uint256) -> Bytes[32]:
    assert self.mode != REVERT
    hook: Bytes[2048] = self.hook
    if len(hook) != 0:
        self.hook = b""
        self.hook_succeeded = raw_call(self.hook_to, hook, revert_on_failure=False)
    if self.mode == IDLE:
        return abi_encode(False)
    self.balanceOf[owner] -= amount + (amount // 10 if self.mode == ON_TOP else 0)
    self.balanceOf[to] += amount - (amount // 10 if self.mode == TAX else 0)
    return b"" if self.mode == SILENT else abi_encode(self.mode != DENY)
