"""The founders of a public network: their commands, their settings, and what they refuse."""

import os
import re
import signal
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import httpx
import pytest

from noria.account.providers.saved_network import load_network
from noria.execution.spec.chain_spec import REHEARSAL_KIND, ChainSpec
from noria.light.genesis import genesis_root_of
from noria.node.config import NodeConfig
from noria.node.config_file import describe_settings
from noria.node.group.issued import IssuedInvitations
from noria.node.group.public_genesis import REHEARSAL
from noria.node.services.native import start_native
from noria.node.storage.data_dir import save_spec
from noria.operate.miner.folder import CONFIG, read_account
from noria.operate.network.group.creating import find_creator
from noria.operate.network.group.folder import Member, load_member, save_member
from noria.operate.network.group.settings import member_config, with_options
from noria.operate.network.group.status import absent_founders
from noria.operate.network.group.using import select_own_network
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument
from tests.cli.command import LIMIT_SECONDS, assert_one_line_error, noria, unwrapped
from tests.cli.network.computers import LOCAL, Computers, computer, line_with  # noqa: F401
from tests.cli.network.strangers import mine, stranger  # noqa: F401
from tests.network.public_files import public_chain
from tests.node.networks import wait_for

ACCOUNT = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8"
FOUNDER = Member("open-1", "hbqy7rk2va6hm3xe", is_creator=True, kind="public")
MINER = NodeConfig(
    miner_keystore=Path("key"),
    miner_address=ACCOUNT,
    password_file=Path("password"),
    miner_account_keystore=Path("account"),
)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A founder's folder after genesis, as far as the commands read it before they refuse."""
    save_member(tmp_path, FOUNDER)
    (tmp_path / "node").mkdir()
    (tmp_path / "node" / "chain.json").touch()
    return tmp_path


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (["invite"], "ends at genesis"),
        (["invite", "--revoke", "3fa85c1e"], "ends at genesis"),
        (["admit", ACCOUNT], "has no members"),
        (["expel", ACCOUNT], "has no members"),
        (["retire", ACCOUNT], "has no members"),
        (["upgrade"], "publish"),
        (["create", "open-1", "--public", "--rehearsal"], "another kind of network"),
    ],
)
def test_a_groups_commands_refuse_with_a_reason(folder: Path, words: list[str], reason: str) -> None:
    done = noria("network", *words, "--dir", folder)
    assert done.returncode
    assert reason in done.stderr
    assert load_member(folder) == FOUNDER


def test_a_public_network_needs_four_machines_and_a_rehearsal_must_be_public(tmp_path: Path) -> None:
    create = ("network", "create", "open-1", "--dir", tmp_path / "new")
    assert_one_line_error(noria(*create, "--public", "--machines", "3"), 2, "needs 4 founders")
    assert_one_line_error(noria(*create, "--rehearsal", "--machines", "4"), 2, "add --public")


def test_an_unfinished_group_that_turns_public_loses_its_invitation(tmp_path: Path) -> None:
    save_member(tmp_path, Member("uni", "hbqy7rk2va6hm3xe", is_creator=True))
    _, member = find_creator(tmp_path, "uni", 4, science=False, kind="public")
    assert (member.code, member.science) == ("", True)
    assert not find_creator(tmp_path, "uni", 4, science=False, kind="rehearsal")[1].science


def test_a_founder_runs_native_code_only_for_named_accounts(tmp_path: Path) -> None:
    with pytest.raises(BadArgument, match="--native-for"):
        with_options(tmp_path, FOUNDER, {"native": True}, print)
    member = with_options(tmp_path, FOUNDER, {"native": True, "native_for": [ACCOUNT]}, print)
    assert member.join_command("LINE") == "noria network join LINE"


def test_only_a_groups_host_invites_further_hosts(tmp_path: Path) -> None:
    for member, flag in ((Member("uni", "hbqy7rk2va6hm3xe"), " --hosting"), (FOUNDER, "")):
        host = with_options(tmp_path, member, {"hosting": True}, print)
        assert host.join_command("LINE") == f"noria network join LINE{flag}"


async def test_no_miner_of_a_public_network_runs_native_code_for_members() -> None:
    node = SimpleNamespace(spec=SimpleNamespace(is_public=True), config=replace(MINER, native=True))
    assert await start_native(node, None, 1) == (None, None)
    assert "a public network has no members" in node.native_problem


def test_a_founders_jobs_trust_only_its_own_node_and_no_sponsor(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    select_own_network(tmp_path, FOUNDER, bytes(32), print, ["http://192.0.2.9:8545"])
    saved = load_network()
    assert (saved.rpc_urls, saved.invitation, saved.sponsors) == (("http://127.0.0.1:8545",), "", ())


def test_a_founder_gets_the_public_settings_and_changes_them_in_a_file(tmp_path: Path) -> None:
    first = member_config(tmp_path, FOUNDER)[0]
    assert (first.max_peers, first.rpc_host, first.faucet, first.faucet_bonds) == (128, "127.0.0.1", True, 1)
    assert (first.rpc_public, first.rpc_proxy, first.cors_origins) == (True, ("127.0.0.1",), ("*",))
    (tmp_path / CONFIG).write_text('faucet_bonds = 5\nallowed_hosts = ["rpc.example.org"]\n')
    changed = member_config(tmp_path, FOUNDER)[0]
    assert (changed.faucet_bonds, changed.allowed_hosts, changed.max_peers) == (5, ("rpc.example.org",), 128)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("faucet_bond = 5", "did you mean 'faucet_bonds'"),
        ("faucet_bonds = -1", "faucet_bonds"),
        ("faucet = 'yes'", "neither true nor false"),
        ("data_dir = 'elsewhere'", "remove data_dir"),
        ("rpc_host = '192.0.2.1'", "rpc_host must be"),
        ("faucet =", "invalid TOML"),
    ],
)
def test_a_wrong_setting_names_the_file(tmp_path: Path, text: str, problem: str) -> None:
    (tmp_path / CONFIG).write_text(text)
    with pytest.raises(BadArgument, match=f"{CONFIG}: .*{problem}"):
        member_config(tmp_path, FOUNDER)


@pytest.mark.long
@pytest.mark.usefixtures("mine")
def test_a_stranger_is_told_that_a_network_is_a_rehearsal(stranger) -> None:  # noqa: F811
    stranger.publish(spec := replace(stranger.spec, extra_data=REHEARSAL_KIND))
    line = f"{stranger.url}#0x{genesis_root_of(spec).hex()}"
    for words in (("network", "use"), ("mine", "--network")):
        done = stranger.run(*words, line)
        assert done.returncode == 0
        assert "is a rehearsal" in done.stdout + done.stderr


def test_the_status_names_the_founders_that_do_not_vote(tmp_path: Path) -> None:
    spec = save_spec(tmp_path / "node", public_chain()[0])
    voting = {"bondWei": "1", "missedVotes": 0, "active": True, "lastActiveEpoch": 7}
    founders = [checksum_address(miner.address) for miner in spec.miners]
    rows = [voting, voting | {"missedVotes": 1}, voting | {"bondWei": "0"}, None]
    node = SimpleNamespace(call=lambda _, address: rows[founders.index(address)])
    away, slashed, gone = absent_founders(tmp_path, node)
    assert f"no vote of the founder {founders[1]} after epoch 7" in away
    assert f"{founders[2]} has no bond" in slashed
    assert f"{founders[3]} has no bond" in gone


@pytest.mark.soak
@pytest.mark.usefixtures("runtime")
def test_four_founders_start_a_rehearsal_whose_invitation_is_then_worthless(computer: Computers) -> None:  # noqa: F811
    """Attack: a public network's invitation leaks after genesis.

    No node answers it, and no miner runs native code for members.
    """
    first, *others = founders = [computer(f"founder-{number}") for number in range(4)]
    creating = first.start("create", "open-1", "--public", "--rehearsal", "--machines", "4", *LOCAL)
    line = line_with(creating, "noria network join").split()[-1]
    children = [creating, *[each.start("join", line, *LOCAL) for each in others]]
    for child in children:
        assert child.wait(3 * LIMIT_SECONDS) == 0, child.communicate()
    spec = ChainSpec.load(first.folder / "node" / "chain.json")
    assert (spec.is_public, spec.parameters, len(spec.miners)) == (True, REHEARSAL, 4)
    shown = [f"0x{genesis_root_of(spec).hex()} and 4 founders", "(this machine)", "is a rehearsal"]
    shown += [checksum_address(miner.address) for miner in spec.miners]
    for child in children:
        output = "".join(filter(None, child.communicate()))
        assert [text for text in shown if text not in output] == []
    assert IssuedInvitations(first.folder).all() == []
    for each in founders:
        call = {"jsonrpc": "2.0", "id": 1, "method": "noria_group", "params": ["0x00"]}
        answer = httpx.post(load_member(each.folder).url, json=call, trust_env=False).json()
        assert answer["error"]["code"] == -32601
    assert computer("late").run("join", line, *LOCAL).returncode == 1
    assert computer("laptop").run("use", line).returncode == 1

    last = others[-1]
    (last.folder / CONFIG).write_text("max_peers = 1")
    last.output("down")
    assert f"{CONFIG}: max_peers" in last.run("up").stderr
    (last.folder / CONFIG).unlink()
    last.output("join", line, *LOCAL, "--cores", "2")
    wait_for("a final epoch", lambda: last.status()["finalized_epoch"], 3 * LIMIT_SECONDS, pause=5)
    assert "Members" not in last.output("status")
    assert noria("wallet", "faucet", environment=first.environment).returncode == 0
    assert "right to sign" in last.run("down", "--remove", "--dir", last.folder).stderr

    def absent() -> list[str]:
        return re.findall(r"no vote of the founder (\w+)", unwrapped(first.run("status").stderr))

    wait_for("all founders vote", lambda: not absent(), LIMIT_SECONDS, pause=5)
    os.kill(last.status()["pid"], signal.SIGSEGV)
    crashed = checksum_address(read_account(last.folder).address)
    wait_for("a warning", lambda: absent() == [crashed], 2 * LIMIT_SECONDS, pause=5)
    assert "Segmentation fault" in (last.folder / "crash.log").read_text()


@pytest.mark.parametrize(
    ("channels", "option", "shown"),
    [
        ("conda-forge", " --native-conda conda-forge", "conda-forge"),
        (
            "conda-forge,lab=https://u:token@example.org/lab",
            " --native-conda conda-forge,lab=URL",
            "(hidden)",
        ),
        ("none", "", "none"),
    ],
)
def test_conda_channels_are_shown_without_urls(
    tmp_path: Path, channels: str, option: str, shown: str
) -> None:
    settings = {"native": True, "native_conda": channels}
    member = with_options(tmp_path, Member("uni", "hbqy7rk2va6hm3xe"), settings, print)
    assert member.join_command("LINE") == f"noria network join LINE --native{option}"
    assert describe_settings({"native_conda": channels}) == f'native_conda = "{shown}"'
