"""A group's status begins with machines and work, and fits 80 columns whatever its peers send."""

import re
import unicodedata
from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest

from noria.account.machines import known
from noria.account.providers import saved_network
from noria.cli import status
from noria.cli.shared.columns import fitted
from noria.market.messages import (
    AccountName,
    JobActivity,
    MachineActivity,
    NativeUse,
    UnitTally,
    WaitGroup,
    decode_answer,
    encode_message,
)
from noria.market.requester import machine_names
from noria.market.sponsorship import Sponsor
from noria.operate import overview
from noria.operate.network.group import activity
from noria.operate.web import forwarding
from tests.cli.command import noria_here, unwrapped

GIB = 1 << 30
MOST = 2**53
ADA = b"\x11" * 20
MINER = b"\x22" * 20
STALL = "finality has stopped, because this node has seen no recent vote of " + ", ".join(
    ["0x" + "ab" * 20] * 12
)
WAITS = (
    WaitGroup("cores", 1, 7_200),
    WaitGroup("reserved", 2, None, 18_000),
    WaitGroup("of a later release", 1, None),
)
BUSY = MachineActivity(
    "ws1",
    4,
    "",
    0,
    [JobActivity(12, ADA, True, UnitTally(1, 1, 60), UnitTally(4, 7, 5), WAITS)],
    [AccountName(ADA, "Ada")],
    labels=("fast", "data"),
    native=NativeUse(16 * GIB, GIB // 2, 2, 1),
)
HUGE = UnitTally(MOST, MOST, MOST)
HOSTILE = MachineActivity(
    "\x1b[2J`" + "字" * 123,
    MOST,
    "\n`" + "😀" * 498,
    0,
    [
        JobActivity(
            MOST,
            ADA,
            True,
            HUGE,
            HUGE,
            (WaitGroup("account", MOST, MOST), WaitGroup("\x1b[2J", 1, None, MOST)),
        )
    ],
    [AccountName(ADA, "字" * 64)],
    labels=("x" * 64,) * 16,
    native=NativeUse(MOST, MOST, MOST, MOST),
)


def widest(text):
    return max(sum(1 + (unicodedata.east_asian_width(c) in "WF") for c in line) for line in text.split("\n"))


@pytest.fixture(params=[["status"], ["network", "status"]], ids=" ".join)
def shown(request, tmp_path, monkeypatch, capsys):
    """Run a status command on a laptop whose group has one machine with a given answer, and has stalled."""
    monkeypatch.chdir(tmp_path)
    for name in ("XDG_DATA_HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.setattr(machine_names, "_shown", {})
    monkeypatch.setattr(activity, "read_members", AsyncMock(return_value=[MINER]))
    monkeypatch.setattr(activity, "_member_key", AsyncMock())
    access = AsyncMock(genesis_root=bytes(32), facts=Mock(is_group=True))
    access.head.return_value.number = 7

    async def read_chain(found, _):
        found.stall = STALL
        found.problems.append(STALL)

    monkeypatch.setattr(status, "requester_access", lambda _: nullcontext(access))
    monkeypatch.setattr(status, "describe_chain", lambda *_: "字" * 64)
    monkeypatch.setattr(overview.UserOverview, "_read_chain", read_chain)
    saved_network.save_network(saved_network.GroupNetwork("字" * 64, bytes(32), ("http://a:1",), "line", b""))

    def run(answer, *words):
        answers = {MINER: decode_answer(encode_message(answer))}
        monkeypatch.setattr(activity, "ask_machines", AsyncMock(return_value=answers))
        rows = [activity.machine_row(MINER, answer, known.GroupNames(bytes(32), answers))]
        found = {"name": "字" * 64, "miners": 1, "head_height": 7, "final_height": 3, "machines": rows}
        monkeypatch.setattr(
            "noria.operate.network.group.status.user_status", lambda *_: found | {"problems": [STALL]}
        )
        done = noria_here(capsys, *request.param, *words)
        assert done.returncode == 0, done
        return done

    return run


def test_the_status_begins_with_machines_and_says_why_calls_wait(shown):
    lines = re.sub("in 1 h 59 min|in 2 h", "in 2 h", shown(BUSY).stdout).splitlines()
    assert lines[:9] == [
        "ws1: 1 of 4 cores, 0.5 of 16 GiB, 1 of 2 GPUs in use; labels: fast, data",
        "  0x11111111 Ada",
        "    job 12: 1 call running, 1 core, oldest 1 min",
        "    job 12: 4 calls waiting, 7 cores, oldest 5 s",
        "      1 for free cores; latest start in 2 h",
        "      2 behind a reservation for an earlier, larger call; latest start in 5 h,",
        "        unless new work comes first",
        "      1 for an unknown reason; latest start unknown",
        "",
    ]


def test_a_hostile_machine_and_a_stall_stay_within_80_columns(shown):
    done = shown(HOSTILE)
    text = done.stdout + done.stderr
    assert widest(text) <= 80
    assert text.replace("\n", "").isprintable()
    assert unwrapped(done.stderr) == f"warning: {STALL}"


def test_a_command_stays_on_one_line_if_it_can():
    assert fitted("x" * 70 + " run `noria job cancel 1`.") == ["x" * 70 + " run", "  `noria job cancel 1`."]
    assert fitted(f"`{'a' * 50} {'b' * 50}`") == [f"`{'a' * 50}", f"  {'b' * 50}`"]


@pytest.mark.parametrize(
    ("own", "used", "is_borrowed"),
    [(None, "http://a:1", True), ("http://a:1", "http://a:1", False), ("http://a:1", "http://b:1", True)],
)
def test_the_page_knows_when_it_uses_a_colleagues_node(monkeypatch, own, used, is_borrowed):
    sponsor = own and Sponsor((own,), bytes(32))
    saved = saved_network.GroupNetwork("", b"", ("http://a:1", "http://b:1"), "", b"", own_sponsor=sponsor)
    monkeypatch.setattr(forwarding, "load_network", lambda: saved)
    assert forwarding.server(Mock(upstream=Mock(url=used)))["borrowed"] is is_borrowed
