"""A backup holds the newest write that may be confirmed, and only an unchanged one loads."""

import errno
import io
import stat
import tarfile
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from noria.hosting.client.backup_files import save_backup
from noria.hosting.client.backups import Backup, InvalidBackup
from noria.hosting.client.packing import pack
from noria.hosting.client.surveys import _signed_by_all
from noria.hosting.heads import Roots
from noria.primitives.errors import OperationError
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import blob_id
from tests.hosting.chain import OWNER, STRANGER
from tests.hosting.client.sample_backup import (
    BACKUP,
    HEAD,
    HOSTS,
    LEADER,
    PIECES,
    SECOND,
    STATE,
    THIRD,
    VERSION,
    signed,
)


@pytest.fixture
def file(tmp_path):
    BACKUP.save(tmp_path / "notes.tar", OWNER)
    return tmp_path / "notes.tar"


@pytest.mark.parametrize("name", ["notes.tar", "renamed.bak"])
def test_a_backup_in_the_project_is_not_deployed(file, name):
    file.rename(file.with_name(name))
    file.with_name("index.html").touch()
    with tarfile.open(file.with_name("download.tar"), "w") as archive:
        archive.add(__file__, "notes.txt")
    assert pack(str(file.parent)).lines[1:3] == ["files: download.tar, index.html", f"left out: {name}"]


def test_a_backup_is_a_private_tar_file_that_loads_again(file):
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    with tarfile.open(file) as archive:
        assert archive.extractfile("state/app/notes.db").read() == PIECES[0] + PIECES[1]
    assert Backup.load(file, OWNER.address) == BACKUP
    with pytest.raises(InvalidBackup, match="another account saved it"):
        Backup.load(file, STRANGER.address)


@pytest.mark.parametrize(
    ("name", "content", "problem"),
    [
        ("state/app/notes.db", PIECES[0] + b"Tail", "'state/app/notes.db' differs from its head"),
        ("version/app/app.py", None, "it lacks 'version/app/app.py'"),
        ("state/app/more", b"", "its head does not name 'state/app/more'"),
        ("state/../../outside", b"", "has '..' in its path"),
        ("proof/state", Folder([], 4096).manifest, "its state differs from its head"),
        ("proof/head", signed(replace(HEAD, counter=8), *HOSTS).encode(), "its head was altered"),
        ("proof/terms", None, "its terms were"),
    ],
    ids=["changed", "missing", "added", "dots", "manifest", "head", "terms"],
)
def test_an_altered_backup_is_rejected(file, name, content, problem):
    with tarfile.open(file) as archive:
        members = [(each, (archive.extractfile(each) or io.BytesIO()).read()) for each in archive]
    members = [each for each in members if each[0].name != name] + [(tarfile.TarInfo(name), content)]
    with tarfile.open(file, "w") as archive:
        for member, data in members:
            if data is not None:
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))
    with pytest.raises(InvalidBackup, match=problem):
        Backup.load(file, OWNER.address)


@pytest.mark.parametrize("length", [0, 100, 700, 3000, 8000])
def test_a_truncated_backup_is_rejected(file, length):
    file.write_bytes(file.read_bytes()[:length])
    with pytest.raises(InvalidBackup, match="not an unchanged file"):
        Backup.load(file, OWNER.address)


CHILD = replace(HEAD, counter=8, parent=HEAD.hash)
GRANDCHILD = replace(HEAD, counter=9, parent=CHILD.hash)


@pytest.mark.parametrize(
    ("pending", "taken"),
    [
        ({SECOND: signed(CHILD, LEADER, SECOND)}, CHILD),
        ({SECOND: signed(CHILD, SECOND)}, HEAD),
        ({SECOND: signed(replace(CHILD, lease=b"o" * 32), LEADER, SECOND)}, HEAD),
        ({SECOND: signed(replace(HEAD, counter=6), LEADER, SECOND)}, HEAD),
        ({LEADER: signed(CHILD, LEADER), THIRD: None}, HEAD),
        ({LEADER: signed(GRANDCHILD, LEADER), SECOND: signed(CHILD, LEADER, SECOND)}, CHILD),
    ],
    ids=["lone survivor", "not the leader's", "other lease", "older", "one has not signed", "one is ahead"],
)
def test_a_backup_takes_a_write_that_the_silent_members_may_have_confirmed(pending, taken):
    answers = {
        key.address: SimpleNamespace(pending=each.encode() if each else b"") for key, each in pending.items()
    }
    assert _signed_by_all(answers, BACKUP.certificate).head == taken


def holding(text):
    state = Folder([Entry("app/rows", len(text), (blob_id(text),))], 4096)
    head = replace(HEAD, roots=Roots(VERSION.id, state.id))
    return Backup(signed(head, *HOSTS), VERSION, state, {**BACKUP.chunks, blob_id(text): text})


def test_backups_to_one_name_keep_exactly_the_last_other_file(tmp_path):
    (file := tmp_path / "notes.tar").write_text("no backup")
    previous = tmp_path / "notes.previous.tar"
    said = []
    save_backup(holding(b"one"), file, OWNER, said.append)
    assert previous.read_text() == "no backup"
    for text in (b"two", b"three", b"three"):
        save_backup(holding(text), file, OWNER, said.append)
    assert set(tmp_path.iterdir()) == {file, previous}
    assert [str(previous) in line for line in said] == [True] * 3
    assert Backup.load(previous, OWNER.address).state == holding(b"two").state
    assert Backup.load(file, OWNER.address).state == holding(b"three").state


def test_a_backup_to_a_link_renews_its_target(file):
    link = file.with_name("link.tar")
    link.symlink_to(file)
    save_backup(holding(b"new"), link, OWNER, lambda _: None)
    assert link.is_symlink()
    assert Backup.load(file, OWNER.address).state == holding(b"new").state
    assert Backup.load(file.with_name("notes.previous.tar"), OWNER.address).state == STATE


def test_a_backup_that_cannot_be_written_leaves_the_earlier_one_in_its_place(file, monkeypatch):
    def fail(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("noria.primitives.disk.files.sync_descriptor", fail)
    with pytest.raises(OperationError, match=r"notes\.tar cannot be written"):
        save_backup(holding(b"new"), file, OWNER, pytest.fail)
    assert list(file.parent.iterdir()) == [file]
    assert Backup.load(file, OWNER.address).state == STATE
