"""A job whose miners send it no live logs."""

import asyncio
import threading

import pytest

from noria import ProgramExecutor
from noria.account.wallet import Wallet
from noria.market.requester.assignment import log_poller
from tests.client.network_world import world
from tests.market.requester.fakes import key_of
from tests.node.networks import wait_for
from tests.work.modules import ECHO, place


@pytest.mark.long
def test_the_sessions_go_on_and_the_lines_come_with_the_result(monkeypatch, tmp_path, capsys):
    monkeypatch.setattr(log_poller, "POLL_SECONDS", 0.01)
    may_run = threading.Event()

    async def run_later(*arguments, **named):
        await asyncio.to_thread(may_run.wait, 60)
        return await made.runs.run(*arguments, **named)

    with world(monkeypatch, tmp_path, program=place(tmp_path, ECHO)) as made:
        for miner in made.miners:
            miner.behaviour.run = run_later
            miner.behaviour.sends_logs = False
        with ProgramExecutor(ECHO, wallet=Wallet(key_of(4_711)), logs=True) as executor:
            future = executor.submit_input(b"hello", label="greeting")
            wait_for("the note", lambda: "only to the members" in capsys.readouterr().err, 60)
            may_run.set()
            assert future.result(60) == b"hello"
            assert len(future.receipt.miners) == 2
            assert {each.state for each in executor.stats().assignments} == {"ready"}
    assert capsys.readouterr().err == "[call 0: greeting] hello\n"
