"""A resumed run never applies a finished edit again, and never takes an old result for a new input."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from noria.client.resume.record import ResultRecord
from tests.client.files.differential import named

pytestmark = pytest.mark.filterwarnings("ignore::noria.RepeatedRandomNumbers")

A = Path("data/a.txt")


def append(path, text=""):
    with path.open("a") as file:
        file.write(text.read_text() if isinstance(text, Path) else text + os.environ.get("MORE", ""))
    return path.read_text()


def run(tier, *calls, **options):
    """Make the calls one after another, and return each one's value and whether it was reused."""
    with tier(writes=["data"], resume="run", **options) as executor:
        futures = (executor.submit(*call) for call in calls)
        return [(future.result(), future.is_reused) for future in futures]


def test_a_chain_of_edits_goes_on_where_it_stopped(tier):
    calls = [
        (append, A, "+"),
        (append, Path("data/log").absolute(), "row"),
        (append, A, "+"),
        (append, A, "!"),
    ]
    run(tier, *calls[:3])
    assert run(tier, *calls) == [("one+", True), ("row", True), ("one++", True), ("one++!", False)]
    assert (A.read_text(), Path("data/log").read_text()) == ("one++!", "row")
    assert not named()


def test_an_edit_whose_result_was_not_saved_runs_on_the_original(tier, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(ResultRecord, "save", Mock())
        run(tier, (append, A, "+"))
    assert run(tier, (append, A, "+")) == [("one+", False)]
    assert run(tier, (append, A, "+"), env={"MORE": "!"}, changed="rerun") == [("one+!", False)]
    assert A.read_text() == "one+!"
    assert not named()


def test_a_map_whose_calls_share_their_files_edits_each_once(tier):
    names = ["data/a.txt", "data/b é.txt"]
    for _ in range(2):
        with tier(files=names, writes=["data"], resume="run") as executor:
            assert list(executor.map(lambda name: append(Path(name), "+"), names)) == ["one+", "two+"]


def test_the_users_new_input_makes_a_new_call(tier, capsys):
    for day in "12":
        Path("data/today").write_text(day)
        run(tier, (append, A, Path("data/today")))
    assert A.read_text() == "one12"
    assert "their calls are new" in capsys.readouterr().err


def test_an_earlier_calls_new_file_makes_a_new_call(tier):
    def write(path, text):
        path.write_text(text)

    for text in "xy":
        assert run(tier, (write, A, text), (append, A, "+"))[1] == (f"{text}+", False)
