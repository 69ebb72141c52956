"""Real hosts, gateways and owners of the previous release work with today's."""

from pathlib import Path

import pytest

from noria.hosting.travel import SMALL_WRITE_BYTES_MAX
from noria.hosting.version import PROGRAM
from noria.node.devnet.processes import start_nodes, stop_nodes
from noria.primitives.releases import OLDEST_PEER
from tests.cli.command import noria
from tests.client.runtime import python_runtime
from tests.compatibility.released_code import COMMIT_7, unpack_release
from tests.hosting.client.network import hosting_network
from tests.hosting.list_app import list_app
from tests.node.networks import call, wait_for

pytestmark = [pytest.mark.long, pytest.mark.soak, pytest.mark.timeout(600)]


def test_an_application_serves_while_its_hosts_are_updated_one_at_a_time(tmp_path, monkeypatch):
    python_runtime()
    monkeypatch.chdir(tmp_path)
    version, read = list_app()
    [program] = (entry for entry in version.entries if entry.path == PROGRAM)
    Path("list.wasm").write_bytes(read(program.chunks[0]))
    released = str(unpack_release(COMMIT_7, tmp_path / "release"))
    monkeypatch.setenv("PYTHONPATH", released)
    with hosting_network(tmp_path, 3, first_hosts=True, extra_data=b"noria-group") as owner:
        monkeypatch.delenv("PYTHONPATH")
        owner.says("deploy", "list.wasm", "--name", "list", "--budget", "50 NOR", "--now")
        leader, follower, last = owner.three_members("list")
        written = ""
        for node in (follower, leader):
            stop_nodes(owner.network, [node])
            start_nodes(owner.network, [node])
            wait_for("the node runs", lambda node=node: call(node, "web3_clientVersion"), 120)
            owner.three_members("list")
            # A note carries a small write, and only names a large one.
            for body in ("tiny", "x" * 2 * SMALL_WRITE_BYTES_MAX):
                written += body[:4]
                assert owner.says("app", "get", "list", "-d", body) == written

        # A command with input gets a new interpreter, which heeds the path.
        words = owner.words("app", "get", "list", "-d", "last")
        assert noria(*words, stdin="\n", environment={"PYTHONPATH": released}).stdout == written + "last"
        agents = [call(node, "web3_clientVersion") for node in (leader, follower, last)]
        assert [f"/v{OLDEST_PEER}." in agent for agent in agents] == [False, False, True]
