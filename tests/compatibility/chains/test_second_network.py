"""A network of release 0.2.0 with three jobs, a feed and a child chain, beside a development chain."""

import asyncio
import dataclasses
import shutil
import tarfile
from pathlib import Path

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.childchain.replica.chain import Replica
from noria.execution.spec.chain_spec import ChainSpec
from noria.node.config_sources import load_config
from noria.node.devnet.layout import load_network
from noria.oracle.hub.views import read_feeds
from tests.client.runtime import python_runtime
from tests.compatibility import stored as reading
from tests.node.served import served

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    """The folders, under the names that `tests.compatibility.stored` gives them."""
    python_runtime()
    folder = tmp_path_factory.mktemp("second")
    with tarfile.open(Path(__file__).parents[1] / "archives" / "state-2.tar.xz") as archive:
        archive.extractall(folder, filter="tar")
    (folder / reading.NETWORK).symlink_to(folder / "noria-network")
    (folder / reading.USER).symlink_to(folder / "home" / ".local" / "share" / "noria")
    (folder / reading.USER / "receipts").symlink_to(folder / "receipts")
    return folder


@pytest.mark.long
def test_the_whole_chain_is_executed_again(stored):
    blocks, state = reading.blocks(stored), reading.state(stored)
    height, _, state_root, _ = blocks["blocks"][-1]
    assert [height, state_root] == [state["head"][0], state["head"][2]]
    assert height >= 87


def test_jobs_and_receipts_fit_the_chain(stored):
    jobs = {str(number) for _, number, *_ in reading.jobs(stored)["jobs"]}
    assert jobs == set(reading.state(stored)["jobs"]) == {"1", "2", "3"}
    assert len(reading.receipts(stored)) == 3


def test_a_node_opens_its_keys_journals_and_work(stored):
    assert len(reading.keys(stored)["accounts"]) == 3
    for read in (reading.signing_journal, reading.miner_journal, reading.credited_work):
        assert read(stored)


def test_the_development_chain_opens(stored):
    assert reading.development_chain(stored)["head"][0] > 0


def test_the_feed_is_there(stored):
    spec = ChainSpec.load(stored / reading.NETWORK / "chain.json")
    with reading.opened_engine(reading.node_folder(stored).engine, spec) as engine:
        assert len(asyncio.run(read_feeds(reading.EngineAccess(engine)))) == 1


@pytest.mark.long
async def test_the_childs_folders_continue_on_the_main_chain(stored, tmp_path):
    network = load_network(shutil.copytree(stored / reading.NETWORK, tmp_path / "network"))
    alone = {"listen": ("/ip4/127.0.0.1/tcp/0",), "bootstrap": (), "install_models": False}
    config, _ = load_config(network.config(network.nodes[0]), {}, {})
    [child] = (stored / reading.USER / "children").glob("*/1")
    async with served(dataclasses.replace(config, **alone)) as (_, url), RpcAccess(url) as access:
        heads = set()
        for folder in (child / "operator", child / "user", tmp_path / "new"):
            async with await Replica.open(access, 1, folder) as replica:
                await replica.sync()
                assert replica.fault is None
                assert replica.safe.number > 0
                heads.add(replica.safe.hash)
    assert len(heads) == 1
