"""A failed call shows the ends of its text files, and returns those of ``keep_on_failure``."""

import json
import os
import pickle
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from noria import NativeExecutor, OutOfFuel, ProgramFailed
from noria.jail.protocol.calls import Call
from noria.jail.protocol.notes import TAIL, connection_lines
from noria.jail.protocol.outputs import is_salvage, pack_failure
from noria.jail.salvage import tails
from noria.jail.salvage.tails import TAIL_BYTES, tail_lines
from noria.native.files.failed_files import save_kept_files, tail_notes
from noria.native.job.replicas import do_agree
from noria.native.limits import NativeCallOptions, kept_paths
from noria.native.reports import CallReport
from noria.primitives.errors import InvalidOption
from noria.work.units.receipts import Status
from tests.cli.command import noria
from tests.native.jails import require_jail, source_of

SECRET = "correct-horse-battery"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


def write(files):
    for time, (name, data) in enumerate(files.items()):
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(data)
        os.utime(name, (time, time))


def shown():
    return tail_notes(CallReport.parse(tail_lines(Path("work"), Path("sent"))))


def contents(folder):
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


def test_only_the_newest_text_that_the_call_has_written_is_shown():
    write({"sent/same": b"input", "sent/edited": b"old", "keys/key": b"the miner's"})
    write(
        {
            "work/oldest": b"one too many",
            "work/edited": b"new",
            "work/logs/long": b"x" * TAIL_BYTES + b" the rest of a secret\nwhole\n",
            "work/bar": b"1%\r\x1b[31m2%\x1b[0m\x07\n\n",
            "work/same": b"input",
            "work/binary": b"a\0b",
            "work/.netrc": b"password",
        }
    )
    Path("work/link").symlink_to("../keys/key")
    Path("work/linked").symlink_to("../keys")
    os.mkfifo("work/pipe")
    assert shown() == [
        "The end of its file bar:\n| 1%\n| 2%?",
        "The end of its file logs/long:\n| whole",
        "The end of its file edited:\n| new",
    ]


def test_names_that_a_living_call_swaps_lead_nowhere(monkeypatch):
    write({"keys/key": b"the miner's", "work/log": b"text"})
    Path("work/link").symlink_to("../keys/key")
    Path("work/linked").symlink_to("../keys")
    os.mkfifo("work/pipe")
    listed = [(0, name) for name in ("link", "linked/key", "pipe", "log")]
    monkeypatch.setattr(tails, "_small_files", lambda *_: listed)
    assert shown() == ["The end of its file log:\n| text"]


def test_neither_a_call_nor_a_miner_can_flood_the_error():
    line = b'"' * (TAIL_BYTES // 8 - 2) + b"\n"
    write({f"work/{chr(34) * 190}{number}": line * 99 for number in range(9)})
    assert len(tail_lines(Path("work"), Path("sent"))) < 24 << 10
    assert [note.count("\n") for note in shown()] == [8, 8, 8]
    rows = [(f"0:\x1b{name}\n", f"{number}\x1b[2J\n" * 99) for name in range(9) for number in range(20)]
    notes = tail_notes(CallReport.parse(connection_lines(TAIL, rows)))
    assert [note.count("\n") for note in notes] == [8, 8, 8]
    assert "".join(notes).replace("\n", "").isprintable()


@pytest.mark.parametrize("name", ["", "/", "../..", "a/../..", "*.log", "a\n", 3])
def test_a_path_that_could_keep_nothing_is_refused(name):
    with pytest.raises(InvalidOption, match="keep_on_failure"):
        kept_paths([name])


def test_replicas_cannot_keep_files():
    with pytest.raises(InvalidOption, match="needs one replica"):
        NativeCallOptions(replicas=2, keep_on_failure=("logs",)).header()


def test_a_miner_can_return_only_the_named_files(tmp_path):
    call = Call(1, 1 << 30, 1, b"", ("true",), checkpoint="state", keep_on_failure=kept_paths(["./logs/"]))
    asked = {"state": b"1", "~kept/logs/a": b"2"}
    assert is_salvage(source_of(asked, tmp_path / "spool").folder, call)
    returned = source_of(asked | {"~kept/logs2": b"3"}, tmp_path / "spool")
    assert not is_salvage(returned.folder, call)
    assert contents(save_kept_files(returned, call)[0]) == {"logs/a": "2"}


def test_kept_files_plant_no_code_and_leave_room_on_the_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Mock(free=1 << 30))
    call = Call(1, 1 << 30, 1, b"", ("true",), keep_on_failure=kept_paths(["logs", ".cache", "made.py"]))
    names = ".cache/a", "made.py", "logs/json.py", "logs/.git/config", "logs/" + "a/" * 1500 + "deep"
    files = {f"~kept/{name}": b"1" for name in names} | {"~kept/logs/huge": bytes(2 << 20)}
    returned = source_of(files, tmp_path / "spool")
    folder, note = save_kept_files(returned, call)
    assert contents(folder).keys() == {".cache/a", "made.py", "logs/json.py.txt"}
    assert "3 of them are left out" in note
    (tmp_path / "spool").unlink()
    assert save_kept_files(returned, call)[0] is None
    assert list(folder.parent.iterdir()) == [folder]


@pytest.mark.slow
def test_a_failed_command_keeps_its_standard_output_and_names_a_folder_that_stayed_here():
    require_jail()
    Path("results").mkdir()
    with NativeExecutor.local(mirror=False, secrets={"TOKEN": SECRET}, checkpoint="state") as executor:
        text = r"seq 20000; printf '\0%s' $TOKEN; echo 1 > new; mv new state; echo 1 > results/a"
        failed = executor.submit_command(["sh", "-c", text])
        late = executor.options(time_limit=2).submit_command(["sh", "-c", "echo begun; sleep 100"])
    rows = "".join(f"{number}\n" for number in range(1, 20001))
    assert pickle.loads(pickle.dumps(failed.exception())).stdout == f"{rows}\0{'*' * len(SECRET)}".encode()
    assert failed.checkpoint.read_text() == "1\n"
    assert "--writes results/" in "".join(failed.exception().__notes__)
    assert isinstance(late.exception(), OutOfFuel)
    assert late.exception().stdout == b"begun\n"


@pytest.mark.parametrize("has_project", [False, True])
@pytest.mark.parametrize("status", [Status.FAILED, Status.OUT_OF_FUEL])
def test_replicas_must_print_the_same_unless_a_limit_has_ended_them(status, has_project):
    results = [Mock(status=status, output=pack_failure(b"why", text), files=None) for text in (b"1", b"12")]
    assert do_agree(results, has_project=has_project) == (status == Status.OUT_OF_FUEL)


def test_every_kind_of_failure_shows_the_log_and_keeps_the_named_files():
    def train():
        Path("logs/train.log").write_text(f"no access with {os.environ['TOKEN']}\n")
        raise KeyError("loss")

    require_jail()
    write({"logs/sent.log": b"mine"})
    options = {"files": ["logs"], "writes": ["logs/"], "secrets": {"TOKEN": SECRET}, "memory": "256 MiB"}
    with NativeExecutor.local(**options) as executor:
        plain = executor.submit_command(["sh", "-c", "echo why > logs/a; exit 3"])
        assert "The end of its file logs/a:\n| why" in plain.exception().__notes__
        assert executor.submit_command(["ls", "logs"]).result() == b"sent.log\n"
        keeping = executor.options(keep_on_failure=["logs/"])
        raised = keeping.submit(train)
        slow = ["sh", "-c", "echo late > logs/a; echo x > other; ln -s /etc/passwd logs/link; sleep 100"]
        late = keeping.options(time_limit=1).submit_command(slow)
        count = "(cat state; printf x) > new; mv new state; cp state logs/count; false"
        retried = keeping.options(checkpoint="state", retries=1).submit_command(["sh", "-c", count])
    assert plain.kept is None
    assert f"The end of its file logs/train.log:\n| no access with {'*' * 21}" in raised.exception().__notes__
    assert contents(raised.kept) == {"logs/train.log": f"no access with {SECRET}\n"}
    assert isinstance(late.exception(), OutOfFuel)
    assert "The end of its file logs/a:\n| late" in late.exception().__notes__
    assert f"The files of keep_on_failure are in {late.kept}" in late.exception().__notes__
    assert contents(late.kept) == {"logs/a": "late\n"}
    assert isinstance(retried.exception(), ProgramFailed)
    assert (contents(retried.kept), retried.checkpoint.read_text()) == ({"logs/count": "xx"}, "xx")
    assert contents(Path("logs")) == {"sent.log": "mine"}


@pytest.mark.long
def test_a_second_run_of_the_command_line_finds_no_kept_file():
    require_jail()
    script = b"#SBATCH -t 90\ntest -e a.txt && exit; python3 -c 'import msgspec' && echo half > a.txt; false"
    write({"job.sh": script})
    options = (
        "--files job.sh --output-dir results --writes a.txt --keep-on-failure a.txt --packages msgspec --json"
    )
    runs = [
        noria("job", "run", "--native", "--local", "--mirror", *options.split(), "--", "sh", "job.sh")
        for _ in "12"
    ]
    folders = {Path(json.loads(run.stdout.splitlines()[0])["kept"]) for run in runs}
    assert [contents(folder) for folder in folders] == [{"a.txt": "half\n"}] * 2
    assert not list(Path().rglob("a.txt"))
    assert "The end of its file a.txt:\n| half\nThe files of --keep-on-failure are in" in runs[1].stderr
    assert "`--time-limit 90min`" in " ".join(runs[1].stderr.split())
