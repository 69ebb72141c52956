"""A result that is contradicted after its delivery never reaches the next run."""

import json
from dataclasses import replace

import pytest

from noria import ResultsCorrected
from noria.account.wallet import Wallet
from noria.batch.job.batch_job import BatchJob
from noria.batch.job.script import map_on_miners
from noria.batch.map import ScriptMap
from noria.market.requester.verification.reruns import Reruns
from noria.primitives.types import NOR
from tests.client.network_world import executor, world
from tests.market.requester.fakes import Behaviour, key_of

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::noria.NotCovered")]

OPTIONS = {"replicas": 1, "sample": 0}


@pytest.fixture
def lying_world(monkeypatch, tmp_path):
    """The first TRUE becomes FAKE. It is then doubted, as it would be after a late miner's claim."""
    lies = [b"FAKE"]
    remember = Reruns.remember

    def lie(outcome, _):
        if lies and b"TRUE" in outcome.output:
            return replace(outcome, output=outcome.output.replace(b"TRUE", lies.pop()))
        return outcome

    def remember_and_doubt(reruns, unit, output, receipts):
        returned = remember(reruns, unit, output, receipts)
        if b"FAKE" in output:
            reruns.doubt(returned)
        return returned

    monkeypatch.setattr("noria.market.requester.scheduling.timeouts.STRAGGLER_SECONDS", 600)
    monkeypatch.setattr("noria.market.requester.scheduling.timeouts.STUCK_SECONDS", 600)
    monkeypatch.setattr(Reruns, "remember", remember_and_doubt)
    # A ban would hide all results of the liar, but not every contradiction ends in one.
    monkeypatch.setattr("noria.market.requester.journal.JobJournal.bans", lambda *_: {})
    return lambda: world(monkeypatch, tmp_path, [Behaviour(lie=lie) for _ in range(3)])


def test_a_resume_folder_repeats_the_call_once(lying_world):
    futures = []

    def run():
        with lying_world(), executor(resume="run", **OPTIONS) as made:
            futures[:] = [made.submit(str.upper, word) for word in ("true", "other")]
        return [(future.result(), future.is_reused) for future in futures]

    with pytest.raises(ResultsCorrected):
        run()
    assert [future.result() for future in futures] == ["FAKE", "OTHER"]
    assert run() == [("TRUE", False), ("OTHER", True)]
    assert run() == [("TRUE", True), ("OTHER", True)]


def test_a_results_file_loses_the_line(lying_world, tmp_path):
    (tmp_path / "f.py").write_text("def main(word): return word.upper()")
    (tmp_path / "in.jsonl").write_text('"other"\n"true"\n')
    request = ScriptMap(tmp_path / "f.py", str(tmp_path / "in.jsonl"), tmp_path / "out.jsonl")
    job = BatchJob(4 * NOR, {"wallet": Wallet(key_of(4_711)), **OPTIONS})
    with lying_world(), pytest.raises(ResultsCorrected):
        map_on_miners(job, request)
    assert json.loads(request.output.read_text())["result"] == "OTHER"


def test_a_results_file_loses_every_line_of_a_void_group(lying_world, tmp_path):
    (tmp_path / "f.py").write_text("def main(word): return word.upper()")
    (tmp_path / "in.jsonl").write_text("".join(f'"{"true" * (n in (100, 101))} {n}"\n' for n in range(130)))
    request = ScriptMap(tmp_path / "f.py", str(tmp_path / "in.jsonl"), tmp_path / "out.jsonl")
    job = BatchJob(4 * NOR, {"wallet": Wallet(key_of(4_711)), **OPTIONS})
    with lying_world(), pytest.raises(ResultsCorrected):
        map_on_miners(job, request)
    assert "FAKE" not in request.output.read_text()
    assert 8 <= len(request.output.read_text().splitlines()) < 129
