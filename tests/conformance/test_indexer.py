"""Ponder, unchanged, indexes the same history on ``noria dev`` and on anvil, and stores the same rows."""

import json
import os
import shutil
import time
import urllib.error
import urllib.request

import pytest
from eth_abi import encode

from benchmarks.baselines.peers import ROOT, run_anvil, run_noria, running
from benchmarks.rpc.client import hexed, result
from benchmarks.rpc.tools import CHAIN_OPTIONS, TOOLS
from noria.primitives.hashes import keccak256
from tests.contracts.compiler import compiled
from tests.rpc.evm import signed

pytestmark = pytest.mark.conformance

PROJECT = ROOT / "tests/peers/indexer/project"
MODULES = ROOT / "build/indexer/node_modules"
FRIEND = "0x" + "99" * 20
LIMIT_SECONDS = 120
GENESIS_TIME = 1_800_000_000
OPTIONS = (*CHAIN_OPTIONS, "--no-mining", "--hardfork", "osaka", "--gas-limit", "36000000")
FINAL_BLOCKS = 30
"""Ponder reads blocks of this age by their number and in ranges, and newer ones by their hash."""
OWN_FIELDS = {"hash", "parentHash", "stateRoot", "mixHash", "extraData", "size"}
"""The fields of a block that depend on the node's genesis, randomness and encoding."""


class History:
    """Sends the same signed transactions to any node, and mines them at the same times."""

    def __init__(self, node, account):
        self.node = node
        self.account = account
        result(node, "anvil_setCoinbase", "0x" + "cc" * 20)
        source = PROJECT / "Shop.vy"
        code = compiled(source.relative_to(ROOT), source.read_text())["bytecode"]
        (receipt,) = self.mine({"to": b"", "data": code})
        self.shop = receipt["contractAddress"]

    def mine(self, *transactions):
        nonce = int(result(self.node, "eth_getTransactionCount", hexed(self.account.address), "latest"), 16)
        for index, fields in enumerate(transactions):
            raw = signed(self.account, nonce + index, chainId=31337, gas=10**6, **fields)
            result(self.node, "eth_sendRawTransaction", hexed(raw))
        number = int(result(self.node, "eth_blockNumber"), 16) + 1
        # anvil's `evm_revert` does not restore the next base fee.
        result(self.node, "anvil_setNextBlockBaseFeePerGas", hex(10**9 + number))
        result(self.node, "evm_mine", GENESIS_TIME + 12 * number)
        receipts = result(self.node, "eth_getBlockReceipts", "latest")
        assert len(receipts) == len(transactions)
        return receipts

    def trade(self, item):
        """Mine two blocks with every kind of event."""
        (opened,) = self.mine(call(self.shop, "open()"))
        branch = "0x" + opened["logs"][0]["data"][-40:]
        receipts = self.mine(
            call(self.shop, "buy(string)", item, value=5),
            call(self.shop, "buy(string)", item),
            call(self.shop, "resell(address,string,address)", branch, item, FRIEND, value=400),
            {"to": bytes.fromhex(FRIEND[2:]), "value": 7},
        )
        assert [receipt["status"] for receipt in receipts] == ["0x1", "0x0", "0x1", "0x1"]


def call(to, signature, *arguments, value=0):
    types = [name for name in signature[:-1].partition("(")[2].split(",") if name]
    data = keccak256(signature.encode())[:4] + encode(types, arguments)
    return {"to": bytes.fromhex(to[2:]), "data": data, "value": value}


def run_ponder(history):
    def command(folder, port):
        shutil.copytree(PROJECT, folder, dirs_exist_ok=True)
        (folder / "node_modules").symlink_to(MODULES)
        variables = {
            "PATH": f"{TOOLS / 'node/bin'}{os.pathsep}{os.environ['PATH']}",
            "HOME": folder,
            "NODE_OPTIONS": "--require ./loopback.cjs",
            "PONDER_TELEMETRY_DISABLED": "1",
            "RPC_URL": history.node.url,
            "SHOP": history.shop,
            "FRIEND": FRIEND,
        }
        settings = [f"{name}={value}" for name, value in variables.items()]
        options = ["--schema", "shop", "--hostname", "127.0.0.1", "--port", str(port)]
        return ["env", "-i", *settings, "node_modules/.bin/ponder", "start", *options]

    return running("ponder", command)


def rows_at_head(ponder, node):
    """Wait until Ponder has indexed the node's head, and return its rows."""
    head = result(node, "eth_getBlockByNumber", "latest", False)["hash"]
    deadline = time.monotonic() + LIMIT_SECONDS
    while time.monotonic() < deadline:
        try:
            with urllib.request.urlopen(f"{ponder.url}/rows", timeout=LIMIT_SECONDS) as response:
                rows = json.load(response)
        except urllib.error.HTTPError as error:  # The table does not exist yet.
            error.close()
            rows = []
        except OSError:
            break
        if any(row["kind"] == "Each:block" and row["content"]["block"]["hash"] == head for row in rows):
            return rows
        time.sleep(0.3)
    pytest.fail(f"Ponder has not reached the head of {node.name}:\n{ponder.log.read_text()[-4_000:]}")


def index(run_node, account):
    """Return the rows of the past, after live blocks, and after a reorganisation."""
    with run_node([*OPTIONS, "--timestamp", str(GENESIS_TIME)]) as node:
        history = History(node, account)
        history.trade("old")
        for _ in range(FINAL_BLOCKS):
            history.mine()
        history.trade("recent")
        with run_ponder(history) as ponder:
            past = rows_at_head(ponder, node)
            snapshot = result(node, "evm_snapshot")
            history.trade("reverted")
            live = rows_at_head(ponder, node)
            assert result(node, "evm_revert", snapshot)
            history.mine()
            history.trade("final")
            return past, live, rows_at_head(ponder, node)


def comparable(row):
    block = {name: value for name, value in row["content"]["block"].items() if name not in OWN_FIELDS}
    return row | {"content": row["content"] | {"block": block}}


def with_geths_gas(row):
    """Correct anvil's outermost calls: `gas` lacks the intrinsic gas, and `gasUsed` is cumulative."""
    content = row["content"]
    if "trace" not in content or content["trace"]["from"] != content["transaction"]["from"]:
        return row
    gas = {"gas": content["transaction"]["gas"], "gasUsed": content["transactionReceipt"]["gasUsed"]}
    return row | {"content": content | {"trace": content["trace"] | gas}}


def items(rows):
    return [row["content"]["args"]["item"] for row in rows if row["kind"] == "Branch:Sold"]


def test_ponder_stores_the_same_rows(dev_keys):
    if not MODULES.exists():
        pytest.skip("Ponder is not installed: make conformance")
    ours, theirs = (index(run_node, dev_keys[0]) for run_node in (run_noria, run_anvil))
    assert [items(rows) for rows in ours] == [
        ["old", "recent"],
        ["old", "recent", "reverted"],
        ["old", "recent", "final"],
    ]
    assert len({row["kind"] for row in ours[-1]}) == 8, "each handler must store a row"
    for our_rows, their_rows in zip(ours, theirs, strict=True):
        assert [comparable(row) for row in our_rows] == [
            comparable(with_geths_gas(row)) for row in their_rows
        ]
