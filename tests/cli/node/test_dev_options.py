"""``noria dev`` honours or refuses anvil's options, and starts where address space is scarce."""

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from noria.oracle.sources.file import read_source
from tests.cli.command import assert_one_line_error, file_with, noria, noria_dev, rpc
from tests.oracle.https import HttpsServer

pytestmark = pytest.mark.slow

STRANGER = "0x" + "99" * 20


def deploy(url, size, **fields):
    """Deploy a contract of this size from init code that is longer still, and return the receipt."""
    data = f"0x62{size:06x}5ff3" + "00" * size
    return rpc(url, "eth_sendTransactionSync", {"data": data, **fields})


@pytest.mark.long
def test_a_command_line_of_anvil():
    line = "-a 2 --balance 5 --timestamp 1000 --hardfork Prague --auto-impersonate --base-fee 0 --gas-price 0"
    with noria_dev(*line.split(), "--gas-limit", "1000000", "--steps-tracing", "--silent") as node:
        _, account = rpc(node.url, "eth_accounts")
        for _ in range(2):
            assert int(rpc(node.url, "eth_getBalance", account), 16) == 5 * 10**18
            # This fills the block, which would raise any other base fee.
            rpc(node.url, "eth_sendTransaction", {"from": STRANGER, "data": "0xfe", "gas": hex(10**6)})
            first, head = (rpc(node.url, "eth_getBlockByNumber", tag, False) for tag in ("0x0", "latest"))
            assert (first["timestamp"], first["baseFeePerGas"]) == (hex(1000), "0x0")
            assert (head["number"], rpc(node.url, "eth_gasPrice")) == ("0x1", "0x0")
            assert 1000 < int(head["timestamp"], 16) < 1600
            assert rpc(node.url, "anvil_nodeInfo")["hardFork"] == "Prague"
            rpc(node.url, "anvil_reset")


@pytest.mark.long
def test_contracts_of_any_size():
    with noria_dev("--disable-code-size-limit", "--disable-block-gas-limit") as node:
        receipt = deploy(node.url, 300_000)
        assert len(rpc(node.url, "eth_getCode", receipt["contractAddress"])) == 2 + 2 * 300_000


@pytest.mark.long
def test_a_stored_chain_keeps_its_rules_outside_its_specification(tmp_path):
    with noria_dev("--dir", tmp_path, "--code-size-limit", "30000", "--base-fee", "7") as node:
        receipt = deploy(node.url, 30_000)
        assert rpc(node.url, "eth_getBlockByNumber", "0x1", False)["baseFeePerGas"] == "0x7"
    assert json.loads((tmp_path / "chain.json").read_text())["base_fee_per_gas"] == 10**9
    with noria_dev("--dir", tmp_path) as node:
        assert "error" not in rpc(node.url, "trace_transaction", receipt["transactionHash"])[0]
        assert deploy(node.url, 30_001, gas=hex(9_000_000))["status"] == "0x0"
    outcome = noria("dev", "-p", "0", "--dir", tmp_path, "--code-size-limit", "40000")
    assert_one_line_error(outcome, 1, "another code size limit")


@pytest.mark.long
def test_a_state_file_lasts_from_run_to_run(tmp_path):
    # Under `nohup`, the node inherits the order to ignore a closed terminal.
    hang_up = signal.SIGTERM if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN else signal.SIGHUP
    for before, ending in (("0x0", hang_up), ("0x5", signal.SIGTERM)):
        with noria_dev("--state", tmp_path) as node:
            assert rpc(node.url, "eth_getBalance", STRANGER) == before
            rpc(node.url, "anvil_setBalance", STRANGER, "0x5")
            assert node.stop(ending)[0] == 0
    file = tmp_path / "state.json"
    file.write_text(text := json.dumps(json.loads(file.read_text()) | {"transactions": [{}]}))
    assert_one_line_error(noria("dev", "-q", "-p", "0", "--state", file), 1, "would lose")
    assert file.read_text() == text


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("--hardfork london", "cancun, prague, osaka"),
        ("--order fifo", "omit --order"),
        ("--mixed-mining", "--mixed-mining"),
        ("--code-size-limit 5 --disable-code-size-limit", "exclude each other"),
        ("-f 127.0.0.1:1 -f 127.0.0.1:1", "exclude each other"),
        ("-f 127.0.0.1:1 --timestamp 5", "omit --timestamp"),
        ("-f 127.0.0.1:1 --fork-transaction-hash 0x12", "64 hexadecimal digits"),
        ("-f 127.0.0.1:1 --fork-header secret", "Name: value"),
    ],
)
def test_an_option_that_cannot_be_honoured_is_refused(line, words):
    assert_one_line_error(noria("dev", "-p", "0", *line.split()), 2, words)


@pytest.mark.long
@pytest.mark.parametrize("gibibytes", [4, 512])
def test_stores_share_a_scarce_address_space(tmp_path, gibibytes):
    program = f"""
import resource
resource.setrlimit(resource.RLIMIT_AS, ({gibibytes} << 30,) * 2)
from noria._core import Engine
from noria.execution.spec.chain_spec import dev_spec
stores = [Engine(name, dev_spec([], 0).engine_json(), max_bytes=4 << 40) for name in "abc"]
print([store.max_bytes for store in stores])
"""
    sizes = json.loads(subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, timeout=120))
    assert gibibytes << 25 <= min(sizes) <= max(sizes) <= gibibytes << 29


@pytest.mark.long
def test_the_sandbox_names_a_limit_that_is_too_low():
    program = """
import resource
resource.setrlimit(resource.RLIMIT_AS, (4 << 30,) * 2)
from noria import LocalExecutor
with LocalExecutor(1) as executor:
    print(executor.submit(abs, -1).exception())
"""
    assert "raise `ulimit -v`" in subprocess.check_output(
        [sys.executable, "-c", program], text=True, timeout=120
    )


@pytest.mark.long
def test_the_stand_in_answers_the_commands_and_refuses_feeds(tmp_path, dev_keys):
    source = Path(__file__).parents[3] / "examples/oracle/weather.json"
    key = file_with(tmp_path / "key", dev_keys[0].private_key.hex())
    with HttpsServer(tmp_path, ["weather.test"]) as site:
        site.pages["/now"] = b'{"celsius": -3.5}'
        host = f"weather.test=127.0.0.1:{site.port}"
        options = ("--oracle", "--source", source, "--oracle-host", host, "--oracle-roots", site.roots)
        with noria_dev("--quiet", *options) as node:
            assert node.lines[0].split() == ["Source", f"0x{read_source(source).name.hex()}", str(source)]
            assert site.requests == []
            common = (source, "--arg", "city=Oslo", "--node", node.url, "--host", host, "--root", site.roots)
            common += ("--private-key-file", key)
            asked = noria("oracle", "ask", *common)
            assert asked.stdout.strip() == "-3.5", asked
            assert "its log gives the cause" in noria("oracle", "explain", "1", "--node", node.url).stdout
            opened = noria("oracle", "feed", *common, "--panel", "--fund", "1 NOR")
            assert_one_line_error(opened, 1, "serves no feeds")
            assert node.stop() == (0, "", "")


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "words"),
    [
        (["--source", "rain.json"], "add --oracle"),
        (["--oracle", "--source", "missing.json"], "cannot read missing.json"),
        (["--oracle", "--oracle-host", "api.test"], "cannot map"),
    ],
)
def test_wrong_options_of_the_stand_in_are_named(options, words):
    assert_one_line_error(noria("dev", "--port", "0", *options), 2, words)
