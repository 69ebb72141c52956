# pragma version 0.4.3
# pragma evm-version cancun
# An ordinary application: both functions have the usual lock, and one calls a stranger's code.

handled: public(uint256)

@external
@nonreentrant
def call_out(to: address, data: Bytes[2_000]):
    raw_call(to, data)

@external
@nonreentrant
def handleMessage(source: uint256, sender: address, data: Bytes[4_096]):
    self.handled += 1
