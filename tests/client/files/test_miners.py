"""Files from dishonest miners, with the real sandbox."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from noria import MalformedResult
from noria.market.requester.journal import JobJournal
from noria.market.requester.unit_listing import UnitListing
from tests.client.network_world import executor, world
from tests.market.requester.fakes import Behaviour

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    Path("input").write_text("true")


def shout(path: Path) -> None:
    Path("copy").write_text(path.read_text().upper())


def forger(old: bytes, new: bytes) -> Behaviour:
    return Behaviour(lie=lambda outcome, _: replace(outcome, output=outcome.output.replace(old, new)))


def test_a_wrong_file_bans_its_miner_and_the_right_one_is_written(monkeypatch, tmp_path):
    with world(monkeypatch, tmp_path, [forger(b"TRUE", b"FAKE"), Behaviour()]):
        with executor(miners=2, replicas=2, output="out") as made:
            future = made.submit(shout, Path("input"))
            future.result()
        assert [each.state for each in made.stats().places] == ["banned", "closed"]
    assert (future.receipt.own_run, future.files, Path("out/copy").read_text()) == (
        True,
        {"copy": b"TRUE"},
        "TRUE",
    )


def test_an_unchecked_miner_cannot_return_a_file_outside_the_folder(monkeypatch, tmp_path):
    with (
        world(monkeypatch, tmp_path, [forger(b"copy", b"../a")]),
        executor(miners=1, replicas=1, sample=0, output="out") as made,
        pytest.raises(MalformedResult, match="invalid file"),
    ):
        made.submit(shout, Path("input")).result()
    assert [path.name for path in Path().rglob("*") if path.is_file()] == ["input"]


def test_the_journal_knows_the_exception_of_a_call_with_files(monkeypatch, tmp_path):
    with world(monkeypatch, tmp_path), executor() as made:
        assert isinstance(
            made.submit(lambda path: int(path.read_text()), Path("input")).exception(), ValueError
        )
    with closing(JobJournal()) as journal, closing(UnitListing(journal, 1)) as listing:
        assert [each.kind for each in listing.summary().failures] == ["ValueError"]


def test_an_unchecked_miner_cannot_replace_a_file_that_writes_does_not_name(monkeypatch, tmp_path):
    Path("mine").write_text("mine")
    name = str(Path("input").absolute())
    with (
        world(monkeypatch, tmp_path, [forger(b"copy", b"mine")]),
        executor(miners=1, replicas=1, sample=0, files=["input"], writes=["a.txt"]) as made,
    ):
        made.submit(lambda: Path("a.txt").write_text(Path(name).read_text())).result()
        made.submit(shout, Path("input")).result()
    assert (Path("a.txt").read_text(), Path("mine").read_text()) == ("true", "mine")
