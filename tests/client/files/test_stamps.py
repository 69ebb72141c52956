"""Returned files keep their order, their set times and their privacy, and no report opens one."""

import os
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria import FileNotWritten
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.partials import partial_name
from noria.native.reports import CallReport, agreed_log
from noria.work.files.manifest import Entry, Folder
from tests.client.files.forged import answer, deliver, line

TWO = Folder([Entry("a", 0, ()), Entry("b", 0, ())])


def mode(name):
    return Path(name).stat().st_mode & 0o777


def test_order_times_and_privacy_hold_across_the_places_and_the_output_folder():
    names = "data/index", "data/old", "data/tie", "table"
    for _ in range(2):
        files = ExecutorFiles(["data"], "results", ["data"], keeps_tmp=True)
        assert answer(files.call(None)[2], line("s2,-2,1,", "t,5000000000,,", "p,,7,63"), *names) is None
        index, old, tie, table = map(os.path.getmtime, [*names[:3], "results/table"])
        assert old == 5
        assert Path("data/a.txt").stat().st_mtime <= table == tie < index <= time.time()
        assert (mode("data/tie") & 0o007, mode("results/table")) == (0, 0o600)
        # The second round finds equal contents.
        Path("results/table").chmod(0o644)


@pytest.mark.parametrize("text", ["", "mine"])
@pytest.mark.parametrize(("before", "note", "after"), [(0o600, "p0", 0o600), (0o664, "p-1", 0o600)])
def test_a_report_only_ever_closes_an_existing_file(text, before, note, after):
    Path("data/a.txt").write_text(text)
    Path("data/a.txt").chmod(before)
    deliver(line(note, f"s{10**18}"), "data/a.txt")
    assert mode("data/a.txt") == after
    assert Path("data/a.txt").stat().st_mtime <= time.time()


@pytest.mark.parametrize("note", ["t", "p1,2", "sx", "c"])
def test_a_missing_or_invalid_column_is_told(note):
    with pytest.warns(FileNotWritten, match="may lack their times"):
        deliver(line(note), "data/new")


def test_replicas_may_differ_in_the_order_but_not_in_set_times():
    def agreed(*logs):
        changes = CallReport.parse(agreed_log(logs)).changes(TWO)
        assert not changes.disputed
        return [(each.rank, each.time_ns) for each in changes.stamps.values()], changes.lacks_stamps

    assert agreed(line("s1,-1", "t,7"), line("s,1", "t,7")) == ([(1, None), (0, 7)], False)
    assert agreed(line("t,7"), line()) == ([(0, None), (0, None)], True)


@given(st.lists(st.builds(str.__add__, st.sampled_from("stp"), st.text("-,019x", max_size=24)), max_size=4))
def test_the_stamps_of_any_notes_are_bounded(notes):
    for stamp in CallReport.parse(line(*notes)).changes(TWO).stamps.values():
        assert 0 <= stamp.rank <= 2
        assert not stamp.closed & ~0o077


def test_a_partial_file_goes_at_once_only_if_its_writer_is_certainly_dead():
    alive = partial_name()
    # No system has so high an id.
    dead = alive.replace(f"-{os.getpid()}-", "-999999999-")
    elsewhere = dead.replace(".noria-", ".noria-0")
    for name in alive, dead, elsewhere:
        Path("data", name).touch()
    deliver(line(), "data/new")
    assert {path.name for path in Path("data").glob(".*")} == {alive, elsewhere}


def test_a_write_to_the_copy_of_a_sent_link_blames_no_miner():
    Path("data/link").symlink_to("a.txt")
    files = ExecutorFiles(["data"], writes=["data"], keeps_tmp=True)
    error = answer(files.call(None)[2], line(), "data/link")
    assert isinstance(error, OSError)
    assert "write to the link's target" in str(error)
