"""Miners of the previous release work with today's client, and today's miners with that release's client."""

import os
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

import noria
from noria.account.wallet import open_wallet
from noria.node.config_sources import load_config
from noria.node.devnet.processes import start_nodes, stop_nodes
from noria.node.devnet.settings import change_settings
from noria.node.services.market import unlock_account
from noria.primitives.addresses import checksum_address
from tests.cli.command import NORIA
from tests.cli.market_network import User
from tests.client.files.differential import compare
from tests.client.runtime import python_runtime
from tests.compatibility.released_code import COMMIT_7, unpack_release
from tests.market.processes import has_blocks
from tests.native.jails import require_jail
from tests.node.networks import make_quick_network, started, wait_for

pytestmark = [pytest.mark.conformance, pytest.mark.timeout(1200)]

WAIT_SECONDS = 500
CHECKS = ["arguments", "shared", "largest", "global", "results", "files", "folder", "written"]


def run(source, *command, folder=None):
    """Run a command with the Noria in the folder `source`, and return its output."""
    variables = {**os.environ, "PYTHONPATH": str(source)}
    options = {"capture_output": True, "text": True, "timeout": WAIT_SECONDS}
    done = subprocess.run(command, cwd=folder, env=variables, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module", params=["old-miners", "old-client"])
def client_source(request, tmp_path_factory):
    """Start two miners of one version, and yield the folder with the other version's code."""
    require_jail()
    python_runtime()
    home = tmp_path_factory.mktemp("previous")
    old, new = unpack_release(COMMIT_7, home), Path(noria.__file__).parents[1]
    miners, client = (old, new) if request.param == "old-miners" else (new, old)
    place = "--dir", home / "NORIA_NODE"
    with pytest.MonkeyPatch.context() as patch:
        for name in ("NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "XDG_DATA_HOME", "NORIA_NODE"):
            patch.setenv(name, str(home / name))
        try:
            run(miners, *NORIA, "network", "up", "--native", "--nodes", "2", "--units", "1", *place)
            yield client
        finally:
            run(miners, *NORIA, "network", "down", *place)


@pytest.mark.parametrize("tier", ["verified", "native"])
def test_large_arguments_results_and_files_arrive(client_source, tier, tmp_path):
    shutil.copy(Path(__file__).with_name("moved_data.py"), tmp_path)
    output = run(client_source, sys.executable, "moved_data.py", tier, folder=tmp_path)
    assert output.splitlines() == [str(client_source / "noria"), *CHECKS]


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("client_source", ["old-miners"], indirect=True)
def test_generated_programs_keep_the_promises_of_writes(client_source, tmp_path, monkeypatch):
    (tmp_path / "project/data").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project")
    native = partial(noria.NativeExecutor, "60 NOR", time_limit="2m", memory="512 MiB")
    assert compare(partial(noria.Executor, "20 NOR", linger=0), 1, 46, "../store/out")["differ"]
    assert compare(native, 2, 46, "out")["differ"]


@pytest.mark.filterwarnings("ignore:the job leaves out")
def test_an_old_and_a_new_miner_agree_on_contents_and_only_the_new_one_mirrors(tmp_path, monkeypatch, capsys):
    def make():
        network = make_quick_network(tmp_path / "network", 2)
        for name, value in User(network, tmp_path).environment.items():
            monkeypatch.setenv(name, value)
        change_settings(network, {"native": True, "native_for": [checksum_address(open_wallet().address)]})
        return network

    require_jail()
    python_runtime()
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    Path("a").write_text("a")
    native = partial(noria.NativeExecutor, "20 NOR", time_limit="2m", memory="512 MiB", files=["a"])
    with started(make) as network:
        stop_nodes(network, network.nodes[:1])
        with monkeypatch.context() as patch:
            patch.setenv("PYTHONPATH", str(unpack_release(COMMIT_7, tmp_path)))
            start_nodes(network, network.nodes[:1])
        wait_for("blocks", lambda: all(has_blocks(node, 1) for node in network.nodes), WAIT_SECONDS)
        miners = [
            unlock_account(load_config(network.config(node), {}, {})[0]).address for node in network.nodes
        ]
        with native(miners=miners, replicas=2) as executor:
            assert [executor.submit_command(["cat", "a"]).result() for _ in range(2)] == [b"a", b"a"]
            with pytest.raises(noria.NoAgreement, match="its files as links"):
                executor.submit_command(["find", "a", "-type", "f"]).result()
        assert capsys.readouterr().err.count("its files as links") == 1
        with native(miners=miners, mirror=True) as executor:
            futures = [executor.submit_command(["pwd"]) for _ in range(6)]
        assert {future.result() for future in futures} == {f"{Path.cwd()}\n".encode()}
        with native(miners=miners[:1], mirror=True) as executor:
            assert "which lacks mirror" in str(executor.submit_command(["pwd"]).exception())
        Path("lock").write_text(f"@EXPLICIT\nhttps://conda.anaconda.org/lab/noarch/a-1-0.conda#{'0' * 64}")
        with native(miners=miners[:1], conda="lock") as executor:
            assert "which lacks conda" in str(executor.submit_command(["a"]).exception())
        assert executor.stats().job is None
