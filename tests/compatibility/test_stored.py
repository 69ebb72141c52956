"""Today's code opens what a release has stored, and finds in it what the release itself found."""

import asyncio
import dataclasses
import json
import shutil
import tarfile
from pathlib import Path
from typing import Any

import pytest

from noria.functions.captured import capture
from noria.functions.results.decode import decode_result
from noria.node.config_sources import load_config
from noria.node.devnet.layout import load_network
from tests.cli.command import noria, rpc
from tests.client.runtime import python_runtime
from tests.compatibility.calls import CALLS, FACTOR
from tests.compatibility.forking import assert_crosses_the_fork
from tests.compatibility.networks import FORMER_PEERS
from tests.compatibility.stored import FORMATS, NETWORK, USER
from tests.node.served import served

ARCHIVES = Path(__file__).with_name("archives")
RELEASES = {
    "0.1.0": "stored",
    "0.2.0": "stored-2",
    "0.3.0": "stored-3",
    "0.4.0": "stored-4",
    "0.5.0": "stored-5",
    "0.6.0": "stored-6",
    "0.7.0": "stored-7",
    "0.8.0": "stored-8",
}


@pytest.fixture(scope="module", params=RELEASES)
def release(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def found(release: str) -> dict[str, Any]:
    """What the release itself has read in its data."""
    return json.loads((ARCHIVES / f"{RELEASES[release]}.json").read_text())


@pytest.fixture(scope="module")
def stored(release: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """What the release has stored, in folders as it left them."""
    python_runtime()
    folder = tmp_path_factory.mktemp("stored")
    with tarfile.open(ARCHIVES / f"{RELEASES[release]}.tar.xz") as archive:
        archive.extractall(folder, filter="tar")
    return folder


@pytest.mark.long
@pytest.mark.parametrize("name", FORMATS)
def test_the_same_is_found_in_it(stored: Path, found: dict[str, Any], name: str) -> None:
    assert json.loads(json.dumps(FORMATS[name](stored))) == found[name]


@pytest.mark.long
async def test_a_miner_goes_on_with_its_folder(stored: Path, found: dict[str, Any], tmp_path: Path) -> None:
    network = load_network(shutil.copytree(stored / NETWORK, tmp_path / "network", ignore=FORMER_PEERS))
    config, _ = load_config(network.config(network.nodes[0]), {}, {})
    alone = dataclasses.replace(config, listen=("/ip4/127.0.0.1/tcp/0",), bootstrap=(), job_workers=1)
    async with served(alone) as (_, url):
        number, root, _ = found["state"]["head"]
        block = await asyncio.to_thread(rpc, url, "eth_getBlockByNumber", hex(number), False)
        final = await asyncio.to_thread(rpc, url, "eth_getBlockByNumber", "finalized", False)
    assert block["hash"] == f"0x{root}"
    assert int(final["number"], 16) >= 16


@pytest.mark.long
def test_a_map_goes_on_with_the_results_of_the_release(stored: Path) -> None:
    folder = stored / USER
    results = folder / "results.jsonl"
    before = results.read_bytes()
    done = noria("run", folder / "script.py", "--map", folder / "inputs.jsonl", "--output", results)
    assert "4 lines done, 1 failed, 4 done before" in done.stderr
    assert results.read_bytes() == before


@pytest.mark.parametrize("name", CALLS)
def test_the_output_of_a_call_is_its_result(found: dict[str, Any], name: str) -> None:
    function, positional, named = CALLS[name]
    classes = capture(function).call(positional, named).classes
    output = bytes.fromhex(found["functions"][name][2])
    if name == "refuses":
        with pytest.raises(ValueError, match="not this") as caught:
            decode_result(output, classes)
        assert caught.value.args == ("not this", FACTOR)
    else:
        assert decode_result(output, classes) == function(*positional, **named)


@pytest.mark.parametrize("release", [*RELEASES][2:], indirect=True)
@pytest.mark.parametrize("name", CALLS)
def test_a_call_keeps_its_unit_id(stored: Path, name: str) -> None:
    function, positional, named = CALLS[name]
    assert capture(function).call(positional, named).archive == (stored / "calls" / name).read_bytes()


@pytest.mark.parametrize("release", ["0.1.0"], indirect=True)
def test_the_chain_can_schedule_a_fork(stored: Path, tmp_path: Path) -> None:
    assert_crosses_the_fork(stored, tmp_path)
