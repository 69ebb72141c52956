"""Sent files are ordinary files, a call's changes are reported, and none reaches another call."""

import base64
import errno
import json
import os
import sqlite3
import sys
import time
import zlib
from contextlib import closing
from itertools import accumulate
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria._core import MachineFailure
from noria.client.files.diagnostics.advice import advise
from noria.client.files.renaming import UNCHANGED
from noria.jail import launcher, links, placing, worker
from noria.jail.copies import SENT_DETAILS
from noria.jail.folder import MountLayout
from noria.jail.inputs import Inputs
from noria.jail.protocol.calls import Call, InvalidCall, pack_header
from noria.jail.protocol.outputs import split_result
from noria.jail.sent_files import CHANGED
from noria.native.bootstrap.references import OUTSIDE_VARIABLE
from noria.work.files.manifest import CHUNK_BYTES
from noria.work.units.receipts import Status
from tests.native.jails import source_of

pytestmark = pytest.mark.slow

TIME = 1_700_000_000
PROJECT = "/home/ada/lab/study"
BIG = b"B" * (CHUNK_BYTES + 1)
LOOK = "stat -c '%F %a %Y' big middle; cksum big middle"


def detailed(files, spool, programs=()):
    rows = {name: (TIME * 10**9, name in programs) for name in files}
    return source_of(files | {SENT_DETAILS: json.dumps(rows).encode()}, spool)


def notes_of(ended):
    line = ended.log.decode().partition(worker.GONE)[2].split("\n")[0]
    return zlib.decompress(base64.b64decode(line)).decode().split("\0") if line else []


@pytest.fixture
def linked(monkeypatch, tmp_path):
    """Files of which two are linked, and one of these is shared. Calls own them, as without root."""
    monkeypatch.setattr(placing, "COPIED_BYTES_MAX", 10)
    adopt = links.LinkedFiles._adopt

    def hand_over(self, entry, placement):
        if os.geteuid() == 0:
            os.chown(self._jail.files / entry.path, launcher.NOBODY, launcher.NOBODY)
        return adopt(self, entry, placement)

    monkeypatch.setattr(links.LinkedFiles, "_adopt", hand_over)
    return detailed({"big": BIG, "middle": b"m" * 100, "small": b"s"}, tmp_path / "in")


@pytest.mark.parametrize(
    ("folder", "modes"),
    [("", ["744", "555", "755"]), (PROJECT, ["644", "444", "755"])],
    ids=["job", "mirror"],
)
def test_sent_files_are_ordinary_and_have_their_times(bench, tmp_path, monkeypatch, folder, modes):
    monkeypatch.setattr(placing, "COPIED_BYTES_MAX", 10)
    files = {"d/a": b"a", "d/big": BIG, "d/run": b"r", "d/": b""}
    script = "pwd -P; stat -c %Y d; find . -type f -printf '%P %m %Ts\\n' | sort"
    for seconds in TIME, TIME + 1:
        rows = {name: (seconds * 10**9, name == "d/run") for name in files}
        sent = {name: files[name] for name in files if name != "d/"} | {
            SENT_DETAILS: json.dumps(rows).encode()
        }
        lines = bench.stdout(script, files=source_of(sent, tmp_path / "in"), folder=folder).splitlines()
        listed = [f"{name} {mode} {seconds}" for name, mode in zip(files, modes, strict=False)]
        assert lines == [folder or "/job", str(seconds), *listed]


def test_a_call_with_other_files_finds_the_folder_that_a_new_jail_would_give(bench, tmp_path):
    look = f"find . -mindepth 1 -printf '%P %y %m\\n' | sort; find . -type d ! -newermt @{TIME}"
    spoil = "find . -mindepth 1 -type d -exec touch {}/left \\; -exec touch -d @1 {} \\; -exec chmod 700 {} +"
    for number, names in enumerate([("a/b/long-name", "a/c/1", "d/1"), ("a/b/2", "d"), ("a/b/3",), ("a",)]):
        files = detailed(dict.fromkeys(names, b"x"), tmp_path / "in")
        expected = bench.stdout(look, files=files, owner=f"new {number}")
        assert bench.stdout(f"{look}; {spoil}", files=files, owner="warm") == expected
        # Without anything to remove, the folders keep their old times until the next call.
        bench.stdout("find . -mindepth 1 -type d -exec touch -d @1 {} +", files=files, owner="warm")


@pytest.mark.parametrize("folder", ["", PROJECT], ids=["job", "mirror"])
def test_the_notes_list_removals_and_execute_bits(bench, tmp_path, folder):
    files = {"d/a": b"a", "b": b"b", "c": b"c", "plain": b"p", "run": b"r", "empty/": b""}
    script = "rm -r d empty; chmod +x b; chmod -x plain; cp c copy; touch new; chmod +x new"
    source = detailed(files, tmp_path / "in", programs=("plain", "run"))
    ended = bench.run(script, files=source, folder=folder)
    # The order of the two new files depends on the clock's ticks.
    notes = [note for note in notes_of(ended) if note[0] != "s"]
    assert notes == ["o", "nplain", "rd/", "rd/a", "rempty/", "xb", "xnew"]
    assert [entry.path for entry in split_result(ended.status, ended.output)[1].entries] == ["copy", "new"]
    assert notes_of(bench.run("true", files=source, folder=folder)) == ["o"]
    if not folder:
        # A stored order of 0.7.0 has no details.
        assert notes_of(bench.run(script, files=source_of(files, tmp_path / "in"))) == ["rd/a"]


@pytest.mark.long
def test_a_runner_keeps_its_connection_to_a_sent_database_until_a_call_writes(bench, tmp_path):
    with closing(sqlite3.connect(tmp_path / "db")) as database:
        database.execute("create table rows (a)")
    options = {"files": detailed({"db": (tmp_path / "db").read_bytes()}, tmp_path / "in"), "owner": "db"}
    use = """
        import sqlite3, sys
        is_warm = hasattr(sys, "db")
        sys.db = sys.db if is_warm else sqlite3.connect("db", isolation_level=None)
        result = is_warm, sys.db.execute({!r}).fetchall()
    """
    read = use.format("select * from rows")
    assert [bench.value(read, **options) for _ in range(2)] == [(False, []), (True, [])]
    assert list(bench.new_files(use.format("insert into rows values (1)"), is_python=True, **options)) == [
        "db"
    ]
    assert bench.value(read, **options) == (False, [])


def test_thousands_of_files_keep_their_order_and_privacy_and_a_column_too_long_is_bare(bench, tmp_path):
    script = """
        import os, random, time
        os.umask(0o077)
        start = time.time_ns()
        for number in range(2000):
            open(f"{number}.txt", "w").close()
            os.utime(f"{number}.txt", ns=(0, random.getrandbits(59) if number % 2 else start + number))
    """
    files = detailed({"a": b"a"}, tmp_path / "in")
    notes = {note[0]: note[1:] for note in notes_of(bench.run(script, is_python=True, files=files))}
    names = sorted(range(2000), key=str)
    ranks = accumulate(int(cell or 0) for cell in notes["s"].split(","))
    assert list(ranks) == [0 if number % 2 else number // 2 + 1 for number in names]
    assert (set(notes["p"].split(",")), notes["t"], "c" in notes) == ({"63"}, "", False)


def test_a_long_list_of_notes_says_that_it_is_cut():
    removed = [f"r{os.urandom(20).hex()}" for _ in range(1000)]
    for start, expected in (["o"], ["o", "c"]), ([], removed[:2]):
        line = worker.gone_line((*start, *removed))
        assert len(line) < worker.GONE_BYTES_MAX + 100
        assert zlib.decompress(base64.b64decode(line.split()[-1])).decode().split("\0")[:2] == expected
    line = worker.gone_line(("o", f"r{os.urandom(9000).hex()}"))
    assert zlib.decompress(base64.b64decode(line.split()[-1])) == b"o\0c"


POKE = "touch -r {0} /tmp/t; chmod u+w {0}; printf X 1<> {0}; chmod u-w {0}; touch -r /tmp/t {0}"


@pytest.mark.long
def test_no_change_of_a_linked_file_reaches_a_later_call(bench, linked):
    first = bench.stdout(LOOK, files=linked, owner="later")
    assert first.startswith(f"regular file 555 {TIME}\n" * 2)
    for script, name in [
        ("! echo 1 >> big", ""),
        ("touch big middle; chmod 0 big middle", ""),
        ("chmod u+w big; : 1<> big", ""),
        ("mv big b && rm b middle", ""),
        (POKE.format("big"), "big"),
        (POKE.format("middle"), "middle"),
        ("chmod u+w big; exec >> big; rm big; echo", "big"),
    ]:
        ended = bench.run(script, files=linked, owner="later")
        if name:
            assert (ended.status, ended.output.decode()) == (Status.FAILED, CHANGED.format(name)), script
        else:
            assert (ended.status, split_result(ended.status, ended.output)[1].entries) == (Status.OK, ())
        assert bench.stdout(LOOK, files=linked, owner="later") == first, script


@pytest.mark.long
def test_a_change_fails_the_calls_of_its_own_job_and_no_other(bench, linked):
    def wait_for(name, count):
        while len(found := list(bench.folder.glob(f"jails/*/work/{name}"))) < count:
            assert not any(run.done() for run in readers)
            time.sleep(0.02)
        return found

    read = "mkfifo go; cat go; rm go; head -c1 big"
    readers = [bench.start(read, files=linked, owner=owner) for owner in ("own", "other")]
    gates = wait_for("go", 2)
    writer = bench.start(f"{POKE.format('big')}; touch done; sleep 100", files=linked, owner="own")
    wait_for("done", 1)
    writer.stop()
    for gate in gates:
        gate.write_bytes(b"")
    own, other = (run.result(100) for run in readers)
    assert own.output.decode() == CHANGED.format("big")
    assert split_result(other.status, other.output)[0] == b"B"
    assert bench.stdout("head -c1 big", files=linked, owner="own") == "B"


def test_a_refused_write_to_a_linked_file_names_the_option(linked, tmp_path):
    error = PermissionError(errno.EACCES, "Permission denied", "big")
    advise(error, tmp_path, linked, None, UNCHANGED)
    assert error.__notes__ == ["If the call writes to 'big', set writes=[\"big\"]"]


def test_a_client_without_details_gets_the_link_that_its_initializer_may_replace(bench, tmp_path, linked):
    files = source_of({"big": BIG, "other": BIG, ".noria/initargs/big/": b""}, tmp_path / "old")
    assert bench.stdout("stat -c %F big other", files=files) == "symbolic link\nregular file\n"
    assert bench.new_files("true", files=files) == {}


def test_the_jails_of_a_job_share_a_file_and_do_not_read_it_again(bench, linked, monkeypatch):
    monkeypatch.setattr(links.LinkedFiles, "_has_chunks", None)
    limits = [{}, {"memory_bytes": 256 << 20}, {}]
    assert len({bench.stdout("stat -c %i big", files=linked, owner="shares", **one) for one in limits}) == 1


@pytest.mark.long
def test_a_linked_file_counts_as_written_only_as_far_as_it_grows(new_bench, linked, tmp_path):
    bench = new_bench(storage_bytes=10 << 20)
    large = detailed({"big": bytes(9 << 20)}, tmp_path / "large")
    assert bench.run("sleep 0.3", files=large).status == Status.OK
    grow = "chmod u+w big; exec >> big; rm big; head -c 20M /dev/zero; sleep 100"
    assert bench.run(grow, files=large, seconds=60).milliseconds < 50_000


def test_a_failed_call_with_a_checkpoint_has_dropped_only_what_it_wrote(bench, linked):
    options = {"files": linked, "checkpoint": "run", "folder": PROJECT, "env": OUTSIDE}
    assert bench.new_files("touch run", **options) == {}
    script = "mkdir run; mv big run; echo 1 >> small; exit 1"
    ended = bench.run(script, **options)
    assert b'[["dropped", "small", ""]]' in ended.log
    assert "run/big" in [entry.path for entry in split_result(ended.status, ended.output)[1].entries]


LINKS = "/store\t.noria-up-1/store\n/mnt\t.noria-up-4/mnt\n/mnt/far\t.noria-up-4/mnt/far"
OUTSIDE = ((OUTSIDE_VARIABLE, LINKS),)


def test_a_mirror_has_outside_paths_as_ordinary_folders(bench, tmp_path, monkeypatch):
    monkeypatch.setattr(placing, "COPIED_BYTES_MAX", 10)
    files = {
        "a": b"a",
        ".noria-up-1/store/b": b"b",
        ".noria-up-1/store/big": BIG,
        ".noria-up-4/mnt/far": b"f",
    }
    options = {"files": detailed(files, tmp_path / "in"), "folder": PROJECT, "env": OUTSIDE}
    look = "find ../store -type f | sort; cat /mnt/far /job/.noria-up-1/store/b /job/a"
    assert bench.stdout(look, **options) == "../store/b\n../store/big\nfba"
    move = "import os; os.rename('../store/b', '/job/b'); os.rename('a', '../store/a')"
    assert bench.new_files(move, is_python=True, **options) == {".noria-up-1/store/a": b"a", "b": b"b"}
    ended = bench.run("cd ..; rm -r study; ln -s /tmp study", **options)
    assert {"ra", "r.noria-up-4/mnt/far"} < set(notes_of(ended))
    assert bench.stdout(look, **options) == "../store/b\n../store/big\nfba"
    # No client sends this name, which would be the working folder's.
    options["files"] = detailed({".noria-up-1/study": BIG}, tmp_path / "in")
    assert bench.stdout("head -c1 .noria-up-1/study", **options) == "B"


@pytest.mark.parametrize("folder", ["/tmp", "/usr/src/app", "/job/a", "/proc/1", str(Path(sys.base_prefix))])
def test_a_folder_that_the_jail_needs_is_refused_for_free(bench, folder):
    with pytest.raises(MachineFailure, match="move the project, or do without mirror"):
        bench.run("true", folder=folder)


@pytest.mark.parametrize("folder", ["/", "a", "/a/", "/a/../etc", "//a", "/.home/a", "/a\nb", "/a" * 33])
def test_a_folder_is_a_plain_absolute_path(bench, folder):
    with pytest.raises(InvalidCall, match="cannot work in"):
        pack_header(Call(1, 64 << 20, 1, b"", ("true",), folder=folder))
    # An agent gets the header without that check.
    with pytest.raises(MachineFailure, match="cannot work in"):
        bench.run("true", folder=folder)


PARTS = st.sampled_from(["lab", "study", "a", ".noria-up-1", ".noria-up-2", ".noria-up-3"])


@settings(max_examples=50, deadline=None)
@given(st.sets(st.lists(PARTS, min_size=1, max_size=3).map("/".join), min_size=2))
def test_no_two_names_have_one_place(names):
    layout = MountLayout(["lab", "study"])
    assert {layout.name_of(layout.place_of(name)) for name in names} == names


VALUES = st.none() | st.booleans() | st.integers() | st.floats() | st.just("1")


@settings(max_examples=50, deadline=None)
@given(st.binary(max_size=20) | st.lists(VALUES, max_size=3).map(lambda row: json.dumps({"a": row}).encode()))
def test_any_details_give_a_time_that_a_disk_takes(tmp_path_factory, data):
    spool = tmp_path_factory.getbasetemp() / "details"
    plan = placing.plan_folder(source_of({"a": b"", SENT_DETAILS: data}, spool), Call(1, 64 << 20, 1, b""))
    assert list(plan.files) == ["a"]
    os.utime(spool, ns=(plan.files["a"].time_ns or 0,) * 2)


def test_no_kept_file_is_read_through_a_link(bench, tmp_path):
    (tmp_path / "key").write_text("the miner's")
    # The new folder gives its file the name of the one behind the link.
    decoy = f"rm .noria-up-1; mkdir -p .noria-up-1/out; touch .noria-up-1/out/key; ln -s {tmp_path} ../out"
    script = f"{decoy}; echo 1 > log; echo 2 > ../log; exit 1"
    ended = bench.run(script, folder=PROJECT, env=OUTSIDE, keep_on_failure=(".",))
    assert bench.spool.read_bytes() == b"2\n1\n"
    kept = [entry.path for entry in split_result(ended.status, ended.output)[1].entries]
    assert kept == ["~kept/.noria-up-1/log", "~kept/log"]


def test_a_changed_file_counts_against_the_storage_until_its_last_jail_ends(tmp_path):
    source = source_of({"big": BIG}, tmp_path / "in")
    (entry,) = source.folder.entries
    for name in "kept", "first", "second":
        (tmp_path / name).mkdir()
    inputs = Inputs(tmp_path / "kept", 1 << 30)
    inputs.lay_out(source, tmp_path / "first", bool, circles={entry: "job"})
    inputs.discard(entry, "job")
    inputs.lay_out(source, tmp_path / "second", bool, circles={entry: "job"})
    assert not (tmp_path / "first/big").samefile(tmp_path / "second/big")
    assert inputs.trim(0) >= 2 * len(BIG)
    (tmp_path / "first/big").unlink()
    assert inputs.trim(0) == len(BIG)


@pytest.mark.long
def test_a_call_pays_for_folders_whose_names_are_too_long_in_bytes(bench):
    script = f"for _ in `seq 20`; do mkdir {'水' * 80}; cd -P 水*; done"
    assert bench.run(script).status == Status.OUTPUT_LIMIT


def test_details_with_more_rows_than_any_folder_has_are_not_decoded(tmp_path, monkeypatch):
    data = b"{%b}" % b",".join([b'"a":[0,true]'] * (placing.SENT_DETAILS_ROWS_MAX + 1))
    monkeypatch.setattr(placing, "_DETAILS", None)
    source = source_of({"a": b"", SENT_DETAILS: data}, tmp_path / "in")
    assert not placing.plan_folder(source, Call(1, 64 << 20, 1, b"")).has_details


def test_a_sent_path_that_is_too_long_is_no_fault_of_the_machine(bench, tmp_path):
    long = f"/{'n' * 249}"
    files = source_of({f"a{long * 13}": b""}, tmp_path / "in")
    with pytest.raises(MachineFailure, match="is too long: shorten it"):
        bench.run("true", files=files, folder=long * 4)
