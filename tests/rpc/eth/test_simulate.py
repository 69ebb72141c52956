"""``eth_simulateV1``."""

import pytest

from tests.rpc import evm
from tests.rpc.conftest import hexed

A, B, C = ("0x" + digit * 40 for digit in "abc")
IDENTITY = "0x" + "04".rjust(40, "0")
NATIVE = "0x" + "ee" * 20
READER = "0x5f545f5260205ff3"
"""Returns slot 0."""


def forwarder(target, *, then="00"):
    """Passes its value on to the target."""
    return "0x5f5f5f5f3473" + target[2:] + "5af1" + then


async def simulate(rpc, *blocks, **options):
    return await rpc("eth_simulateV1", {"blockStateCalls": blocks, **options})


async def test_blocks_build_on_each_other_and_nothing_is_stored(rpc, alice):
    head = await rpc.chain.mine()
    created = (
        await rpc("debug_traceCall", {"from": alice, "data": "0x00"}, "latest", {"tracer": "callTracer"})
    )["to"]
    blocks = await simulate(
        rpc,
        {"calls": [{"from": alice, "data": hexed(evm.init_code(evm.KEEPER))}]},
        {"calls": [{"to": created, "data": hexed(evm.word(7))}]},
        {"stateOverrides": {created: {"code": READER}}, "calls": [{"to": created}]},
    )
    assert blocks[2]["calls"][0]["returnData"] == hexed(evm.word(7))
    assert [block["parentHash"] for block in blocks] == [
        hexed(head.hash),
        blocks[0]["hash"],
        blocks[1]["hash"],
    ]
    assert [int(block["timestamp"], 16) - head.timestamp for block in blocks] == [12, 24, 36]
    assert len({block["stateRoot"] for block in blocks}) == 3
    assert (await rpc("eth_getCode", created), rpc.chain.head.hash) == ("0x", head.hash)


async def test_gaps_are_filled_and_their_hashes_are_readable(rpc):
    hash_of = {A: {"code": "0x5f35405f5260205ff3"}}
    calls = [{"to": A, "data": hexed(evm.word(number))} for number in (0, 2, 3)]
    overrides = {"number": "0x4", "feeRecipient": B, "gasLimit": "0x100000", "baseFeePerGas": "0x9"}
    *gaps, last = await simulate(
        rpc, {"blockOverrides": overrides, "stateOverrides": hash_of, "calls": calls}
    )
    assert [call["returnData"] for call in last["calls"]] == [
        hexed(rpc.chain.head.hash),
        gaps[1]["hash"],
        gaps[2]["hash"],
    ]
    assert (last["number"], last["miner"], last["gasLimit"], last["baseFeePerGas"]) == (
        "0x4",
        B,
        "0x100000",
        "0x9",
    )


async def test_failed_calls_are_results(rpc):
    state = {A: {"code": hexed(evm.REVERTER)}, B: {"code": hexed(evm.SPINNER)}}
    reason = "0x08c379a0" + (evm.word(32) + evm.word(2) + b"no".ljust(32, b"\0")).hex()
    calls = [{"to": A, "data": reason}, {"to": B, "gas": "0x10000"}, {"to": C}]
    (block,) = await simulate(rpc, {"stateOverrides": state, "calls": calls}, returnFullTransactions=True)
    assert [call.get("error") for call in block["calls"]] == [
        {"code": 3, "message": "execution reverted: no", "data": reason},
        {"code": -32015, "message": "out of gas"},
        None,
    ]
    assert [transaction["nonce"] for transaction in block["transactions"]] == ["0x0", "0x1", "0x2"]
    assert int(block["gasUsed"], 16) == sum(int(call["gasUsed"], 16) for call in block["calls"])


@pytest.mark.parametrize(
    ("state", "transfers"),
    [
        pytest.param({A: {"code": forwarder(B)}}, [(C, A), (A, B)], id="forwarded"),
        pytest.param({A: {"code": forwarder(B)}, B: {"code": "0x5f5ffd"}}, [(C, A)], id="refused"),
        pytest.param({A: {"code": forwarder(B, then="5f5ffd")}}, [], id="reverted"),
        pytest.param({A: {"code": "0x73" + B[2:] + "ff"}}, [(C, A), (A, B)], id="destroyed"),
    ],
)
async def test_transfers_become_logs_only_if_they_take_place(rpc, state, transfers):
    block = {
        "stateOverrides": state | {C: {"balance": "0x5"}},
        "calls": [{"from": C, "to": A, "value": "0x5"}],
    }
    (traced,), (plain,) = await simulate(rpc, block, traceTransfers=True), await simulate(rpc, block)
    logs = traced["calls"][0]["logs"]
    assert [tuple("0x" + topic[-40:] for topic in log["topics"][1:]) for log in logs] == transfers
    assert all(
        (log["address"], int(log["data"], 16), log["blockHash"]) == (NATIVE, 5, traced["hash"])
        for log in logs
    )
    assert (plain["calls"][0]["logs"], plain["hash"]) == ([], traced["hash"])


async def test_a_moved_precompile(rpc):
    state = {IDENTITY: {"movePrecompileToAddress": A, "code": READER}}
    calls = [{"to": A, "data": "0x12"}, {"to": IDENTITY, "data": "0x12"}]
    moved, later = await simulate(rpc, {"stateOverrides": state, "calls": calls}, {"calls": calls})
    assert [call["returnData"] for call in moved["calls"]] == ["0x12", hexed(evm.word(0))]
    assert [call["returnData"] for call in later["calls"]] == ["0x", "0x12"]
    assert await rpc("eth_call", calls[0], "latest", state) == "0x12"


PAID = {"from": A, "to": B, "maxFeePerGas": hex(10**10), "gas": "0x5208"}
RICH = {A: {"balance": hex(10**18), "nonce": "0x1"}}


@pytest.mark.long
@pytest.mark.parametrize(
    ("blocks", "validation", "code"),
    [
        ([{"stateOverrides": RICH, "calls": [PAID | {"nonce": "0x0"}]}], True, -38010),
        ([{"stateOverrides": RICH, "calls": [PAID | {"nonce": "0x2"}]}], True, -38011),
        ([{"calls": [{"to": B}]}], True, -38012),
        ([{"calls": [{"to": B, "gas": "0x1"}]}], False, -38013),
        ([{"calls": [{"from": A, "to": B, "value": "0x1"}]}], False, -38014),
        (
            [{"blockOverrides": {"gasLimit": "0x6000"}, "calls": [{"to": B, "gas": "0x5208"}] * 2}],
            False,
            -38015,
        ),
        ([{"blockOverrides": {"number": "0x5"}}] * 2, False, -38020),
        ([{"blockOverrides": {"time": "0x1"}}], False, -38021),
        ([{"blockOverrides": {"number": "0x101"}}], False, -38026),
        ([{"blockOverrides": {"number": "0x" + "ff" * 32}}], False, -38026),
        ([{"stateOverrides": {B: {"code": "0xfe"}}, "calls": [{"to": B}]}] * 3, False, -38026),
        ([{"stateOverrides": {A: {"movePrecompileToAddress": B}}}], False, -32000),
        ([{"calls": [{"to": "0x12"}]}], False, -32602),
        ([], False, -32602),
    ],
)
async def test_refusals_have_the_codes_of_the_specification(rpc, blocks, validation, code):
    failure = await rpc.failure("eth_simulateV1", {"blockStateCalls": blocks, "validation": validation})
    assert failure.code == code, failure.message


async def test_a_validated_call_pays_its_fee(rpc):
    balance_of_sender = {C: {"code": "0x73" + A[2:] + "315f5260205ff3"}}
    paid = {"stateOverrides": RICH | balance_of_sender, "calls": [PAID]}
    free = {"blockOverrides": {"baseFeePerGas": "0x0"}, "calls": [{"to": C}]}
    first, second = await simulate(rpc, paid, free, validation=True)
    assert (
        int(second["calls"][0]["returnData"], 16)
        == 10**18 - 21_000 * int(first["baseFeePerGas"], 16)
        < 10**18
    )
