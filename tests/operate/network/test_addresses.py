"""What a member keeps of an invitation's address, when `join` repairs it, and who counts as reachable."""

import asyncio
from unittest.mock import AsyncMock, MagicMock

import pytest

from noria.node.group.errors import NoAnswer, WrongCode
from noria.node.group.genesis import group_spec
from noria.node.group.invitation import Invitation
from noria.node.group.inviter import Inviter
from noria.node.group.messages import Admission, Machine, Welcome
from noria.operate.miner.folder import MineFolder, SavedNetwork
from noria.operate.network.group import joining, process, status
from noria.operate.network.group.candidate import Candidate
from noria.operate.network.group.folder import Member, load_member, save_member
from noria.operate.network.group.settings import member_config
from tests.node.group.founding import CODE, GROUP, KEYS, founder

HUB = "12D3KooWEkxooPucayHsMCpNKpBU3z9bsCfdTfT6y1GHLeJ5Z6PE"
NAMED = f"/dns4/hub.test/tcp/1/p2p/{HUB}"
PLAIN = f"/ip4/192.0.2.1/tcp/1/p2p/{HUB}"
INVITATION = Invitation("hub.test", 8545, CODE)
MEMBER = Member("uni", CODE, group_key=GROUP.key, invited_by=f"192.0.2.1/{CODE}")


@pytest.fixture
def greeting(monkeypatch):
    """Stands in for the connection to the inviting machine."""
    admission = Admission(0, "0", KEYS.mask(GROUP.key))
    welcome = Welcome("uni", "0", 0.0, Machine("hub", HUB, 1), admission=admission)
    monkeypatch.setattr(Inviter, "ask", AsyncMock(return_value=welcome))
    monkeypatch.setattr(Inviter, "__aexit__", AsyncMock(return_value=None))
    monkeypatch.setattr(Inviter, "check_peer_port", AsyncMock())
    monkeypatch.setattr(Inviter, "clock_problem", MagicMock(return_value=None))
    monkeypatch.setattr(Inviter, "_connect", connect := AsyncMock())
    return connect


@pytest.mark.parametrize(
    ("saved", "nodes", "failure", "joins"),
    [
        (NAMED, {HUB}, None, False),
        (NAMED, {"home"}, None, True),
        (PLAIN, {HUB}, None, True),
        (NAMED, set(), None, True),
        (NAMED, {"home"}, "_connect", False),
        (NAMED, {"home"}, "check_peer_port", False),
    ],
)
def test_join_repairs_a_member_that_lacks_the_inviter_or_its_address(
    saved, nodes, failure, joins, greeting, tmp_path, monkeypatch
):
    if failure:
        getattr(Inviter, failure).side_effect = NoAnswer("closed")
    monkeypatch.setattr(process, "connected_nodes", lambda *_: nodes)
    monkeypatch.setattr(joining, "join_group", join_group := AsyncMock())
    with MineFolder(tmp_path) as home:
        home.remember(SavedNetwork("uni", [saved]))
    save_member(tmp_path, MEMBER)
    reports = []
    joining.join_member(tmp_path, load_member(tmp_path), INVITATION, 1, lambda kind, _: reports.append(kind))
    assert (join_group.called, reports) == (joins, ["warning"] if failure else [])


def test_the_same_code_moves_the_issuer_only_if_it_answers_there(greeting, tmp_path):
    assert joining.accept_invitation(tmp_path, MEMBER, INVITATION).sponsor().urls == ("http://hub.test:8545",)
    greeting.side_effect = WrongCode("another member")
    assert joining.accept_invitation(tmp_path, MEMBER, INVITATION) == MEMBER


def test_the_rpc_accepts_the_name_in_the_members_invitations(tmp_path):
    member = Member("uni", CODE, address="Hub.test", settings={"allowed_hosts": ["other.test"]})
    assert member_config(tmp_path, member)[0].allowed_hosts == ("other.test", "hub.test")


def test_only_another_name_replaces_a_saved_name(tmp_path, monkeypatch):
    monkeypatch.setattr(MineFolder, "identity", MagicMock())
    spec = group_spec("uni", GROUP, 1, [founder(0)])
    renamed = NAMED.replace("hub.test", "new.test")
    with MineFolder(tmp_path) as home:
        for given, kept in [(NAMED, [NAMED]), (PLAIN, [PLAIN, NAMED]), (renamed, [renamed])]:
            Candidate(home, MEMBER).keep(spec, [given, "nonsense"])
            assert home.settings().bootstrap == kept


@pytest.mark.parametrize(
    ("miners", "private", "warns"),
    [(3, ["0x01", "0x02"], True), (3, ["0x01"], False), (3, ["0x01", "0x09"], False), (1, ["0x09"], False)],
)
def test_a_miner_without_a_card_may_be_reachable(miners, private, warns, monkeypatch):
    monkeypatch.setattr(status, "RpcAccess", MagicMock())
    monkeypatch.setattr(
        status, "read_miner_addresses", AsyncMock(return_value=[bytes([n]) for n in range(miners)])
    )
    assert asyncio.run(status._has_one_reachable("", private)) == warns
