"""`noria mine` finds its network, and listens only on loopback unless that is remote."""

from pathlib import Path

import pytest

from noria.account.providers.light.folder import write_folder
from noria.account.providers.saved_network import GroupNetwork, save_network
from noria.cli.mining.sharing import SharingOptions
from noria.execution.accounts import dev_accounts
from noria.execution.spec.chain_spec import dev_spec
from noria.node.config import NodeConfig
from noria.node.storage.data_dir import SPEC_FILE
from noria.operate.miner.config import LOCAL_LISTEN, mine_config
from noria.operate.miner.folder import MineFolder, SavedNetwork
from noria.operate.miner.network import NetworkTarget, find_target
from noria.operate.miner.node import MinerNode
from noria.operate.miner.options import MiningOptions
from tests.cli.command import assert_one_line_error, noria_here
from tests.primitives.machine.mock_logind import logind  # noqa: F401

LOOPBACK = "/ip4/127.0.0.1/tcp/30401/p2p/12D3KooWA"
ELSEWHERE = "/ip4/192.0.2.1/tcp/30400/p2p/12D3KooWB"


def listens(home: MineFolder, listen: list[str] | None = None) -> tuple[str, ...]:
    options = MiningOptions(settings={"listen": listen})
    target = find_target(home.path, None, None, None)
    assert target.local is None
    return mine_config(home.path, options, target)[0].listen


@pytest.mark.long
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
        (home.node / SPEC_FILE).write_bytes(
            dev_spec([account.address for account in dev_accounts()], 1).to_json()
        )
        home.remember(SavedNetwork("chain", peers))
        assert listens(home) == expected
        assert listens(home, [ELSEWHERE]) == (ELSEWHERE,)


@pytest.fixture
def published(tmp_path, monkeypatch):
    """A network's folder, saved under the name `lab`."""
    for name in ("HOME", "XDG_STATE_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.chdir(tmp_path)
    folder = tmp_path / "published"
    write_folder(folder, dev_spec([dev_accounts()[0].address], 1), [LOOPBACK])
    save_network(GroupNetwork("lab", bytes(32), ("http://127.0.0.1:1",), "", bytes(32), str(folder)))
    return folder


@pytest.mark.long
@pytest.mark.parametrize(("flag", "chain"), [("--network", "lab"), ("--chain", "~/published")])
def test_network_takes_a_folder_or_the_saved_name(flag, chain, published, capsys, monkeypatch):
    started = []
    monkeypatch.setattr(MinerNode, "run", lambda node: started.append(node.config))
    assert noria_here(capsys, "mine", flag, chain).returncode == 0
    assert [(config.spec, config.bootstrap) for config in started] == [(published / SPEC_FILE, (LOOPBACK,))]


@pytest.mark.parametrize(
    ("arguments", "words"),
    [(["other"], "the saved name 'lab'"), (["lab", "--spec", SPEC_FILE], "remove --spec")],
)
def test_a_wrong_chain_creates_nothing(arguments, words, published, capsys):
    assert_one_line_error(noria_here(capsys, "mine", "--dir", "new", "--chain", *arguments), 2, words)
    assert not Path("new").exists()


def test_the_quota_reaches_the_node(published, capsys, monkeypatch):
    started = []
    monkeypatch.setattr(MinerNode, "run", lambda node: started.append(node.config.cores_per_member))
    for cores, code in (("3", 0), ("-1", 2), ("2000", 2)):
        assert noria_here(capsys, "mine", "--network", "lab", "--cores-per-member", cores).returncode == code
    assert started == [3]


def test_the_read_rate_reaches_the_node(published, capsys, monkeypatch):
    started = []
    monkeypatch.setattr(MinerNode, "run", lambda node: started.append(node.config.read_mb_per_second))
    for rate, code in (("0", 0), ("100", 0), ("-1", 2)):
        assert noria_here(capsys, "mine", "--network", "lab", "--read-mb-per-second", rate).returncode == code
    assert started == [0, 100]


def test_the_options_for_sharing_reach_the_node(published, capsys, monkeypatch, logind):  # noqa: F811
    started = []
    monkeypatch.setattr(MinerNode, "run", lambda node: started.append(node.config.share()))
    words = ("--memory", "2GiB", "--hours", "Mon 0-1", "--when-idle")
    assert noria_here(capsys, "mine", "--network", "lab", *words).returncode == 0
    [share] = started
    assert (share.memory_bytes, share.cores(8), share.cores(1)) == (2 << 30, 2, 1)
    assert share.availability.hours.minutes == set(range(60))
    assert share.availability.when_idle


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--memory", "512MiB"], "at least 1 GiB"),
        (["--memory", "900TiB"], "that this process may use"),
        (["--hours", "nights"], "--hours: 'nights' is not a period"),
        (["--hours", "18-8", "--agents", "0"], "give it to each agent"),
    ],
)
def test_a_share_that_cannot_work_is_refused(arguments, words, published, capsys):
    assert_one_line_error(noria_here(capsys, "mine", "--network", "lab", *arguments), 2, words)


def test_only_the_given_options_for_sharing_change_a_setting():
    assert SharingOptions().settings() == {}
    assert SharingOptions(memory="auto").settings() == {"job_memory_mb": 0}


def test_a_miner_of_another_local_network_is_told_so(published, capsys, monkeypatch):
    monkeypatch.setattr(MinerNode, "run", lambda node: None)
    other = NetworkTarget(None, dev_spec([dev_accounts()[1].address], 2), (), Path("new-network"))
    monkeypatch.setattr("noria.operate.miner.network._find_local_folder", lambda: other.local)
    monkeypatch.setattr("noria.operate.miner.network._local", lambda folder: other)
    with MineFolder(Path("old")) as home:
        home.node.mkdir()
        (home.node / SPEC_FILE).write_bytes((published / SPEC_FILE).read_bytes())
    done = noria_here(capsys, "mine", "--dir", "old")
    assert "belongs to another network than the one in new-network" in done.stdout + done.stderr
