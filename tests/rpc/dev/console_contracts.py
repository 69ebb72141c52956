"""What `test_dev_console.py` shares with other tests."""

from tests.execution.dev.console_calls import calldata
from tests.rpc.conftest import hexed

CONTRACT = "0x" + "ab" * 20
COPY_INPUT = "365f5f37"
LOG_INPUT = "5f5f365f6a" + b"console.log".hex() + "5afa50"
FORWARDER = "0x" + COPY_INPUT + LOG_INPUT


def logging(text, **fields):
    return {"to": CONTRACT, "data": hexed(calldata("string", text)), **fields}
