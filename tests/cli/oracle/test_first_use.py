"""A newcomer's first feed and a firm's signer, with real processes on ``noria dev``."""

import re
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from noria.oracle.sources.document import build_source
from noria.oracle.sources.file import write_source
from tests.cli.command import LIMIT_SECONDS, NORIA, assert_one_line_error, noria, noria_dev, rpc
from tests.node.free_ports import free_port
from tests.oracle.https import HttpsServer, Reply

REPOSITORY = Path(__file__).parents[3]
pytestmark = pytest.mark.slow


def run_line(line: str) -> subprocess.CompletedProcess[str]:
    program, *words = line.split()
    if program == "noria":
        return noria(*words)
    return subprocess.run(
        [sys.executable, *words], cwd=REPOSITORY, capture_output=True, text=True, timeout=LIMIT_SECONDS
    )


def test_a_contract_gets_a_price_until_it_is_too_old(tmp_path, monkeypatch):
    lines = [
        "noria oracle feed ETH-USD --signer me --max-age 5min",
        "noria oracle post ETH-USD 2400",
        "python examples/oracle/run.py read ETH-USD",
        "noria oracle list",
    ]
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    with noria_dev("--quiet") as node:
        monkeypatch.setenv("NORIA_NODE", node.url)
        opened, _, read, listed = outcomes = [run_line(line) for line in lines]
        assert [each.returncode for each in outcomes] == [0] * 4, outcomes
        assert "a loan of 18,000 dollars" in read.stdout
        for words in (opened.stdout, "2,400", "this one key can report any value"):
            assert words in listed.stdout
        assert "warning" not in listed.stdout

        rpc(node.url, "evm_increaseTime", 400)
        assert "too old, so reads revert" in run_line(lines[3]).stdout
        assert_one_line_error(run_line(lines[2]), 1, "OracleFeed: the last report is too old")
        assert "round 2" in run_line(lines[1]).stdout
        assert_one_line_error(run_line("python examples/oracle/run.py ask Berlin"), 1, "has no panel")


@contextmanager
def serving(file: Path):
    command = [*NORIA, "oracle", "serve", file, "--every", "1s"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def await_line(process, pattern: str) -> str:
    printed = ""
    for line in process.stdout:
        printed += line
        assert "hush" not in line
        if re.search(pattern, line):
            return line.strip()
    raise AssertionError(printed)


@pytest.mark.long
def test_a_signer_survives_outages_and_restarts_and_keeps_its_api_key(tmp_path, monkeypatch):
    file, options = tmp_path / "price.json", ("--quiet", "--dir", tmp_path / "chain")
    with ExitStack() as stack:
        node = stack.enter_context(noria_dev(*options, port=free_port()))
        api = stack.enter_context(HttpsServer(tmp_path, tls=False))
        monkeypatch.setenv("NORIA_NODE", node.url)
        page = {
            "url": f"http://127.0.0.1:{api.port}/p?key=hush",
            "path": "$.last",
            "headers": {"x-key": "hush"},
        }
        write_source(
            build_source({"title": "Copper", "returns": "number", "decimals": 2, "get": [page]}), file
        )
        api.pages["/p"] = {"last": 100}
        with serving(file) as signer:
            feed = await_line(signer, "^0x")
            await_line(signer, "round 1: 100")
            node.stop(signal.SIGKILL)
            await_line(signer, "no report")
            api.pages["/p"] = {"last": 200}
            stack.enter_context(noria_dev(*options, port=node.port))
            await_line(signer, "round 2: 200")

        api.pages["/p"] = Reply("", status=503)
        assert_one_line_error(noria("oracle", "serve", file), 1, f"--feed {feed}")
        with serving(file) as signer:
            await_line(signer, "no report.*503")
            api.pages["/p"] = {"last": 300}
            await_line(signer, "round 3: 300")
            signer.send_signal(signal.SIGINT)
            assert signer.wait(LIMIT_SECONDS) == 0

        assert api.requests[-1].headers["x-key"] == "hush"
        numbers = range(int(rpc(node.url, "eth_blockNumber"), 16) + 1)
        chain = str([rpc(node.url, "eth_getBlockByNumber", hex(number), True) for number in numbers])
        assert b"Copper".hex() in chain
        assert b"key=hush".hex() not in chain
