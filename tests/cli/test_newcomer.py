"""What the first commands tell somebody who has no miner, a stopped one, or a narrow terminal."""

import sys
from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

from noria.account.providers.rpc_access import RpcAccess
from noria.cli import status
from noria.cli.job import price
from noria.cli.network.group import operating
from noria.cli.node import doctor
from noria.cli.shared import render
from noria.market.standing import StandingState
from noria.operate import overview
from noria.operate.miner.config import keep_limits
from noria.operate.network.group.folder import Member, save_member
from noria.primitives.errors import OperationError
from tests.cli.command import assert_one_line_error, noria_here


def test_values_wrap_in_a_terminal_but_commands_stay_whole(monkeypatch, capsys):
    rows = [("open:", "it waits, so run `noria job cancel 1`. Then rest")]
    assert render.prose_fields(rows) == render.fields(rows)
    monkeypatch.setattr(render, "_terminal_columns", lambda: 33)
    lines = ["open:  it waits, so run", "       `noria job cancel 1`. Then", "       rest"]
    assert render.prose_fields(rows).splitlines() == lines


def test_the_prices_fit_80_columns():
    prices = price._prices(1_234_567)
    miner = {"miner": "0x" + "a" * 40, "workers": 128, "running": 128, "queued": 1000, **prices}
    absent = miner | {"workers": None, "problem": "no answer"}
    text = "\n".join(
        price._lines({"miners": [miner, absent], "floor": prices, "median": prices}, with_quotes=True)
    )
    assert max(map(len, text.splitlines())) <= 80
    assert "128/128" in text
    assert "no answer" in text


def test_a_setting_without_effect_is_not_called_kept(tmp_path):
    (tmp_path / "node.toml").write_text("workers = 1")
    told = []
    assert keep_limits(tmp_path, {}, told.append) == []
    assert "rename it to `job_workers`" in told[0]


def test_a_machine_without_a_miner_is_told_so(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for name in ("XDG_DATA_HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.setattr("noria.cli.mining.status.read_status", Mock(side_effect=OperationError("no node")))
    assert_one_line_error(noria_here(capsys, "miner", "status"), 1, "no miner of its own", "`noria mine`")
    assert_one_line_error(noria_here(capsys, "miner", "end-job", "7"), 2, "runs the calls", "job cancel 7")
    assert_one_line_error(noria_here(capsys, "network", "members"), 1, "no node on this machine", "founded")


def test_a_stopped_miner_is_not_called_active(tmp_path, monkeypatch, capsys):
    standing = Mock(state=StandingState.ACTIVE, address=bytes(20), next_step="", is_syncing=False)
    standing.configure_mock(bond=1, balance=1_234_567_890_123_456_789, ask_price=1, capacity=1)
    monkeypatch.setattr("noria.cli.mining.account.MinerChoice.locate", lambda *_: ("", bytes(20)))
    found = {"chain": "uni", "problems": []}
    monkeypatch.setattr("noria.cli.mining.status.read_status", lambda *_: (standing, found))
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    done = noria_here(capsys, "miner", "status", "--dir", tmp_path)
    assert done.returncode == 1
    assert "registered, but not working" in done.stdout
    assert "1.235 NOR" in done.stdout
    assert "`noria mine --dir" in done.stderr


async def test_the_overview_names_a_missing_fork():
    node = Mock(RpcAccess, facts=Mock(is_group=False), ask=AsyncMock(return_value=overview._Status(forks={})))
    found = overview.UserOverview(None)
    await found._read_finality(node)
    assert "lacks the fork" in found.problems[0]


async def test_the_overview_says_that_a_miner_rests(tmp_path, monkeypatch):
    node = Mock(ask=AsyncMock(return_value=overview._Status(resting="until 19:00")))
    monkeypatch.setattr(overview, "RpcAccess", lambda _: nullcontext(node))
    monkeypatch.setattr(overview, "known_folders", lambda: [tmp_path])
    monkeypatch.setattr(overview, "LocalMiner", lambda path: AsyncMock(path=path))
    monkeypatch.setattr(overview, "read_own_work", AsyncMock(return_value=[]))
    monkeypatch.setattr(overview, "_standing", AsyncMock(return_value="active"))
    found = overview.UserOverview(None)
    await found.read_miners()
    assert ("Resting", "until 19:00") in status._rows(None, found)


def test_the_doctor_checks_a_members_own_ports(tmp_path):
    assert doctor._needed_ports(tmp_path, None) == (8545,)
    save_member(tmp_path, Member("uni", "", port=7, rpc_port=8))
    assert doctor._needed_ports(tmp_path, None) == (7, 8)


def test_a_start_names_only_unusual_settings(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(operating.process, "start", Mock())
    member = Member("uni", "", settings={"native": True, "cores_per_member": 2})
    operating.up(tmp_path, member, foreground=False, as_json=False)
    printed = " ".join("".join(capsys.readouterr()).split())
    assert "keeps cores_per_member = 2; this command's options change that" in printed
