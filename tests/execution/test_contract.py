"""`Contract` encodes and decodes by the compiled ABIs."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import dataclass
from importlib import resources
from typing import Any

import pytest
from eth_abi.abi import encode
from eth_utils.abi import abi_to_signature, get_abi_output_types
from hypothesis import given
from hypothesis import strategies as st

from noria.execution.contract import (
    AttestationRegistry,
    Consensus,
    Contract,
    Court,
    Gateway,
    JobMarket,
    OracleHub,
    Settlement,
)
from noria.execution.system_contracts import artifact
from noria.primitives.hashes import function_selector, keccak256

ARTIFACTS = sorted(
    file.name.removesuffix(".json")
    for file in resources.files("noria.execution").joinpath("artifacts").iterdir()
    if file.name.endswith(".json")
)
ALICE, BOB, ROOT = b"\xa1" * 20, b"\xb0" * 20, b"\x07" * 32
PLACES = "(address,uint256,uint256,uint256,uint256)[]"


@dataclass(frozen=True)
class Log:
    address: bytes
    topics: tuple[bytes, ...]
    data: bytes


@dataclass(frozen=True)
class Sent:
    index: int
    sender: bytes
    chain: int
    to: bytes
    amount: int


SENT = Log(
    Gateway.address,
    (
        keccak256(b"Sent(uint256,address,uint256,address,uint256)"),
        (5).to_bytes(32),
        ALICE.rjust(32, b"\0"),
        BOB.rjust(32, b"\0"),
    ),
    encode(["uint256", "uint256"], [2, 900]),
)


@pytest.mark.parametrize("name", ARTIFACTS)
def test_one_contract_serves_every_fork(name: str) -> None:
    contract = Contract(name.partition(".")[0])
    entries: list[Any] = artifact(name).abi
    for abi in entries:
        if abi["type"] == "event":
            assert contract.topic(abi["name"]) == keccak256(abi_to_signature(abi).encode())
        elif abi["type"] == "function":
            function = contract.function(abi["name"], len(abi["inputs"]))
            assert function.selector == function_selector(abi_to_signature(abi))
            returned = tuple(each.replace("string", "bytes") for each in get_abi_output_types(abi))
            assert function.outputs.types == returned
            # Only `Settlement` calls `WorkLedger.credit`, whose answer differs between its overloads.
            if (contract.name, abi["name"]) != ("WorkLedger", "credit"):
                assert contract.function(abi["name"]).outputs.types == returned


def test_the_number_of_arguments_selects_an_overload() -> None:
    types = ["uint256", "uint256", "bytes32", "uint256", "uint256", "uint256", "uint256", "bytes", "bytes"]
    values = [1, 2, ROOT, 3, 4, 5, 6, b"voucher", b"approval"]
    for count in (8, 9):
        selector = function_selector(f"commit({','.join(types[:count])})")
        assert Settlement.encode("commit", *values[:count]) == selector + encode(
            types[:count], values[:count]
        )
    with pytest.raises(LookupError, match="Settlement has no function commit with 7 arguments"):
        Settlement.encode("commit", *values[:7])
    with pytest.raises(LookupError, match="Settlement has no function comit"):
        Settlement.decode("comit", b"")


def test_structs_decode_by_field_name_with_addresses_as_bytes() -> None:
    assert JobMarket.decode("places", encode([PLACES], [[(ALICE, 1, 2, 3, 4)]])) == [
        {"miner": ALICE, "price": 1, "cap": 2, "committed": 3, "next_index": 4}
    ]
    assert Consensus.decode("finality", encode(["uint256", "bytes32"] * 2, [9, ROOT, 8, ROOT])) == {
        "justified": {"epoch": 9, "root": ROOT},
        "finalised": {"epoch": 8, "root": ROOT},
    }


def test_a_string_is_bytes_and_need_not_be_text() -> None:
    call = OracleHub.encode("ask", ROOT, b"\xff", 7)
    assert call[:4] == function_selector("ask(bytes32,string,uint256)")
    assert OracleHub.decode_call("ask", call) == [ROOT, b"\xff", 7]
    assert OracleHub.decode_call("ask", bytes(4) + call[4:]) is None


@pytest.mark.parametrize(
    "answer",
    [
        b"",
        encode([PLACES], [[(ALICE, 1, 2, 3, 4)]])[:-1],
        encode(["uint256"] * 2, [32, 2**255]),
        encode(["uint256"] * 2, [2**255, 0]),
        encode(["uint256"] * 7, [32, 1, 2**160, 1, 2, 3, 4]),
    ],
    ids=["empty", "short", "length", "offset", "address"],
)
def test_a_malformed_answer_is_none(answer: bytes) -> None:
    assert JobMarket.decode("places", answer) is None


def test_an_integer_beyond_its_stored_width_is_malformed() -> None:
    types = ["uint8", "bytes32", "uint64", "uint256"]
    assert Court.decode("result", encode(types, [0, ROOT, 1, 255]))["seats"] == 255
    assert Court.decode("result", encode(types, [0, ROOT, 1, 256])) is None


@pytest.mark.long
@given(st.lists(st.sampled_from([0, 1, 32, 64, 384, 2**40, 2**63, 2**64, 2**256 - 1]), max_size=16))
def test_hostile_words_raise_nothing(words: list[int]) -> None:
    answer = b"".join(word.to_bytes(32) for word in words)
    assert isinstance(AttestationRegistry.decode("of", answer), dict | None)
    assert isinstance(OracleHub.decode("feed", answer), list | None)


def test_an_event_decodes_by_field_name() -> None:
    assert Gateway.decode_event(SENT, [Sent]) == Sent(5, ALICE, 2, BOB, 900)
    assert Gateway.decode_event(SENT, []) is None


@pytest.mark.parametrize(
    "log",
    [
        Log(ALICE, SENT.topics, SENT.data),
        Log(SENT.address, (), SENT.data),
        Log(SENT.address, (ROOT, *SENT.topics[1:]), SENT.data),
        Log(SENT.address, SENT.topics[:-1], SENT.data),
        Log(SENT.address, (*SENT.topics, ROOT), SENT.data),
        Log(SENT.address, (*SENT.topics[:-1], ROOT), SENT.data),
        Log(SENT.address, SENT.topics, SENT.data[:-1]),
    ],
)
def test_a_foreign_or_malformed_log_is_none(log: Log) -> None:
    assert Gateway.decode_event(log, [Sent]) is None


@pytest.mark.slow
def test_importing_reads_no_artifact() -> None:
    code = "from noria.execution import contract as c; print(c.system_contracts.artifact.cache_info().misses)"
    assert subprocess.check_output([sys.executable, "-c", code], timeout=120).strip() == b"0"
