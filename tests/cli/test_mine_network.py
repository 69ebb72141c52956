"""`noria mine` listens only on loopback unless it joins a remote network."""

from pathlib import Path

import pytest

from noria.cli.mine import LOCAL_LISTEN, node_config
from noria.cli.mine_folder import MineFolder, SavedNetwork
from noria.cli.mine_network import SPEC, find_target
from noria.cli.mine_options import MiningOptions
from noria.execution.accounts import dev_accounts
from noria.execution.spec import dev_spec
from noria.node.config import NodeConfig

LOOPBACK = "/ip4/127.0.0.1/tcp/30401/p2p/12D3KooWA"
ELSEWHERE = "/ip4/192.0.2.1/tcp/30400/p2p/12D3KooWB"


def listens(home: MineFolder, listen: list[str] | None = None) -> tuple[str, ...]:
    options = MiningOptions(ask=None, capacity=None, cores=1, bond=None)
    target = find_target(home, None, None, None)
    assert target.local is None
    return node_config(home, target, home.identity(), options, listen, None, 0, "info").listen


@pytest.mark.parametrize(
    ("peers", "expected"),
    [
        ([LOOPBACK, LOOPBACK], (LOCAL_LISTEN,)),
        ([LOOPBACK, ELSEWHERE], NodeConfig().listen),
        ([ELSEWHERE], NodeConfig().listen),
        ([], NodeConfig().listen),
    ],
)
def test_a_miner_that_comes_back_listens_where_its_network_is(
    peers: list[str], expected: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a local network, the saved settings decide."""
    monkeypatch.chdir(tmp_path)
    with MineFolder(tmp_path / "miner") as home:
        home.node.mkdir()
        (home.node / SPEC).write_bytes(dev_spec([account.address for account in dev_accounts()], 1).to_json())
        home.remember(SavedNetwork("chain", peers))
        assert listens(home) == expected
        assert listens(home, [ELSEWHERE]) == (ELSEWHERE,)
