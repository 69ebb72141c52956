"""Hardhat, viem, ethers and Foundry, unchanged. Running on anvil shows that the tests expect its behaviour.

Tests with `node` need development methods. Those with `chain` run on every kind of chain.
"""

import json
import os
import shutil
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from benchmarks.baselines.peers import ROOT, PeerMissing, run_anvil, run_noria
from benchmarks.rpc.client import result
from benchmarks.rpc.tools import CHAIN_OPTIONS, Project
from noria.execution.dev.contracts import MULTICALL3, well_known_contracts
from noria.operate.examples import copy_example
from noria.work.folders import cache_folder
from tests.cli.command import hex_strings, noria_dev
from tests.client.runtime import python_runtime
from tests.conformance.chains import CHAINS
from tests.oracle.https import HttpsServer

pytestmark = pytest.mark.conformance

OTHER = "0x" + "99" * 20
ROUNDS = 20 * int(os.environ.get("NORIA_CASES", "1"))
ROUNDS_SECONDS = 240 + 10 * ROUNDS
ANVIL_FAILS = {
    "the receipt exists when sending returns": "it answers before it has mined",
    "multicall": "it has no Multicall3",
    "votes": "its estimate does not cover a later block",
    "uniswap": "its estimate does not cover a later second",
    "rollback": "it refuses viem's hexadecimal number",
    "setChainId": "it refuses viem's hexadecimal number",
    "setPrevRandao": "it lacks the method",
    "dropTransaction": "it returns no boolean",
}
"""The tests that anvil may fail, with the reasons."""


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    try:
        return Project.create(tmp_path_factory.mktemp("project"))
    except PeerMissing as missing:
        pytest.skip(str(missing))


@pytest.fixture(params=[run_noria, run_anvil], ids=["noria", "anvil"])
def node(request, tmp_path, monkeypatch):
    for variable in ("NORIA_CACHE", "HOME"):
        monkeypatch.setenv(variable, str(tmp_path))
    with request.param(CHAIN_OPTIONS) as running:
        yield running


@pytest.fixture(scope="module", params=CHAINS)
def chain(request, tmp_path_factory):
    with CHAINS[request.param](tmp_path_factory.mktemp("chain")) as running:
        yield running


@pytest.fixture(scope="module")
def applications(project):
    """The project with OpenZeppelin's contracts, which take too long to compile for every benchmark."""
    shutil.copytree(ROOT / "tests/peers/tools/applications", project.folder / "applications")
    project.run("forge", "build", "--optimize", "--out", "applications/out", "applications/Club.sol")
    return replace(project, limit_seconds=ROUNDS_SECONDS)


def check(report, node, count):
    excused = ANVIL_FAILS.keys() if node.name == "anvil" else set()
    assert set(report.failed) <= excused, report.text
    assert len(report.passed) + len(report.failed) == count, report.text


@pytest.mark.parametrize("mode", ["anvil", "hardhat"])
def test_viem(project, node, mode):
    if (node.name, mode) == ("anvil", "hardhat"):
        pytest.skip("anvil has only some of its methods under Hardhat's names")
    with run_noria(CHAIN_OPTIONS) as origin:
        for _ in range(3):
            result(origin, "eth_sendTransaction", {"to": OTHER, "value": "0x1"})
        report = project.test("viem.js", node.url, VIEM_MODE=mode, ORIGIN_URL=origin.url)
    check(report, node, 18)


def test_hardhats_helpers(project, node):
    check(project.test("test/helpers.js", node.url), node, 11)


def test_hardhats_test_runner(project):
    with run_noria() as node:
        assert "11 passing" in project.run("hardhat", "test", "nodejs", RPC_URL=node.url)


@pytest.mark.timeout(2 * ROUNDS_SECONDS)
@pytest.mark.parametrize("name", ["votes", "uniswap", "governor", "proxy", "safe", "ethers", "multicall"])
def test_an_application(applications, chain, name, request):
    if chain.name == "anvil" and name in ANVIL_FAILS:
        request.applymarker(pytest.mark.xfail(reason=ANVIL_FAILS[name], strict=False))
    variables = {"RPC_URL": chain.url, "PRIVATE_KEY": chain.funded_key(), "ROUNDS": str(ROUNDS)}
    applications.run("node", f"applications/{name}.js", **variables)


def test_ignition(project, chain):
    command = ("hardhat", "ignition", "deploy", "ignition/modules/Both.js", "--network", "dev")
    variables = {"PRIVATE_KEY": chain.funded_key(), "HARDHAT_IGNITION_CONFIRM_DEPLOYMENT": "yes"}
    project.run(*command, "--deployment-id", chain.name, RPC_URL=chain.url, **variables)
    deployed = json.loads(
        (project.folder / f"ignition/deployments/{chain.name}/deployed_addresses.json").read_text()
    )
    call = ("call", deployed["Both#Token"], "balanceOf(address)(uint256)", deployed["Both#Vault"])
    assert project.run("cast", *call, ETH_RPC_URL=chain.url).strip() == "7"


def test_foundry(project, chain):
    def cast(*words):
        return project.run("cast", *words, ETH_RPC_URL=chain.url).strip()

    key = ("--private-key", chain.funded_key())
    project.run("forge", "script", "script/Deploy.s.sol", "--rpc-url", chain.url, "--broadcast", *key)
    record = project.folder / "broadcast/Deploy.s.sol" / cast("chain-id") / "run-latest.json"
    sent = json.loads(record.read_text())["transactions"]
    assert [one["transactionType"] for one in sent] == ["CREATE2", "CREATE", "CALL"]
    vault, token = sent[0]["contractAddress"], sent[1]["contractAddress"]
    assert "1 passed" in project.run("forge", "test", "--fork-url", chain.url, TOKEN=token, VAULT=vault)
    assert "Transaction successfully executed" in cast("run", sent[2]["hash"])

    transfer = ("send", token, "transfer(address,uint256)", OTHER)
    receipt = json.loads(cast(*transfer, "3", "--sync", "--json", *key))
    assert (receipt["status"], cast("call", token, "balanceOf(address)(uint256)", OTHER)) == ("0x1", "3")
    if chain.name in ("dev", "anvil"):
        cast("rpc", "anvil_impersonateAccount", vault)
        cast("rpc", "anvil_setBalance", vault, str(10**18))
        cast(*transfer, "2", "--unlocked", "--from", vault)
        assert cast("call", token, "balanceOf(address)(uint256)", OTHER) == "5"
        assert json.loads(cast("tx-pool", "status")) == {"pending": "0x0", "queued": "0x0"}


def test_multicall_matches_its_source(project):
    built = project.run("node", str(ROOT / "contracts/development/build.mjs"))
    assert bytes.fromhex(built) == well_known_contracts()[MULTICALL3]


@pytest.fixture(scope="module")
def insurer(project):
    """A copy of the example, as a user of the wheel gets it."""
    python_runtime()
    copy_example("insurer", project.folder / "insurer")
    shutil.copytree(ROOT / "tests/peers/tools/portal", project.folder / "insurer", dirs_exist_ok=True)
    return project.folder / "insurer"


def test_the_insurer_and_the_mock_under_forge(project, insurer, tmp_path):
    # A user has Noria, but not the Vyper beside it.
    (tmp_path / "noria").symlink_to(Path(sys.executable).with_name("noria"))
    inside = replace(project, folder=insurer, path=f"{tmp_path}{os.pathsep}{project.path}")
    solc = ("--offline", "--use", str(project.folder / "solc.cjs"))
    report = inside.run("forge", "test", "--ffi", *solc, NORIA_CACHE=str(cache_folder()))
    assert "17 tests passed, 0 failed" in report
    for name in ("Insurer", "Dollar"):
        inspect = ("forge", "inspect", *solc, f"{name}.sol:{name}")
        code, abi = ((insurer / f"{name}.{suffix}").read_text() for suffix in ("hex", "abi"))
        assert inside.run(*inspect, "bytecode").strip() == code.strip()
        built = json.loads(inside.run(*inspect, "abi", "--json"))
        assert entries(built) == entries(json.loads(abi))


def entries(abi):
    return sorted(json.dumps(each, sort_keys=True) for each in abi)


def test_the_insurer_with_viem_on_the_stand_in(project, insurer, tmp_path):
    with HttpsServer(tmp_path, ["weather.test"]) as site:
        site.pages["/rain"] = b'{"mm": 21}'
        sources = ("--source", insurer / "rain.json", "--source", insurer / "damage.py:price")
        fetching = ("--oracle-host", f"weather.test=127.0.0.1:{site.port}", "--oracle-roots", site.roots)
        with noria_dev("--quiet", "--oracle", *CHAIN_OPTIONS, *sources, *fetching) as node:
            rain, model = hex_strings(node.lines, 64)
            report = project.test("insurer/insurer.js", node.url, RAIN=rain, MODEL=model)
    assert (len(report.passed), report.failed) == (3, []), report.text
