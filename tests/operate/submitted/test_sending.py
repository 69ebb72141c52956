"""Submissions of one wallet take turns, and their last words agree with their errors."""

import asyncio
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from noria.market.messages import ScriptState
from noria.native.driver.purse import PurseError
from noria.operate.submitted import records, sending
from noria.operate.submitted.project import read_project
from noria.operate.submitted.sending import ScriptOptions, Submission
from noria.primitives.errors import OperationError
from tests.native.driver.group_chain import BUDGET, OTHER, WALLET, GroupChain, Submitted

AWAIT_HOST = Submission._await_host


@pytest.fixture
def chain(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> GroupChain:
    """A chain on which only the purses move. Each sending lets the other tasks run first."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr(records, "network_file", lambda: tmp_path / "config/network")
    for name in "_order", "_await_host":
        monkeypatch.setattr(Submission, name, AsyncMock())
    for name in "_fund", "_await_job":
        monkeypatch.setattr(sending, name, AsyncMock())
    chain = GroupChain(tmp_path / "chain")
    send = chain.send

    async def send_late(raw: bytes):
        await asyncio.sleep(0.01)
        return await send(raw)

    chain.send = send_late
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    return chain


def submission_of(script: Submitted) -> Submission:
    submission = Submission(ScriptOptions.parse(None, None, "1h", "1 GiB"), print, print)
    submission._prepare = AsyncMock(return_value=(script.record, None))
    submission._may_have_job = True
    return submission


async def run(submission: Submission, chain: GroupChain) -> None:
    wallet = SimpleNamespace(key=WALLET, address=WALLET.address)
    await submission.run(chain, wallet, read_project(Path.cwd(), ["true"], (), ()), None)


async def test_parallel_submissions_each_get_one_purse(chain: GroupChain) -> None:
    scripts = [Submitted(chain, str(number)) for number in range(3)]
    await asyncio.gather(*(run(submission_of(each), chain) for each in scripts))
    assert [await chain.balance(each.key.address) for each in scripts] == [BUDGET] * 3


async def test_a_purse_that_another_payment_has_replaced_is_said_to_be_in_the_wallet(
    chain: GroupChain,
) -> None:
    send = chain.send

    async def be_overtaken(raw: bytes):
        chain.send = send
        await chain.pay(WALLET, OTHER.address, 1)
        return await send(raw)

    chain.send = be_overtaken
    submission = submission_of(Submitted(chain))
    with pytest.raises(PurseError, match="still in the wallet"):
        await run(submission, chain)
    assert submission.last_words().startswith(
        "the script will not run, and its purse is still in your wallet"
    )


async def test_a_stuck_submission_holds_up_no_other_for_ever(chain: GroupChain, monkeypatch) -> None:
    monkeypatch.setattr(records, "TURN_SECONDS", 0)
    submission = submission_of(Submitted(chain))
    async with records.submitting_turn(WALLET.address, print):
        with pytest.raises(records.ScriptInUse):
            await run(submission, chain)
    assert submission.last_words().startswith("nothing was submitted")


@pytest.mark.parametrize(("install_seconds", "fails"), [(60, True), (0, False)])
async def test_an_installation_is_watched_to_its_end_or_its_limit(
    chain: GroupChain, monkeypatch, capsys, install_seconds: int, fails: bool
) -> None:
    steps = [("stored", "downloading"), ("stored", "downloading"), ("stored", "linking"), ("ended", "broken")]
    states = [ScriptState("0" * 16, phase, reason, None, 1, True) for phase, reason in steps]
    link = SimpleNamespace(state=AsyncMock(side_effect=states))
    monkeypatch.setattr(sending, "link_to", lambda *_: nullcontext(link))
    for name in "CHAIN_SECONDS", "START_SECONDS", "PAUSE_SECONDS", "PROGRESS_SECONDS":
        monkeypatch.setattr(sending, name, 0)
    script = Submitted(chain)
    submission = submission_of(script)
    submission.record = script.record
    with pytest.raises(OperationError, match="broken") if fails else nullcontext():
        await AWAIT_HOST(submission, chain, script.record, install_seconds)
    shown = [line.rpartition(": ")[2] for line in capsys.readouterr().out.splitlines()[1:]]
    assert shown == (["downloading", "linking"] if fails else [])
    assert ("goes on without this machine" in submission.last_words()) != fails
