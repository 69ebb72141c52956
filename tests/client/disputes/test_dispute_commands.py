"""Consent, the commands, and what follows a job."""

import asyncio
import json
import os
import pty
import sys
from contextlib import nullcontext
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest

from noria.account import wallet
from noria.account.providers import network_access
from noria.account.providers.light.folder import genesis_root_of
from noria.account.providers.local_network import NoNode
from noria.bindings.court.values import Answer
from noria.client.disputes import after_job, consent
from noria.operate.web import jobs as web
from noria.work.units.receipts import Status
from tests.cli.command import assert_one_line_error, noria_here, unwrapped
from tests.client.disputes.world import CHARGED, LIAR, WALLET
from tests.client.runtime import python_runtime
from tests.contracts.market import key_of


@pytest.fixture
def connect(world, monkeypatch):
    opened = AsyncMock(return_value=world.chain)
    world.chain.block_seconds = 0
    for module in network_access, after_job:
        monkeypatch.setattr(module, "open_requester_access", opened)
    monkeypatch.setattr(network_access, "finality_problem", AsyncMock(return_value=""))
    monkeypatch.setattr("noria.account.jobs.store.open_wallet", lambda create: WALLET)
    return opened


@pytest.fixture
def run(connect, capsys):
    return partial(noria_here, capsys)


@pytest.mark.slow
def test_the_commands_lead_from_a_finding_to_the_refund(world, run):
    assert "no disputes" in run("job", "disputes").stderr
    assert_one_line_error(run("job", "dispute", 1), 1, "nothing to dispute")
    assert_one_line_error(run("job", "dispute", 2), 2, "no job 2")
    unit = world.accuse().hex()
    assert "`noria job dispute 1` opens a case" in run("job", "disputes").stdout
    assert_one_line_error(run("job", "dispute"), 1, "--yes")
    assert_one_line_error(run("court", "show"), 1, "no case yet")

    done = run("job", "dispute", "--yes", "--json")
    assert done.returncode == 0, done
    [row] = json.loads(done.stdout)["disputes"]
    assert row["refunded_wei"] == str(CHARGED)
    shown = unwrapped(run("job", "show").stdout)
    assert all(unwrapped(line) in shown for line in row["story"])
    for name in "1", unit[:8], f"0x{unit.upper()}\n":
        assert "127 of 127 seats: ok" in run("court", "show", name).stdout
    case = json.loads(run("court", "show", "--json").stdout)
    assert sum(case["answers"][0]["jurors"].values()) == 127
    assert "does not have the program" in case["local_problem"]
    assert (case["unverified"], row["reward_wei"] is None) == ([], False)
    for name in "0", "2", "0x", "ff" * 32, "ff" * 33, "ff" * 8, "²", "":
        assert_one_line_error(run("court", "show", name), 2)


def test_a_light_client_marks_the_jurors_and_shows_no_reward_from_an_event(world, run, monkeypatch):
    for name in "confirmation_blocks", "confirmation_seconds":
        monkeypatch.setattr(type(world.chain), name, 0, raising=False)
    world.accuse()
    [row] = json.loads(run("job", "dispute", "--yes", "--json").stdout)["disputes"]
    assert (row["refunded_wei"], row["reward_wei"]) == (str(CHARGED), None)
    assert json.loads(run("court", "show", "--json").stdout)["unverified"] == ["jurors"]
    assert "(unverified)" in run("court", "show").stdout


def test_an_uncovered_unit_another_wallet_and_a_missing_node_are_explained(world, run, connect, monkeypatch):
    world.accuse(input=None)
    refused = run("job", "dispute", "--yes")
    assert_one_line_error(refused, 1, "not possible")
    assert "confidential" in refused.stdout
    monkeypatch.setattr("noria.account.jobs.store.open_wallet", lambda create: wallet.Wallet(key_of(0)))
    assert_one_line_error(run("job", "dispute"), 1, "NORIA_WALLET")
    connect.side_effect = NoNode("no node answers")
    for command in "show", "disputes":
        assert "The court's state is unknown: no node answers." in run("job", command).stdout
    after_job.dispute_after_job(None, WALLET, world.row, consent=True, say=world.said.append)
    assert "the dispute has stopped: no node answers" in world.said[-1]


@pytest.mark.slow
def test_court_show_exposes_a_corrupt_jury(world, run):
    world.court.decide(Answer(Status.OK, bytes(32), 1), program=python_runtime().program_id)
    assert_one_line_error(run("court", "show"), 1, "contradicts the jury")
    assert run("court", "show", "--no-run").returncode == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("given", "is_local", "is_public", "cases"),
    [
        (True, False, False, 1),
        (None, True, True, 1),
        (None, True, False, 0),
        (None, False, True, 0),
        (False, True, True, 0),
    ],
)
async def test_consent_after_a_job_inside_an_event_loop(
    world, connect, monkeypatch, given, is_local, is_public, cases
):
    world.accuse(is_public=is_public)
    monkeypatch.setattr(consent, "is_local_network", lambda *_: is_local)
    after_job.dispute_after_job(None, WALLET, world.row, consent=given, say=world.said.append)
    assert world.cases == cases
    assert ("Your wallet received" if cases else "noria job dispute 1") in world.said[-1]


def test_only_the_chain_of_a_local_folder_is_local(court_genesis, tmp_path):
    spec, _ = court_genesis
    root = genesis_root_of(spec)
    (tmp_path / "chain.json").write_bytes(spec.to_json())
    assert not consent.is_local_network(root, str(tmp_path))
    (tmp_path / "network.json").write_text("{}")
    assert consent.is_local_network(root, str(tmp_path))
    assert not consent.is_local_network(bytes(32), str(tmp_path))


@pytest.mark.parametrize(
    ("typed", "agrees"), [(b"Yes\n", True), (b"\n", False), (b"\x04", False), (b"", False)]
)
async def test_only_a_yes_after_the_question_consents(world, monkeypatch, typed, agrees):
    world.accuse()
    keys, terminal = pty.openpty()
    with os.fdopen(keys, "r+b", 0) as keyboard, os.fdopen(terminal) as stdin:
        monkeypatch.setattr(sys, "stdin", stdin)
        monkeypatch.setattr(consent, "_has_terminal", lambda: True)
        monkeypatch.setattr(consent, "ANSWER_SECONDS", 60 if typed else 0.01)
        keyboard.write(b"y\n")
        keyboard.readline()  # The echo shows that the terminal has the early answer.
        asyncio.get_running_loop().call_soon(keyboard.write, typed)
        answer = await consent.obtain_consent(
            world.disputes()[0], given=None, node=None, say=world.said.append
        )
    assert answer is agrees
    assert "publishes" in world.said[1]


async def test_the_web_page_gets_the_story(world, monkeypatch):
    monkeypatch.setattr(web, "CHAIN_SECONDS", 60)
    world.accuse()
    world.court.convict(world.job, LIAR, world.court.decide())
    visitor = Mock(**{"upstream.connected.return_value": nullcontext(world.chain)})
    [dispute] = (await web.show(visitor, world.row))["disputes"]
    assert "got back 3 NOR" in dispute["story"][2]
