"""The gas of Chainlink's unmodified ``OCR2Aggregator`` on Noria's EVM.

Its compiled code comes from the Go module libocr, pinned by version and checksum.
"""

from __future__ import annotations

import json
import re
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

from eth_abi.abi import encode

from benchmarks.baselines.peers import PeerMissing
from benchmarks.rpc.client import NodeFailed, hexed
from benchmarks.rpc.traffic import TRANSFER_GAS, address, created_address, key, sign_fee_market, word
from noria._core import BlockAttributes, CallResult, Engine, decode_transaction, keccak256, sign_digest
from noria.bindings.market.calls import call_data
from noria.execution.spec.chain_spec import dev_spec

MODULE: Final = "github.com/smartcontractkit/libocr@v0.0.0-20260810200708-618b5bf7f342"
CHECKSUM: Final = "h1:pEcgcjTGA83MzpqbTbyIg9AJrOs62s77SooDdJGIg9w="
PRICE: Final = 3_000 * 10**8
SELECTOR_GAS: Final = 64
SENDER: Final = key("ocr2", 0)
AGGREGATOR: Final = created_address(address(SENDER), 0)


class Ocr2Gas(NamedTuple):
    """Gas of a paid report, of the same report sent again, and of the code of ``latestRoundData``."""

    report: int
    late: int
    read: int


def aggregator_code() -> bytes:
    """Return the creation code, or raise `PeerMissing`."""
    try:
        command = ["go", "mod", "download", "-json", MODULE]
        module = json.loads(subprocess.run(command, capture_output=True, timeout=30, check=True).stdout)
    except (OSError, subprocess.SubprocessError):
        raise PeerMissing(f"`go mod download {MODULE}` failed: install Go and run it") from None
    if module["Sum"] != CHECKSUM:
        raise PeerMissing(f"{MODULE} has the checksum {module['Sum']}, not {CHECKSUM}")
    bindings = Path(module["Dir"], "gethwrappers2/ocr2aggregator/ocr2aggregator.go").read_text()
    (code,) = re.findall(r'var OCR2AggregatorMetaData .*\n.*\n\s*Bin: "0x(\w+)"', bindings)
    return bytes.fromhex(code)


def measure_ocr2(code: bytes, oracles: int) -> Ocr2Gas:
    """Measure the third report of 3f + 1 oracles, with 2f + 1 values and f + 1 signatures."""
    faulty, keys = (oracles - 1) // 3, [key("ocr2", index) for index in range(oracles)]
    members, nobody, highest = [address(each) for each in keys], bytes(20), 2**191 - 1
    spec = dev_spec(members, 1_750_000_000).engine_json()
    with tempfile.TemporaryDirectory() as folder, closing(Engine(folder, spec, sync=False)) as engine:
        types = ["address", "int192", "int192", "address", "address", "uint8", "string"]
        transact(engine, code + encode(types, [nobody, 0, highest, nobody, nobody, 8, "ETH / USD"]), to=None)
        transact(engine, call_data("setBilling(uint32,uint32,uint32,uint32,uint24)", 1000, 10, 1, 1, 20_000))
        limits = b"\x01" + bytes(24) + highest.to_bytes(24)
        signature = "setConfig(address[],address[],uint8,bytes,uint64,bytes)"
        transact(engine, call_data(signature, members, members, faulty, limits, 1, b""))
        digest = view(engine, "latestConfigDetails()").output[64:]
        for number in (1, 2, 3):
            data = transmission(digest, number, engine.head.timestamp, keys[: faulty + 1])
            report = transact(engine, data)
        read = view(engine, "latestRoundData()")
        if read.output[:64] != word(3) + word(PRICE + faulty):
            raise NodeFailed("OCR2 does not return the median of its last report")
        late = transact(engine, data, succeeds=False)
    return Ocr2Gas(report, late, read.gas_used - TRANSFER_GAS - SELECTOR_GAS)


def transmission(digest: bytes, number: int, time: int, keys: list[bytes]) -> bytes:
    observers = range(2 * len(keys) - 1)
    values = [PRICE + each for each in observers]
    report = encode(["uint32", "bytes32", "int192[]", "int192"], [time, bytes(observers), values, 10**20])
    context = [digest, word(number), keccak256(word(number))]
    signed = [sign_digest(each, keccak256(keccak256(report) + b"".join(context))) for each in keys]
    parts = [each[:32] for each in signed], [each[32:64] for each in signed], bytes(s[64] for s in signed)
    return call_data("transmit(bytes32[3],bytes,bytes32[],bytes32[],bytes32)", context, report, *parts)


def transact(engine: Engine, data: bytes, to: bytes | None = AGGREGATOR, *, succeeds: bool = True) -> int:
    """Run a transaction in a block of its own, and return its gas."""
    head = engine.head
    raw = sign_fee_market(
        SENDER, chain_id=engine.chain_id, nonce=head.number, to=to, gas_limit=8_000_000, data=data
    )
    attributes = BlockAttributes(
        timestamp=head.timestamp + 60,
        fee_recipient=bytes(20),
        prev_randao=head.hash,
        parent_beacon_block_root=head.hash,
        gas_limit=head.gas_limit,
        system_calls=(),
    )
    engine.commit(engine.build(head.hash, attributes, [decode_transaction(raw)]), make_head=True)
    receipt = engine.receipt_json(engine.head.hash, 0)
    if receipt is None or json.loads(receipt)["status"] != hex(succeeds):
        raise NodeFailed(f"OCR2's call {hexed(data[:4])} did not {'succeed' if succeeds else 'revert'}")
    return engine.head.gas_used


def view(engine: Engine, signature: str) -> CallResult:
    request = {"to": hexed(AGGREGATOR), "data": hexed(call_data(signature))}
    return engine.call(engine.head.hash, json.dumps(request).encode(), gas_cap=1_000_000)
