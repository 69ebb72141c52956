"""Which executions of a development chain print the messages of ``console.log``."""

import json

import pytest

from noria.execution.dev.console import console_lines
from noria.node.dev.node import DevConfig, DevNode
from tests.execution.dev.console_calls import calldata
from tests.rpc.conftest import serving
from tests.rpc.dev.console_contracts import CONTRACT, COPY_INPUT, FORWARDER, LOG_INPUT, logging

REVERTER = FORWARDER + "5f5ffd"
ENDLESS = "0x" + COPY_INPUT + "5b" + LOG_INPUT + "600456"


@pytest.fixture
def printed(chain):
    lines = []
    chain.listen_to_console(lambda inputs, omitted: lines.extend(console_lines(inputs, omitted)))
    return lines


async def test_a_transaction_prints_once_and_only_when_it_is_mined(rpc, printed):
    await rpc("anvil_setCode", CONTRACT, FORWARDER)
    await rpc("evm_setAutomine", False)
    await rpc("eth_estimateGas", logging("estimate"))
    await rpc("eth_createAccessList", logging("list"))
    sent = [await rpc("eth_sendTransaction", logging(text)) for text in ("first", "second")]
    await rpc("eth_getBlockByNumber", "pending", False)
    assert printed == []
    await rpc("evm_mine")
    await rpc("debug_traceTransaction", sent[0])
    assert printed == ["first", "second"]


async def test_every_kind_of_call_prints(rpc, printed):
    await rpc("anvil_setCode", CONTRACT, FORWARDER)
    # A kind of call that was fast runs on the event loop from then on.
    for _ in range(5):
        await rpc("eth_call", logging("again"))
    await rpc("eth_call", logging("pending"), "pending")
    await rpc.batch(("eth_call", logging("one")), ("eth_call", logging("two")))
    assert printed == ["again"] * 5 + ["pending", "one", "two"]


async def test_an_execution_that_reverts_prints_once(rpc, printed):
    await rpc("anvil_setCode", CONTRACT, REVERTER)
    await rpc.failure("eth_call", logging("call"))
    await rpc.failure("eth_estimateGas", logging("estimate"))
    await rpc.failure("eth_sendTransaction", logging("refused"))
    await rpc("eth_sendTransaction", logging("mined", gas="0x10000"))
    assert printed == ["call", "estimate", "refused", "mined"]


@pytest.mark.parametrize(("length", "shown"), [(1, 10_000), (100_000, 20)])
async def test_an_endless_loop_prints_a_bounded_text(rpc, printed, length, shown):
    await rpc("anvil_setCode", CONTRACT, ENDLESS)
    await rpc.failure("eth_call", logging("a" * length, gas=hex(5_000_000)))
    assert printed[:-1] == ["a" * length] * shown
    assert "more not shown" in printed[-1]


async def test_an_engine_collects_nothing_unless_it_is_asked_and_the_gas_is_the_same(rpc, chain):
    await rpc("anvil_setCode", CONTRACT, FORWARDER)

    def call():
        return chain.engine.call(chain.head.hash, json.dumps(logging("a")).encode(), gas_cap=100_000)

    before = call()
    chain.listen_to_console(print)
    assert (before.console, call().console) == (None, ([calldata("string", "a")], 0))
    # The engine reuses its EVM for consecutive calls.
    again = call()
    assert (again.console, again.gas_used) == (([calldata("string", "a")], 0), before.gas_used)


async def test_the_console_outlives_a_reset_to_a_fork(rpc, http):
    await rpc("anvil_setCode", CONTRACT, FORWARDER)
    messages = []
    async with DevNode(DevConfig(accounts=1, fork_cache=False)) as node, serving(node, http) as forked:
        node.chain.listen_to_console(lambda inputs, _: messages.extend(inputs))
        await forked("anvil_reset", {"forking": {"jsonRpcUrl": rpc.url}})
        await forked("eth_call", logging("a"))
    assert messages == [calldata("string", "a")]
