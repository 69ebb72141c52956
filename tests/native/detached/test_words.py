"""What ``detach`` refuses, and when the user is told to leave."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from noria import NativeExecutor
from noria.account.jobs import store
from noria.market.requester.detached_view import DetachedView, leaving_lines
from noria.market.requester.status import JobView
from noria.native.detached.announcer import LeaveAnnouncer
from noria.native.detached.book import OrderBook, OrderBookError
from noria.primitives.types import NOR
from tests.cli.command import assert_one_line_error, noria_here

HELD = DetachedView("sweep", 86_400, 1_000, 4, 0, str(6_000 * NOR), str(1_500 * NOR), "0", 3_600.0, "")


def snapshot(units=1_000, **changes):
    return JobView("running", "", "0", "0", 4, 1, job=17, units=units, detached=replace(HELD, **changes))


@pytest.mark.parametrize(
    ("options", "words"),
    [
        *[({"detach": each}, "up to 14 days") for each in (True, 0, -1, "15d", "soon", float("nan"))],
        ({"resume": None}, "needs a folder"),
        ({"detach": "1h"}, "time limit of 1 h"),
        ({"replicas": 2}, "compares the results"),
        ({"deadline": 60}, "follows from detach"),
    ],
)
def test_an_impossible_option_is_refused_before_anything_is_made(tmp_path, options, words):
    with pytest.raises(ValueError, match=words):
        NativeExecutor(
            **{"resume": tmp_path / "sweep", "detach": "3d", "node": "http://127.0.0.1:1"} | options
        )
    assert not (tmp_path / "sweep").exists()


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--detach 3d", "--detach needs --native"),
        ("--native --detach 3d", "add --output-dir"),
        ("--native --output-dir out --detach 15d", "--detach must be a time of up to 14 days"),
        ("--native --output-dir out --detach 1h", "lower --time-limit"),
        *[
            (f"--native --output-dir out --detach 3d {each}", f"error: {each.split()[0]} ")
            for each in ("--local", "--jobs 2", "--halt now", "--retries 1", "--replicas 2", "--deadline 1h")
        ],
        ("--native --output-dir out --detach 3d --files table --writes table", "lines in turn"),
    ],
)
def test_a_command_refuses_what_cannot_detach(tmp_path, monkeypatch, capsys, options, words):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "table").write_text("a\nb\n")
    outcome = noria_here(capsys, "job", "run", *options.split(), "--map", "table", "--", "echo", "{}")
    assert_one_line_error(outcome, 2, words)


def test_the_permission_to_leave_has_the_remarks_about_machines():
    assert "Left out: ws3" in leaving_lines(17, replace(HELD, remarks=("Left out: ws3",)), 0)


def test_this_machine_cannot_detach():
    with pytest.raises(ValueError, match="needs miners"):
        NativeExecutor.local(detach="3d")


def test_a_book_has_one_user(tmp_path):
    book = OrderBook(tmp_path)
    with pytest.raises(OrderBookError, match="another executor"):
        OrderBook(tmp_path)
    book.close()
    OrderBook(tmp_path).close()


def test_the_permission_to_leave_comes_once_and_is_taken_back_for_further_calls():
    said = []
    announcer = LeaveAnnouncer(said.append, lambda: 0.0)
    for view in (snapshot(obstacle="not final"), snapshot(), snapshot(obstacle="offline"), snapshot(calls=9)):
        announcer.update(view)
    (text,) = said
    assert text.startswith(
        "job 17: all 1,000 calls are at 4 miners, with up to 6000 NOR prepaid. You can leave."
    )
    assert "without working: at most 1500 NOR" in text
    assert "before 1970-01-02 00:00:00 UTC" in text
    assert "miss that deadline" not in text
    announcer.update(snapshot(1_001, waiting=1, obstacle="no room"))
    announcer.update(snapshot(1_001, longest_seconds=2 * 86_400))
    assert said[1] == "job 17: do not leave yet: no room"
    assert "they need 2 d, and miss that deadline" in said[2]


def test_a_lasting_obstacle_is_explained_once():
    said = []
    now = 0.0
    announcer = LeaveAnnouncer(said.append, lambda: now)
    while now < 100:
        announcer.update(snapshot(obstacle="no money"))
        now += 1
    assert said == ["job 17: do not leave yet: no money"]


def test_a_stored_snapshot_is_not_told_as_the_present(monkeypatch):
    monkeypatch.setattr(store, "view_of", lambda _: snapshot())
    words = store.detached_words(Mock(state=store.DETACHED, number=17))
    assert "at the last contact, 1,000 calls were at 4 miners" in words
