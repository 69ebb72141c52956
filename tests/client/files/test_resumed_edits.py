"""A resumed run never applies a finished edit again, and never takes an old result for a new input."""

import os
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from noria import LocalExecutor
from noria.client.resume.program import current_script_run
from noria.client.resume.record import ResultRecord
from tests.client.files.differential import named

pytestmark = pytest.mark.long

SANDBOX = partial(LocalExecutor, 1)
A = Path("data/a.txt")


def append(path, text=""):
    with path.open("a") as file:
        file.write(text.read_text() if isinstance(text, Path) else text + os.environ.get("MORE", ""))
    return path.read_text()


def write(path, text):
    path.write_text(text)


def run(tier, *calls, **options):
    """Make the calls one after another, and return each one's value and whether it was reused."""
    current_script_run().id = os.urandom(8)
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


def test_a_map_whose_calls_share_their_files_edits_each_once():
    names = ["data/a.txt", "data/b é.txt"]
    for _ in range(2):
        with SANDBOX(files=names, writes=["data"], resume="run") as executor:
            assert list(executor.map(lambda name: append(Path(name), "+"), names)) == ["one+", "two+"]


def test_the_users_new_input_makes_a_new_call(capsys):
    for day in "12":
        Path("data/today").write_text(day)
        run(SANDBOX, (append, A, Path("data/today")))
    assert A.read_text() == "one12"
    assert "count as new" in capsys.readouterr().err


def test_an_earlier_calls_new_file_makes_a_new_call():
    for text in "xy":
        assert run(SANDBOX, (write, A, text), (append, A, "+"))[1] == (f"{text}+", False)


def test_going_back_to_an_earlier_argument_brings_its_file_back():
    for text in "xyx":
        run(SANDBOX, (write, A, text))
        assert A.read_text() == text


def test_a_table_grows_by_each_days_rows():
    today = Path("data/today")
    for day in "123":
        run(SANDBOX, (write, today, day), (append, A, today))
    assert A.read_text() == "one123"


def test_a_rerun_that_undoes_a_later_edit_is_named():
    run(SANDBOX, (append, A, "1"), (append, A, "2"))
    run(SANDBOX, (append, A, "1"), env={"MORE": "!"}, changed="rerun")
    assert (A.read_text(), list(named())) == ("one1!", [str(A)])


def test_items_may_be_added_and_reordered():
    for items in "xz", "xyz", "wzyx":
        run(SANDBOX, *((append, A, item) for item in items))
    assert A.read_text() == "onexzyw"
