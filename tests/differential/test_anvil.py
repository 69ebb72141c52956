"""Against anvil: the same signed transactions give the same receipts, state and answers."""

import os
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from benchmarks.baselines.peers import CHAIN_ID, Node, PeerMissing, anvil_program, run_anvil
from benchmarks.rpc.client import hexed, post, request, result
from benchmarks.rpc.traffic import erc20
from tests.cli.command import LIMIT_SECONDS, NORIA, READY
from tests.differential.assembly import assemble, deployment, word
from tests.differential.scenarios import SCENARIOS, SUPPLY, build_story, selector
from tests.differential.story import Story
from tests.forked import Forked

pytestmark = pytest.mark.long

FIRST_BASE_FEE = 875_000_000
"""Base fee of block 1 on our development chain, the child of an empty block at 1 gwei."""
GAS_LIMIT = "36000000"
ON_DEMAND = ("--block-time", "86400")
SAME_RECEIPT_FIELDS = (
    "transactionHash",
    "transactionIndex",
    "blockNumber",
    "type",
    "status",
    "from",
    "to",
    "contractAddress",
    "gasUsed",
    "cumulativeGasUsed",
    "effectiveGasPrice",
    "logsBloom",
)
SAME_LOG_FIELDS = ("address", "topics", "data", "logIndex", "transactionHash", "transactionIndex", "removed")


@pytest.fixture(scope="module", autouse=True)
def _peer_is_installed() -> None:
    try:
        anvil_program()
    except PeerMissing as missing:
        pytest.skip(str(missing))


@contextmanager
def forked_noria(folder: Path, *options: str) -> Iterator[Node]:
    words = ["dev", "--quiet", "--port", 0, "--chain-id", CHAIN_ID, *options]
    out, err = folder / "out", folder / "err"
    process = Forked([*NORIA, *words], out, err, cwd=folder, env=os.environ)
    try:
        end = time.monotonic() + LIMIT_SECONDS
        while not (ready := READY.search(out.read_text())):
            assert process.poll() is None, err.read_text()
            assert time.monotonic() < end, "noria dev does not listen"
            time.sleep(0.02)
        yield Node("noria", "127.0.0.1", int(ready[2]), process.pid, err)
    finally:
        process.send_signal(signal.SIGTERM)
        try:
            process.wait()
        finally:
            process.kill()


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[tuple[Node, Node]]:
    """A fresh Noria node and a fresh anvil with the same rules and fees. Both mine on request."""
    options = ("--hardfork", "osaka", "--no-mining", "--block-base-fee-per-gas", str(FIRST_BASE_FEE))
    with (
        forked_noria(tmp_path, *ON_DEMAND, "--gas-limit", GAS_LIMIT) as ours,
        run_anvil([*options, "--gas-limit", GAS_LIMIT]) as theirs,
    ):
        yield ours, theirs


def mine(node: Node, raws: Sequence[bytes]) -> list[dict[str, Any]]:
    """Send transactions, make one block, and return its receipts."""
    answers = post(node, [request("eth_sendRawTransaction", hexed(raw), id=i) for i, raw in enumerate(raws)])
    assert [answer for answer in answers if "error" in answer] == [], node.name
    result(node, "evm_mine")
    receipts = result(node, "eth_getBlockReceipts", "latest")
    assert len(receipts) == len(raws), node.name
    return list(receipts)


def comparable(receipt: dict[str, Any]) -> dict[str, Any]:
    """The part of a receipt that does not depend on whose block it is in."""
    fields = {name: lowered(receipt.get(name)) for name in SAME_RECEIPT_FIELDS}
    logs = [{name: lowered(log.get(name)) for name in SAME_LOG_FIELDS} for log in receipt["logs"]]
    return fields | {"logs": logs}


def lowered(value: Any) -> Any:
    return value.lower() if isinstance(value, str) else value


def account(node: Node, address: bytes) -> dict[str, Any]:
    """An account as a node reports it."""
    calls = {
        "balance": ("eth_getBalance", hexed(address), "latest"),
        "nonce": ("eth_getTransactionCount", hexed(address), "latest"),
        "code": ("eth_getCode", hexed(address), "latest"),
    } | {f"slot {slot}": ("eth_getStorageAt", hexed(address), hex(slot), "latest") for slot in range(10)}
    return {name: result(node, *call) for name, call in calls.items()}


@pytest.mark.sampled(2)
@pytest.mark.parametrize("name", SCENARIOS)
def test_same_receipts_and_accounts(name: str, nodes: tuple[Node, Node]) -> None:
    ours, theirs = nodes
    story = build_story(name)
    for raws in story.finished():
        got, expected = mine(ours, raws), mine(theirs, raws)
        assert [comparable(each) for each in got] == [comparable(each) for each in expected]
    for address in sorted(story.watched):
        assert account(ours, address) == account(theirs, address), address.hex()


def outcome(node: Node, method: str, *params: object) -> Any:
    """The part of a response that clients use: the result, or the error's code and data."""
    answer = post(node, request(method, *params))
    if "error" in answer:
        return {"code": answer["error"]["code"], "data": answer["error"].get("data")}
    return lowered(answer["result"])


def test_same_answers_to_calls_and_estimates(nodes: tuple[Node, Node]) -> None:
    story = Story()
    contract = story.deploy(0, erc20().init_code + word(SUPPLY), gas=2_000_000)
    reverting = story.deploy(0, deployment(assemble("0x1234 PUSH0 MSTORE 32 PUSH0 REVERT")))
    for raws in story.finished():
        for node in nodes:
            mine(node, raws)
    owner, other = hexed(story.address(0)), hexed(story.address(1))

    def token(signature: str, *arguments: int | bytes, sender: str = owner) -> dict[str, str]:
        data = selector(signature) + b"".join(map(word, arguments))
        return {"from": sender, "to": hexed(contract), "data": hexed(data)}

    pay = "transfer(address,uint256)"
    requests = [
        token("balanceOf(address)", story.address(0)),
        token("balanceOf(address)", story.address(1)),
        token("totalSupply()"),
        token(pay, story.address(1), 5),
        token(pay, story.address(1), 5, sender=other),
        token("nonsense()"),
        {"from": owner, "to": other, "value": "0x1"},
        {"from": owner, "to": hexed(reverting)},
        {"from": owner, "data": hexed(deployment(b"\x00"))},
    ]
    ours, theirs = nodes
    for call in requests:
        for method in ("eth_call", "eth_estimateGas"):
            got, expected = outcome(ours, method, call, "latest"), outcome(theirs, method, call, "latest")
            if method == "eth_estimateGas" and isinstance(got, str) and isinstance(expected, str):
                # Both search, and may stop at different distances from the least amount.
                assert abs(int(got, 16) - int(expected, 16)) <= int(expected, 16) // 50, call
            else:
                assert got == expected, (method, call)


def test_same_traces(nodes: tuple[Node, Node]) -> None:
    story = Story()
    token = story.deploy(0, erc20().init_code + word(SUPPLY), gas=2_000_000)
    call = {"from": hexed(story.address(0)), "to": hexed(token), "gas": "0x30000"}
    call["data"] = hexed(selector("transfer(address,uint256)") + word(5) + word(0))
    for node in nodes:
        for raws in story.finished():
            mine(node, raws)

    def traces(**options: Any) -> list[Any]:
        return [result(node, "debug_traceCall", call, "latest", options) for node in nodes]

    fields = ("pc", "op", "gas", "gasCost", "depth", "stack")
    ours, theirs = ([[step[name] for name in fields] for step in trace["structLogs"]] for trace in traces())
    assert ours == theirs
    assert len(ours) > 20
    ours, theirs = (trace[hexed(token)] for trace in traces(tracer="prestateTracer"))
    assert ours == theirs


@pytest.mark.parametrize("direction", [1, -1], ids=["to anvil", "from anvil"])
def test_dumps_load_into_the_other_node(nodes: tuple[Node, Node], direction: int) -> None:
    source, target = nodes[::direction]
    story = Story()
    token = story.deploy(0, erc20().init_code + word(SUPPLY), gas=2_000_000)
    for raws in story.finished():
        mine(source, raws)
    assert result(target, "anvil_loadState", result(source, "anvil_dumpState")) is True
    assert account(target, token) == account(source, token)
    assert account(target, token)["code"] != "0x"
