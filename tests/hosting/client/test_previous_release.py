"""Applications of the previous release keep their data and their deposits while their real hosts update."""

from pathlib import Path

import pytest

from noria.hosting.version import PROGRAM
from noria.node.devnet.processes import start_nodes, stop_nodes
from tests.cli.command import noria
from tests.client.runtime import python_runtime
from tests.compatibility.released_code import COMMIT_8, unpack_release
from tests.hosting.client.network import hosting_network
from tests.hosting.list_app import list_app
from tests.node.networks import call, wait_for
from tests.releases import RELEASE, UPDATE_THERE

pytestmark = [pytest.mark.long, pytest.mark.soak, pytest.mark.timeout(600)]


def test_data_and_deposits_outlast_an_update_whether_the_owner_or_the_hosts_go_first(tmp_path, monkeypatch):
    python_runtime()
    monkeypatch.chdir(tmp_path)
    version, read = list_app()
    [program] = (entry for entry in version.entries if entry.path == PROGRAM)
    Path("list.wasm").write_bytes(read(program.chunks[0]))
    released = str(unpack_release(COMMIT_8, tmp_path / "release"))
    monkeypatch.setenv("PYTHONPATH", released)
    with hosting_network(tmp_path, 3, first_hosts=True, extra_data=b"noria-group") as owner:
        monkeypatch.delenv("PYTHONPATH")

        def as_old_owner(*words):
            # A command with input gets a new interpreter, which heeds the path.
            return noria(*owner.words(*words), stdin="\n", environment={"PYTHONPATH": released})

        for name in ("list", "spare"):
            done = as_old_owner("deploy", "list.wasm", "--name", name, "--budget", "50 NOR", "--now")
            assert done.returncode == 0, done.stderr
        assert as_old_owner("app", "get", "list", "-d", "past").stdout == "past"

        refused = owner.run("app", "close", "spare", "--yes")
        assert (refused.returncode, UPDATE_THERE in refused.stderr) == (1, True), refused.stderr
        assert int(owner.json("app", "close", "spare", "--yes", "--force")["refund_wei"]) > 0

        for node in reversed(owner.network.nodes):
            stop_nodes(owner.network, [node])
            start_nodes(owner.network, [node])
            wait_for("the node runs", lambda node=node: call(node, "web3_clientVersion"), 120)
        owner.three_members("list")
        assert owner.says("app", "get", "list", "-d", "next") == "pastnext"

        refused = as_old_owner("app", "close", "list", "--yes")
        assert (refused.returncode, f"the host runs Noria {RELEASE}" in refused.stderr) == (1, True), (
            refused.stderr
        )
        assert int(owner.json("app", "close", "list", "--yes")["refund_wei"]) > 0
        assert list(tmp_path.glob("list*.tar"))
