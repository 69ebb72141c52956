"""A larger network of a release, with a miner that joined and a user's home: not in the repository."""

import tarfile
from pathlib import Path

import pytest

from noria.node.devnet.layout import load_network
from noria.node.storage.node_folder import NodeFolder
from tests.client.runtime import python_runtime
from tests.compatibility import stored as reading
from tests.compatibility.forking import assert_crosses_the_fork
from tests.fixtures import require_released

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def stored(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The network's folders, under the names that `tests.compatibility.stored` gives them."""
    archive = require_released("state.tar.gz")
    python_runtime()
    folder = tmp_path_factory.mktemp("released")
    with tarfile.open(archive) as opened:
        opened.extractall(folder, filter="tar")
    data = folder / "home" / ".local" / "share" / "noria"
    (folder / reading.NETWORK).symlink_to(folder / "noria-network")
    (folder / reading.MINER).symlink_to(folder / "noria-miner")
    (folder / reading.USER).symlink_to(data)
    (data / "receipts").symlink_to(folder / "receipts")
    return folder


@pytest.mark.long
def test_the_whole_chain_is_executed_again(stored: Path) -> None:
    blocks, state = reading.blocks(stored), reading.state(stored)
    height, _, state_root, _ = blocks["blocks"][-1]
    assert [height, state_root] == [state["head"][0], state["head"][2]]
    assert any(has_run for *_, has_run in blocks["blocks"])


def test_jobs_receipts_and_money_fit_together(stored: Path) -> None:
    jobs, state = reading.jobs(stored), reading.state(stored)
    assert {str(number) for _, number, *_ in jobs["jobs"]} == set(state["jobs"])
    assert len(jobs["receipts"]) > len(reading.receipts(stored)) > 0
    assert state["wallet"][1] > 0


@pytest.mark.long
def test_each_node_opens_its_keys_journals_and_work(stored: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    network = load_network(stored / reading.NETWORK)
    assert len(reading.keys(stored)["accounts"]) == len(network.nodes)
    for read in (reading.signing_journal, reading.miner_journal, reading.blobs, reading.credited_work):
        assert read(stored)
    chain = NodeFolder(stored / "noria-miner" / "node").specification(None)
    assert reading.miner_folder(stored)["chain"] == chain.name


def test_the_chain_can_schedule_a_fork(stored: Path, tmp_path: Path) -> None:
    assert_crosses_the_fork(stored, tmp_path)
