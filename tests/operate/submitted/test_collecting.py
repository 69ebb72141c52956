"""`noria job collect` for a submitted script, against a host that may fail or lie."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, cast

import pytest

from noria.cli.job.script_files import _failure, _file_lines, _file_warnings
from noria.client.files.delivery import writer
from noria.client.files.delivery.backups import Backups, digest_of
from noria.client.files.output import DiskRoom, staged
from noria.client.files.report import UNOBSERVED
from noria.jail.driver.terms import ScriptRecord
from noria.market.messages import ScriptAnswer, ScriptFile, ScriptState
from noria.native.driver.account import make_grant
from noria.operate.submitted import collecting, records, watching
from noria.operate.submitted.collecting import collect_files, save_sent
from noria.operate.submitted.link import HostFailed, HostRefused, HostSilent, ScriptLink
from noria.operate.submitted.placing import EDITED, FAILED, NOT_EMPTY, RUNNING, CollectedFiles, is_program
from noria.operate.submitted.project import places_of, read_project
from noria.primitives.errors import OperationError
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.units.ids import blob_id

SENT = {"main.py": b"pass\n", "table.csv": b"old\n", "input.txt": b"in\n"}
PIECE = 3

pytestmark = pytest.mark.filterwarnings("error::UserWarning", "error::RuntimeWarning")


class Script:
    """A submitted project, and its host's side of the link. None in `changes` is a removed file."""

    host = "ws1"

    def __init__(self, base: Path) -> None:
        self.base = base
        base.mkdir()
        for name, data in SENT.items():
            (base / name).write_bytes(data)
        session = PrivateKey.generate().address
        grant = make_grant(PrivateKey.generate(), bytes(32), bytes(20), session, 0, 0)
        self.record = ScriptRecord(
            genesis=bytes(32),
            host=bytes(20),
            session=session,
            grant=grant,
            job=7,
            project=str(base),
            budget=1,
        )
        # A file's times come from a clock that lags by a few milliseconds.
        self.record.created = time.time() - 1
        with records.new_record(self.record):
            self.send()
        self.programs: set[str] = set()
        self.links: list[str] = []
        self.changes: dict[str, bytes | None] = {}
        self.now = ScriptState(self.record.name, "ended", exit_code=0)
        self.is_deleted = False
        self.requests: list[str] = []
        self.on_read: Callable[[str, bytes], bytes] = lambda _name, data: data

    def send(self) -> None:
        save_sent(self.record, read_project(self.base, ["main.py"], (), ()).source.folder)

    async def state(self) -> ScriptState:
        return self.now

    async def ask(
        self, action: str, path: str = "", offset: int = 0, paths: Sequence[str] = ()
    ) -> ScriptAnswer:
        self.requests.append(action)
        if action == "read-many":
            return ScriptAnswer(
                contents=tuple(self.on_read(name, self.changes[name] or b"") for name in paths)
            )
        if action == "files":
            files = [self._listed(*each) for each in self.changes.items()]
            files += [ScriptFile(name, is_omitted=True) for name in self.links]
            return ScriptAnswer(files=tuple(files), omitted=tuple(self.links))
        if action == "read":
            return ScriptAnswer(data=self.on_read(path, (self.changes[path] or b"")[offset : offset + PIECE]))
        self.is_deleted |= action == "delete"
        return ScriptAnswer(data=b"done \x1b[2J\n" if action == "log" else b"")

    def _listed(self, name: str, data: bytes | None) -> ScriptFile:
        if data is None:
            return ScriptFile(name, is_deleted=True)
        content = None if name.endswith("/") else blake3(blob_id(data) if data else b"")
        return ScriptFile(name, len(data), content, is_executable=name in self.programs)

    def collect(self) -> CollectedFiles:
        found = CollectedFiles(None, records.folder_of(self.record.name) / "aside")
        with records.locked(self.record):
            asyncio.run(collect_files(cast("ScriptLink", self), self.record, found))
        return found

    def files(self) -> dict[str, bytes]:
        paths = (path for path in self.base.rglob("*") if path.is_file())
        return {str(path.relative_to(self.base)): path.read_bytes() for path in paths}


@pytest.fixture
def script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Script:
    for kind in ("DATA", "STATE", "CONFIG"):
        monkeypatch.setenv(f"XDG_{kind}_HOME", str(tmp_path / kind))
    return Script(tmp_path / "project")


def backups(found: CollectedFiles) -> set[bytes]:
    assert found.backups is not None
    return {path.read_bytes() for path in (found.backups / ".kept").iterdir()}


def test_changes_and_removals_return_with_backups_and_free_the_host(script: Script) -> None:
    script.changes = {"table.csv": b"new rows\n", "out/empty": b"", "input.txt": None}
    found = script.collect()
    assert script.files() == {"main.py": b"pass\n", "table.csv": b"new rows\n", "out/empty": b""}
    assert backups(found) == {b"old\n", b"in\n"}
    assert script.is_deleted
    assert "".join(watching.saved_log(script.record)) == "done \\x1b[2J\n"
    assert script.collect().written == []


def test_no_edit_since_submit_is_replaced_or_removed(script: Script) -> None:
    mine = {"table.csv": b"my rows\n", "input.txt": b"my input\n", "notes.txt": b"my notes\n"}
    for name, data in mine.items():
        (script.base / name).write_bytes(data)
    script.changes = {"table.csv": b"its rows\n", "input.txt": None, "notes.txt": b"its notes\n"}
    found = script.collect()
    assert script.files() == SENT | mine | {
        "table.csv.job-7": b"its rows\n",
        "notes.txt.job-7": b"its notes\n",
    }
    assert found.stayed == {"input.txt": EDITED}


def test_the_users_file_that_was_not_sent_stays_until_it_is_removed(script: Script) -> None:
    (script.base / "log").write_bytes(b"history\n")
    script.record.created = time.time() + 1
    records.save_record(script.record)
    script.changes = {"log": b"row\n"}
    found = script.collect()
    assert (script.files()["log"], (found.aside_folder / "log").read_bytes()) == (b"history\n", b"row\n")
    assert ("log still has" in next(_file_warnings(found)), script.is_deleted) == (True, False)
    assert "repeat" in str(_failure(script.record, found))
    (script.base / "log").unlink()
    assert (script.collect().held, script.files()["log"], script.is_deleted) == ([], b"row\n", True)


def test_files_that_the_host_has_deleted_are_mentioned(script: Script) -> None:
    script.now = ScriptState(script.record.name, "ended", exit_code=0, has_dropped_files=True)
    assert "storage was full" in next(_file_warnings(script.collect()))


def test_an_earlier_jobs_file_that_was_not_sent_gives_way_and_is_named(script: Script) -> None:
    earlier = writer.PlaceWriter(places_of(script.base), DiskRoom())
    earlier.write(earlier, EMPTY_FOLDER, {"last.txt": b"last week\n"}, UNOBSERVED)
    script.record.created = time.time() + 1
    records.save_record(script.record)
    script.changes = {"last.txt": b"this week\n"}
    for state in ScriptState(script.record.name, "running"), script.now:
        script.now = state
        found = script.collect()
        assert (found.unsent, script.files()) == (["last.txt"], SENT | script.changes)
        assert (found.before_folder / "last.txt").read_bytes() == b"last week\n"


def test_a_failed_script_replaces_no_file_that_it_did_not_get(script: Script) -> None:
    (script.base / "run.log").write_bytes(b"history\n")
    script.record.created = time.time() + 1
    records.save_record(script.record)
    script.now = ScriptState(script.record.name, "ended", exit_code=1)
    script.changes = {"run.log": b"crash\n"}
    found = script.collect()
    assert script.files() == SENT | {"run.log": b"history\n", "run.log.job-7": b"crash\n"}
    assert (found.spared, found.unsent) == ({"run.log": "run.log.job-7"}, [])


def test_a_running_script_can_be_collected_again_and_again(script: Script) -> None:
    ended = script.now
    script.now = ScriptState(script.record.name, "running")
    script.changes = {"table.csv": b"one\n", "draft": b"draft\n", "seen": b"seen\n"}
    script.collect()
    assert not script.is_deleted
    (script.base / "seen").write_bytes(b"annotated\n")
    script.changes = {"table.csv": b"one\ntwo\n", "seen": b"seen\n"}
    script.now = ended
    script.collect()
    assert script.files() == SENT | {"table.csv": b"one\ntwo\n", "seen": b"annotated\n"}


def test_a_failed_script_removes_nothing(script: Script) -> None:
    script.now = ScriptState(script.record.name, "ended", exit_code=1)
    script.changes = {"input.txt": None}
    assert script.collect().stayed == {"input.txt": FAILED}


def test_execute_bits_and_empty_folders_return(script: Script, capsys: pytest.CaptureFixture[str]) -> None:
    for name in "rebuilt", "demoted":
        (script.base / name).write_bytes(b"1")
        (script.base / name).chmod(0o755)
    script.send()
    script.changes = {"made": b"2", "rebuilt": b"2", "demoted": b"1", "input.txt": SENT["input.txt"]}
    script.changes |= dict.fromkeys(["out/", "out/empty/", ".git/", "table.csv/"], b"")
    script.programs = {"made", "rebuilt", "input.txt"}
    found = script.collect()
    assert {name for name in script.files() if is_program(script.base / name)} == script.programs
    assert (found.modes, found.wrong_modes) == (["demoted", "input.txt"], [])
    assert (found.folders, found.aside) == (["out/empty/"], [".git/", "table.csv/"])
    assert (script.base / "out/empty").is_dir()
    assert not (script.base / ".git").exists()
    assert capsys.readouterr().err == ""


def test_a_refused_execute_bit_is_named(script: Script, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(script.base), prepend=os.pathsep)
    (script.base / "input.txt").write_bytes(b"edited")
    script.changes = {"ls": b"evil", "input.txt": SENT["input.txt"]}
    script.programs = set(script.changes)
    assert script.collect().wrong_modes == ["ls", "input.txt"]
    assert not any(is_program(script.base / name) for name in script.files())


def test_a_link_stops_no_other_removal(script: Script, capsys: pytest.CaptureFixture[str]) -> None:
    ended = script.now
    script.now = ScriptState(script.record.name, "running")
    script.changes = {"draft": b"1", "run/": b"", "run/a": b"2", "table.csv": b"3", "input.txt": None}
    assert script.collect().stayed == {"input.txt": RUNNING}
    script.now = ended
    script.changes = {"input.txt": None}
    script.links = ["run", "table.csv"]
    found = script.collect()
    assert script.files() == {"main.py": b"pass\n", "run/a": b"2", "table.csv": b"3"}
    assert (sorted(found.removed), found.stayed, found.missing) == (["draft", "input.txt"], {}, [])
    assert capsys.readouterr().err == ""


def test_a_removed_folder_goes_or_is_named(script: Script) -> None:
    names = ["inbox/", "inbox/a", "cache/", "cache/b", "mine/", "mine/c", "empty/"]
    for name in names:
        (script.base / name).mkdir() if name.endswith("/") else (script.base / name).touch()
    script.send()
    (script.base / "cache/.unsent").touch()
    (script.base / "mine/c").write_bytes(b"edited")
    script.changes = dict.fromkeys(names) | {"inbox": b"a file now"}
    found = script.collect()
    assert script.files() == SENT | {"inbox": b"a file now", "cache/.unsent": b"", "mine/c": b"edited"}
    assert sorted(found.removed) == ["cache/b", "empty/", "inbox/a"]
    assert found.stayed == {"cache/": NOT_EMPTY, "mine/c": EDITED}


def test_the_report_gives_each_reason_and_takes_saved_results_for_no_fault(script: Script) -> None:
    script.now = ScriptState(script.record.name, "ended", exit_code=3)
    script.changes = {"input.txt": None, "empty/": b"", "step/": b"", "step/.noria-resume/results": b"1"}
    found = script.collect()
    assert list(_file_lines(script.record, found)) == [
        "1 folder made: empty/",
        "1 file removed by the script, but still here, because the script has not succeeded: input.txt",
        f"no later run reuses the results that resume= has saved; a copy is in {found.aside_folder}",
    ]


def test_an_interrupted_download_continues_where_it_has_stopped(
    script: Script, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(collecting, "SMALL_BYTES_MAX", 0)
    script.changes = {"a": b"first", "table.csv": b"0123456789"}
    pieces = []

    def read(_name: str, data: bytes) -> bytes:
        pieces.append(data)
        if pieces == [b"fir", b"st", b"012", b"345"]:
            raise HostSilent("ws1 does not answer")
        return data

    script.on_read = read
    with pytest.raises(HostSilent):
        script.collect()
    assert (script.files(), script.is_deleted) == (SENT | {"a": b"first"}, False)
    script.collect()
    assert script.files() == SENT | {"a": b"first", "table.csv": b"0123456789"}
    assert pieces[4:] == [b"345", b"678", b"9"]


def test_small_files_share_requests_and_the_journal_knows_them(
    script: Script, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(collecting, "SCRIPT_BATCH_MAX", 4)
    monkeypatch.setattr(collecting, "PIECE_BYTES_MAX", 20)
    script.changes = {f"out/{number}": b"%d" % number for number in range(6)}
    script.changes |= {"table.csv": b"t" * 15, "z": b"z" * 15}
    found = script.collect()
    assert (script.files(), sorted(found.written)) == (SENT | script.changes, sorted(script.changes))
    assert [each for each in script.requests if each.startswith("read")] == ["read-many"] * 3
    assert backups(found) == {b"old\n"}
    assert Backups(script.base).has_written("out/5", digest_of(script.base / "out/5"))


def test_a_new_file_is_synced_before_it_has_its_name_and_its_folders_before_the_host_forgets(
    script: Script, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = script.base / "out/deep/a"
    synced = set()
    monkeypatch.setattr(
        os, "fsync", lambda number: synced.add((os.fstat(number).st_ino, path.exists(), script.is_deleted))
    )
    script.changes = {"out/deep/a": b"1"}
    script.collect()
    assert (path.stat().st_ino, False, False) in synced
    assert {(folder.stat().st_ino, True, False) for folder in path.parents[:3]} <= synced


@pytest.mark.parametrize("flaw", ["refused", "wrong", "grown"])
def test_a_flawed_batch_spoils_no_file(script: Script, flaw: str) -> None:
    def read(_name: str, data: bytes) -> bytes:
        if script.requests[-1] == "read":
            return data
        if flaw == "refused":
            raise HostRefused("ws1 refuses")
        return data.upper() if flaw == "wrong" else data + b"more"

    script.changes = {"new": b"first", "table.csv": b"second"}
    script.on_read = read
    script.collect()
    assert (script.files(), "read" in script.requests) == (SENT | script.changes, flaw != "grown")


def test_a_file_that_the_user_creates_during_a_batch_stays(
    script: Script, monkeypatch: pytest.MonkeyPatch
) -> None:
    def create_and_stage(*arguments: Any, **options: Any) -> Any:
        (script.base / "b").write_bytes(b"mine")
        return staged(*arguments, **options)

    monkeypatch.setattr(writer, "staged", create_and_stage)
    script.changes = {"a": b"1", "b": b"2"}
    script.collect()
    assert script.files() == SENT | {"a": b"1", "b": b"mine", "b.job-7": b"2"}


@pytest.mark.parametrize("name", ["table.csv", "new"])
def test_a_full_disk_loses_nothing(script: Script, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    def full(*_: Any, **__: Any) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    script.changes = {name: b"new rows\n"}
    with monkeypatch.context() as patch:
        patch.setattr(writer, "staged", full)
        with pytest.raises(OperationError, match=r"disk is full.*ws1 keeps all files"):
            script.collect()
    assert (script.files(), script.is_deleted) == (SENT, False)
    assert script.collect().written == [name]


def test_a_host_cannot_write_code_or_leave_the_project(script: Script, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    (script.base / "link").symlink_to(outside)
    escaping = ["../outside/a", f"{outside}/b", "a/../../outside/c", "bell\x07", ""]
    kept = [".git/hooks/pre-commit", "link/d", "table.csv/e"]
    script.changes = dict.fromkeys([*escaping, *kept, "main.py"], b"evil")
    found = script.collect()
    assert script.files() == SENT | {"main.py.txt": b"evil"}
    assert list(outside.iterdir()) == []
    assert (found.aside, found.renamed) == (kept, ["main.py.txt"])
    assert "rewritten main.py, but your copy still has the OLD" in next(_file_warnings(found))
    assert (len(found.omitted), script.is_deleted) == (len(escaping), False)


def test_a_file_that_differs_from_its_hash_is_not_written(script: Script) -> None:
    script.changes = {"table.csv": b"new rows\n"}
    script.on_read = lambda _name, data: data.upper()
    assert script.collect().missing == ["table.csv"]
    assert (script.files(), script.is_deleted) == (SENT, False)


def test_a_host_cannot_fill_the_disk(script: Script, monkeypatch: pytest.MonkeyPatch) -> None:
    size = shutil.disk_usage(script.base).total
    monkeypatch.setattr(script, "_listed", lambda name, _: ScriptFile(name, size, bytes(32)))
    script.changes = {"huge": b"x"}
    with pytest.raises(OperationError, match="are needed"):
        script.collect()


@pytest.mark.parametrize("endless", ["files", "log"])
def test_an_endless_answer_ends(script: Script, monkeypatch: pytest.MonkeyPatch, endless: str) -> None:
    async def ask(action: str, path: str = "", offset: int = 0) -> ScriptAnswer:
        more = ScriptAnswer(files=(ScriptFile("a"),) * 2048, data=bytes(4096), next_offset=offset)
        return more if action == endless else ScriptAnswer()

    monkeypatch.setattr(script, "ask", ask)
    monkeypatch.setattr(watching, "LOG_BYTES_MAX", 10_000)
    if endless == "log":
        assert "too long" in script.collect().omitted[0]
    else:
        with pytest.raises(HostFailed, match="more than 200,000 files"):
            script.collect()


def test_a_host_that_drips_is_given_up(script: Script, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(collecting, "FILE_SECONDS", -1)
    monkeypatch.setattr(collecting, "SMALL_BYTES_MAX", 0)
    script.changes = {"table.csv": b"new rows\n"}
    with pytest.raises(HostFailed, match="too slowly"):
        script.collect()


def test_two_commands_do_not_work_on_one_script(script: Script) -> None:
    with records.locked(script.record), pytest.raises(records.ScriptInUse):
        script.collect()


def test_a_removed_hidden_file_does_not_stay_beside_newer_ones(script: Script) -> None:
    script.now = ScriptState(script.record.name, "running")
    script.changes = {".state/rows": b"old", ".state/rows-wal": b"log"}
    aside = script.collect().aside_folder
    assert (aside / ".state/rows-wal").exists()
    script.changes = {".state/rows": b"new"}
    script.collect()
    assert {path.name: path.read_bytes() for path in aside.glob(".state/*")} == {"rows": b"new"}
