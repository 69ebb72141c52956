"""The JSON-RPC client with valid and invalid answers."""

import asyncio
import re
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest
from websockets.asyncio.server import serve

from noria.account.providers import node_socket
from noria.account.providers.node_errors import CallFailed, NodeUnreachable
from noria.account.providers.node_url import InvalidUrl
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import CallReverted, ChainAccessError, NotANode, TransactionRefused
from noria.primitives.hashes import keccak256
from noria.primitives.types import Address, Hash32
from tests.account.providers.scripted_node import HEADER, NONSENSE, SILENT, Node, Refusal
from tests.node.free_ports import free_port

WHO = Address(b"\2" * 20)
RECEIPT = {
    "transactionHash": "0x" + "44" * 32,
    "blockNumber": "0x5",
    "blockHash": "0x" + "22" * 32,
    "status": "0x1",
    "gasUsed": "0x10",
    "effectiveGasPrice": "0x3",
    "logs": [
        {
            "address": "0x" + "02" * 20,
            "topics": ["0x" + "55" * 32],
            "data": "0x01",
            "blockNumber": "0x5",
            "transactionHash": "0x" + "44" * 32,
        }
    ],
}


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    made = Node()
    async with serve(made.handle, "127.0.0.1", 0) as server:
        made.server = server
        yield made


@pytest.fixture
async def access(node: Node) -> AsyncIterator[RpcAccess]:
    async with RpcAccess(node.url) as access:
        yield access


async def test_chain_facts(access: RpcAccess) -> None:
    assert access.chain_id == 31337
    assert access.genesis_root == Hash32(b"\x11" * 32)
    assert access.facts.number("unit_fuel_max") == 100
    assert access.facts.programs == {"python": b"\x33" * 32}
    with pytest.raises(NotANode, match="older"):
        access.facts.number("unknown")


async def test_reading(node: Node, access: RpcAccess) -> None:
    node.answers |= {
        "eth_getBalance": "0x10",
        "eth_getTransactionCount": "0x2",
        "eth_maxPriorityFeePerGas": "0x3",
        "eth_call": "0x0102",
        "eth_estimateGas": "0x5208",
        "eth_getTransactionReceipt": RECEIPT,
        "eth_getLogs": RECEIPT["logs"],
        "noria_contact": {"peer": "12D3", "addresses": ["/ip4/127.0.0.1/tcp/1"]},
    }
    head = await access.head()
    assert (head.number, head.timestamp, head.base_fee) == (5, 100, 7)
    assert await access.finalised_number() == 5
    assert (await access.balance(WHO), await access.nonce(WHO), await access.tip()) == (16, 2, 3)
    assert await access.final_nonce(WHO) == 2
    assert node.asked[-1:] == [("eth_getTransactionCount", ["0x" + "02" * 20, "finalized"])]
    assert await access.call(WHO, b"\1", sender=WHO, value=5) == b"\1\2"
    assert node.asked[-1][1][0] == {
        "from": "0x" + "02" * 20,
        "to": "0x" + "02" * 20,
        "data": "0x01",
        "value": "0x5",
    }
    assert await access.estimate_gas(WHO, WHO, b"", 0) == 21_000
    result = await access.result(Hash32(b"\x44" * 32))
    assert result is not None
    assert (result.ok, result.gas_used, result.fee, result.block_number) == (True, 16, 48, 5)
    [log] = await access.logs([WHO], [[Hash32(b"\x55" * 32)], None], 1, 5)
    assert (log, log.data) == (result.logs[0], b"\1")
    contact = await access.contact(WHO)
    assert contact is not None
    assert contact.peer == "12D3"
    node.answers |= {"eth_getTransactionReceipt": None, "noria_contact": None}
    assert await access.result(Hash32(bytes(32))) is None
    assert await access.contact(WHO) is None


async def test_heads_are_reported(node: Node, access: RpcAccess) -> None:
    assert (await access.wait_head(4, 1.0)).number == 5
    waiting = asyncio.ensure_future(access.wait_head(5, 10.0))
    await asyncio.sleep(0)
    while not any(method == "eth_getBlockByNumber" for method, _ in node.asked):
        await asyncio.sleep(0.01)
    await node.tell_head(6)
    assert (await waiting).number == 6
    assert (await access.wait_head(9, 0.05)).number == 5, "what it is when the time is up"


async def test_an_answer_does_not_hide_a_head_that_was_announced_meanwhile(
    node: Node, access: RpcAccess, monkeypatch: pytest.MonkeyPatch
) -> None:
    await access.head()
    ask = access.ask

    async def ask_and_hear_of_a_block(*arguments: Any, **options: Any) -> Any:
        answer = await ask(*arguments, **options)
        await node.tell_head(6)
        await access.wait_head(5, 10.0)
        return answer

    with monkeypatch.context() as patch:
        patch.setattr(access, "ask", ask_and_hear_of_a_block)
        assert (await access.head()).number == 5
    assert (await access.wait_head(5, 0.05)).number == 6


async def test_sending(node: Node, access: RpcAccess) -> None:
    node.answers["eth_sendRawTransaction"] = "0x" + "66" * 32
    assert await access.send(b"raw") == b"\x66" * 32
    node.answers["eth_sendRawTransaction"] = Refusal(-32000, "already known")
    assert await access.send(b"raw") == keccak256(b"raw")
    node.answers["eth_sendRawTransaction"] = Refusal(-32000, "nonce too low")
    with pytest.raises(TransactionRefused, match="nonce too low"):
        await access.send(b"raw")


async def test_refusals(node: Node, access: RpcAccess) -> None:
    node.answers["eth_call"] = Refusal(3, "execution reverted: JobMarket: no")
    with pytest.raises(CallReverted, match="JobMarket: no"):
        await access.call(WHO, b"")
    node.answers["eth_call"] = Refusal(-32000, "busy")
    with pytest.raises(CallFailed, match="refused eth_call: busy"):
        await access.call(WHO, b"")
    with pytest.raises(CallFailed, match="no such method"):
        await access.tip()


@pytest.mark.parametrize(
    ("code", "message", "is_final"),
    [
        (-32000, "insufficient funds for gas * price + value: address 0x1 have 0 want 1", True),  # geth
        (-32003, "Insufficient funds for gas * price + value", True),  # anvil
        (-32000, "Sender doesn't have enough funds to send tx", True),  # hardhat
        (-32004, "Upfront cost exceeds account balance", True),  # besu
        (-32603, "nonce too low", True),
        (-32000, "gas required exceeds allowance (0)", True),
        (-32000, "transaction underpriced", True),
        (-32601, "the method eth_x does not exist/is not available: not found", True),
        (-32602, "invalid argument 0", True),
        (-32000, "header not found", False),
        (-32000, "txpool is full", False),
        (-32000, "transaction indexing is in progress", False),
        (-32000, "execution timed out", False),
        (-32005, "daily request count exceeded", False),
        (-32603, "internal error", False),
    ],
)
async def test_which_refusals_are_final(
    node: Node, access: RpcAccess, code: int, message: str, is_final: bool
) -> None:
    node.answers |= {
        "eth_estimateGas": Refusal(code, message),
        "eth_sendRawTransaction": Refusal(code, message),
    }
    with pytest.raises(CallFailed) as refused:
        await access.estimate_gas(WHO, WHO, b"", 5)
    assert refused.value.is_final is is_final
    with pytest.raises(TransactionRefused if is_final else CallFailed, match=re.escape(message)):
        await access.send(b"raw")


@pytest.mark.parametrize(
    ("code", "message"),
    [(-32000, "execution reverted"), (-32603, "VM Exception while processing: reverted with reason 'no'")],
)
async def test_reverts_of_other_nodes(node: Node, access: RpcAccess, code: int, message: str) -> None:
    node.answers["eth_call"] = Refusal(code, message)
    with pytest.raises(CallReverted, match="reverted"):
        await access.call(WHO, b"")


Ask = Callable[[RpcAccess], Any]


@pytest.mark.parametrize(
    ("method", "answer", "ask"),
    [
        ("eth_getBalance", "16", lambda a: a.balance(WHO)),
        ("eth_getBalance", 16, lambda a: a.balance(WHO)),
        ("eth_getBalance", "0x" + "f" * 65, lambda a: a.balance(WHO)),
        ("eth_call", "0x1", lambda a: a.call(WHO, b"")),
        ("eth_getBlockByNumber", {**HEADER, "hash": "0x22"}, lambda a: a.head()),
        ("eth_getBlockByNumber", None, lambda a: a.head()),
        ("eth_getTransactionReceipt", {}, lambda a: a.result(Hash32(bytes(32)))),
        ("noria_contact", {"peer": 5, "addresses": []}, lambda a: a.contact(WHO)),
    ],
)
async def test_invalid_answers(node: Node, access: RpcAccess, method: str, answer: object, ask: Ask) -> None:
    node.answers[method] = answer
    with pytest.raises(NotANode):
        await ask(access)


async def test_a_connection_that_breaks_is_made_again(node: Node, access: RpcAccess) -> None:
    node.answers["eth_call"] = SILENT
    calling = asyncio.ensure_future(access.call(WHO, b""))
    while not any(method == "eth_call" for method, _ in node.asked):
        await asyncio.sleep(0.01)
    await node.connections[-1].close()
    with pytest.raises(NodeUnreachable):
        await calling
    node.answers["eth_call"] = "0x"
    assert await access.call(WHO, b"") == b""
    assert len(node.connections) == 2


@pytest.mark.parametrize("fate", ["stays", "ends", "falls silent"])
async def test_a_call_after_a_pause_survives_a_connection_that_ended_unnoticed(
    node: Node, access: RpcAccess, monkeypatch: pytest.MonkeyPatch, fate: str
) -> None:
    node.answers["eth_call"] = "0x"
    assert await access.call(WHO, b"") == b""
    monkeypatch.setattr(node_socket, "IDLE_SECONDS", 0)
    first = node.connections[0].transport
    if fate == "ends":
        first.abort()
    elif fate == "falls silent":
        monkeypatch.setattr(node_socket, "PROBE_SECONDS", 0.01)
        first.pause_reading()
    assert await access.call(WHO, b"") == b""
    assert len(node.connections) == (1 if fate == "stays" else 2)
    first.abort()


async def test_nonsense_ends_the_connection(node: Node, access: RpcAccess) -> None:
    node.answers["eth_call"] = NONSENSE
    with pytest.raises(NotANode, match="JSON-RPC"):
        await access.call(WHO, b"")


async def test_an_unreachable_node() -> None:
    access = RpcAccess(f"http://127.0.0.1:{free_port()}")
    with pytest.raises(NodeUnreachable, match="cannot reach a node"):
        await access.start()
    with pytest.raises(ChainAccessError, match="not been started"):
        _ = access.chain_id
    await access.close()
    with pytest.raises(InvalidUrl):
        RpcAccess("nothing")
