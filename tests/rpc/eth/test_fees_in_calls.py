"""Contracts that read the fees get enough gas, and contradictory transactions get a clear error."""

import pytest

from noria.bindings.execution_access import ExecutionAccess
from noria.rpc import Backend
from tests.rpc import evm
from tests.rpc.conftest import Rpc, hexed

CONTRACT, POOR = "0x" + "ab" * 20, "0x" + "cd" * 20
STORES = {"base fee": "0x485f5500", "gas price": "0x3a5f5500", "tip": "0x483a035f5500"}
"""Each needs 43,000 gas to store a number, and 23,000 to store zero."""
RETURNS_BASE_FEE = "0x485f5260205ff3"
AUTHORIZED = {
    "authorizationList": [
        {"chainId": "0x0", "address": CONTRACT, "nonce": "0x0", "yParity": "0x0", "r": "0x1", "s": "0x1"}
    ]
}


@pytest.fixture
async def real(serve, rpc):
    """The same chain behind a node without development methods."""
    async with serve(Backend(rpc.chain, "noria/test")) as server:
        yield Rpc(server.http_url, rpc.http, rpc.chain)


@pytest.mark.parametrize("code", STORES.values(), ids=STORES)
async def test_filled_gas_is_what_the_transaction_uses(rpc, real, alice, code):
    await rpc("anvil_setCode", CONTRACT, code)
    for fees in ({}, {"type": "0x0"}, {"maxFeePerGas": hex(10**10)}, {"maxPriorityFeePerGas": "0x5"}):
        await rpc("anvil_setStorageAt", CONTRACT, "0x0", "0x0")
        request = {"from": alice, "to": CONTRACT, **fees}
        filled = await real("eth_fillTransaction", request)
        signed = await rpc("eth_signTransaction", request)
        receipt = await rpc("eth_sendTransactionSync", request)
        assert receipt["status"] == "0x1"
        assert filled["tx"]["gas"] == signed["tx"]["gas"] == receipt["gasUsed"]


@pytest.mark.parametrize("code", STORES.values(), ids=STORES)
async def test_estimates_without_fees_see_them_even_if_the_sender_has_no_money(rpc, real, alice, code):
    await rpc("anvil_setCode", CONTRACT, code)
    for sender in (alice, POOR):
        request = {"from": sender, "to": CONTRACT}
        in_process = await ExecutionAccess(rpc.chain).estimate_gas(
            bytes.fromhex(sender[2:]), bytes.fromhex(CONTRACT[2:]), b"", 0
        )
        listed = await real("eth_createAccessList", request)
        assert int(await real("eth_estimateGas", request), 16) == in_process > 43_000
        assert int(listed["gasUsed"], 16) > 43_000


async def test_an_estimate_spends_only_the_money_that_the_sender_has(rpc):
    # Reverts unless the caller's balance, after it has bought the gas, is at least the input.
    await rpc("anvil_setCode", CONTRACT, "0x5f35333110600957005b5f5ffd")
    await rpc("anvil_setBalance", POOR, 10**15)
    request = {"from": POOR, "to": CONTRACT}
    receipt = await rpc.mined(
        await rpc("eth_sendUnsignedTransaction", request | {"data": hexed(evm.word(5 * 10**14))})
    )
    assert receipt["status"] == "0x1"
    assert (await rpc.failure("eth_estimateGas", request | {"data": hexed(evm.word(10**15))})).code == 3
    assert (
        "insufficient funds"
        in (await rpc.failure("eth_estimateGas", request | {"value": hex(10**15)})).message
    )


async def test_an_estimate_with_a_price_of_zero_sees_no_higher_base_fee(rpc, real):
    await rpc("anvil_setCode", CONTRACT, "0x483a10600757005b5f5ffd")  # Reverts below the base fee.
    for fees in ({"gasPrice": "0x0"}, {"maxFeePerGas": "0x0", "maxPriorityFeePerGas": "0x0"}):
        request = {"from": POOR, "to": CONTRACT, **fees}
        assert int(await real("eth_estimateGas", request), 16) > 21_000
        assert "error" not in await real("eth_createAccessList", request)


async def test_only_a_development_node_shows_calls_the_base_fee(rpc, real):
    await rpc("anvil_setCode", CONTRACT, RETURNS_BASE_FEE)
    await rpc("anvil_mine", 2)
    await rpc("anvil_setNextBlockBaseFeePerGas", "0x320")
    call = {"to": CONTRACT}
    for block in ("latest", "latest", "pending", "0x1"):  # The second call runs on the event loop.
        base_fee = int((await rpc("eth_getBlockByNumber", block, False))["baseFeePerGas"], 16)
        seen = [
            await rpc("eth_call", call, block),
            await rpc("eth_call", call, block, None, {"number": "0x99"}),
            *await rpc.batch(("eth_call", call, block), ("eth_call", call, block)),
            (await rpc("debug_traceCall", call, block, {"tracer": "callTracer"}))["output"],
        ]
        assert {int(word, 16) for word in seen} == {base_fee}
        assert int(await real("eth_call", call, block), 16) == 0
    for name in ("baseFeePerGas", "baseFee"):
        assert int(await rpc("eth_call", call, "latest", None, {name: "0x7"}), 16) == 7


async def test_contradictory_calls_of_a_simulation(rpc):
    for fields, words in [
        ({"to": CONTRACT, "gasPrice": "0x0"}, "both gasPrice and"),
        ({}, "create a contract"),
    ]:
        calls = [{"to": CONTRACT}, AUTHORIZED | fields]
        assert words in (await rpc.failure("eth_simulateV1", {"blockStateCalls": [{"calls": calls}]})).message


@pytest.mark.parametrize("gas", [{}, {"gas": "0x20000"}])
async def test_contradictory_transactions(rpc, alice, gas):
    for fields, words in [
        (AUTHORIZED | {"gasPrice": hex(10**10)}, "both gasPrice and authorizationList specified"),
        (AUTHORIZED | {"type": "0x1"}, "type 0x1 has no authorizationList"),
        (AUTHORIZED | {"to": None, "data": "0x00"}, "cannot create a contract"),
        ({"authorizationList": [5]}, "$.authorizationList[0]"),
        ({"blobs": ["0x00"]}, "blob transactions are not accepted"),
    ]:
        for method in ("eth_fillTransaction", "eth_signTransaction", "eth_sendTransaction"):
            failure = await rpc.failure(method, {"from": alice, "to": CONTRACT, **gas, **fields})
            assert words in failure.message
    filled = await rpc("eth_fillTransaction", {"from": alice, "to": CONTRACT, **gas, **AUTHORIZED})
    assert filled["tx"]["type"] == "0x4"
