"""The requester's journal."""

import os
import sqlite3
import stat
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import pytest

from noria.market.requester import journal as journal_module
from noria.market.requester.journal import JobJournal, JournalError
from noria.market.requester.lifecycle import owner
from noria.primitives.system import identity, processes
from noria.primitives.types import Hash32
from noria.work.units.receipts import RECEIPT_BYTES, decode_receipt
from tests.market.requester.fakes import ROOT, key_of
from tests.market.requester.jobs import adopt
from tests.market.requester.journal_entries import WHO, create, signed


@pytest.fixture
def journal(tmp_path: Path) -> JobJournal:
    return JobJournal(tmp_path / "folder" / "jobs.sqlite")


def test_only_the_owner_can_read_it(journal: JobJournal) -> None:
    create(journal)
    assert stat.S_IMODE(journal.path.stat().st_mode) == 0o600
    assert stat.S_IMODE(journal.path.parent.stat().st_mode) == 0o700


def test_a_job_from_beginning_to_end(journal: JobJournal) -> None:
    row = create(journal)
    [job] = journal.jobs()
    assert (job.number, job.state, job.is_alive, job.session_key) == (None, "opening", True, key_of(2).secret)
    assert key_of(2).secret.hex() not in repr(job)
    assert not journal.update(row, number=7, state="running", view=b"{}")
    assert journal.find(7) is not None
    assert journal.find(7, Hash32(bytes(32))) is None
    journal.ask_close(row)
    assert journal.leftovers(ROOT) == []
    assert journal.update(row, number=7, state="closing", view=b"{}")
    # The refund must not wait for the process to exit.
    assert [job.id for job in journal.leftovers(ROOT)] == [row]
    journal.set_state(row, "closed")
    assert journal.jobs(chain=ROOT)[0].state == "closed"
    assert journal.jobs(chain=Hash32(bytes(32))) == []


def test_receipts_with_their_logs(journal: JobJournal) -> None:
    row, other = create(journal), create(journal, "another")
    journal.add_receipts(row, [(signed(index), b"log %d" % index) for index in (1, 0, 2)])
    journal.add_receipts(row, [(signed(2), b"log 2")])
    found = journal.receipts(row)
    assert [(each.k, each.index, each.log) for each in found] == [(1, n, b"log %d" % n) for n in range(3)]
    assert len(found[0].receipt) == RECEIPT_BYTES
    assert decode_receipt(found[0].receipt) == signed(0).receipt
    assert journal.receipts(other) == []


def test_bans_are_remembered_for_a_chain(journal: JobJournal) -> None:
    journal.ban(ROOT, WHO, "a lie")
    assert journal.bans(ROOT)[WHO].reason == "a lie"
    assert journal.bans(Hash32(bytes(32))) == {}


@pytest.mark.long
def test_a_job_whose_process_is_gone_is_orphaned(journal: JobJournal, tmp_path: Path) -> None:
    code = (
        "import sys; from pathlib import Path; from noria.market.requester.journal import JobJournal; "
        "j = JobJournal(Path(sys.argv[1])); "
        "j.create(bytes.fromhex(sys.argv[2]), bytes(20), bytes(32), title='', node='', budget=1)"
    )
    subprocess.run([sys.executable, "-c", code, journal.path, ROOT.hex()], check=True, env=os.environ)
    [job] = journal.leftovers(ROOT)
    assert not job.is_alive
    adopt(journal, job.id)
    assert journal.leftovers(ROOT) == []


@pytest.mark.parametrize("content", [b"no database at all, but long enough" * 100])
def test_invalid_files(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "jobs.sqlite"
    path.write_bytes(content)
    with pytest.raises(JournalError, match="cannot be opened"):
        JobJournal(path)


def test_a_file_of_version_1_is_read(journal: JobJournal) -> None:
    row = create(journal)
    for column in ("opening_nonce", "opening_block"):
        journal._do(f"alter table jobs drop column {column}")
    journal._do("pragma user_version = 1")
    journal.close()
    for _ in range(2):
        again = JobJournal(journal.path)
        [job] = again.jobs()
        assert (job.id, job.opening_nonce) == (row, None)
        again.close()


RELEASED = """
create table jobs (
    id integer primary key, chain blob not null, number integer, requester blob not null,
    session_key blob not null, title text not null, node text not null, state text not null,
    budget text not null, created real not null, updated real not null, pid integer not null,
    process_start integer not null, wants_close integer not null default 0, view blob,
    opening_nonce integer, opening_block integer
);
create index jobs_by_number on jobs (chain, number);
create table receipts (
    job integer not null references jobs (id), k integer not null, position integer not null,
    unit blob not null, receipt blob not null, signature blob not null, nonce blob not null, seal blob,
    price text not null, milliseconds integer not null, log blob not null, primary key (job, k, position)
) without rowid;
create table bans (
    chain blob not null, miner blob not null, reason text not null, at real not null,
    primary key (chain, miner)
) without rowid;
pragma user_version = 2;
"""
"""The first release's file."""
RELEASED_INSERT = (
    "insert into jobs (chain, requester, session_key, title, node, state, budget, created, updated,"
    " pid, process_start) values (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
)


def released_job(title: str, noted: float) -> tuple[object, ...]:
    """Return the values of a running job whose process is gone."""
    return (ROOT, WHO, key_of(2).secret, title, "http://node", "running", "5", 1.0, noted, 2**22 + 1, 77)


def test_a_file_of_the_first_release_opens_whole(tmp_path: Path) -> None:
    path = tmp_path / "jobs.sqlite"
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.executescript(RELEASED)
        database.execute(RELEASED_INSERT, released_job("old", 2.0))
        database.execute(RELEASED_INSERT, released_job("of this minute", time.time()))
        row = (1, 0, 3, b"unit", b"receipt", b"signature", b"nonce", None, "12", 50, b"log")
        database.execute("insert into receipts values (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", row)
        database.execute("insert into bans values (?, ?, 'a lie', ?)", (ROOT, WHO, time.time()))
    for _ in range(2):
        journal = JobJournal(path)
        assert [job.title for job in journal.jobs()] == ["of this minute", "old"]
        assert [(each.index, each.log) for each in journal.receipts(1)] == [(3, b"log")]
        assert journal.bans(ROOT)[WHO].reason == "a lie"
        # The process may be in another container.
        assert [job.title for job in journal.leftovers(ROOT)] == ["old"]
        journal.close()


def test_a_job_of_another_container_is_orphaned_once_it_is_silent(
    journal: JobJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    row = create(journal)
    journal.update(row, number=7, state="running", view=b"{}")
    # Seen from elsewhere the process does not exist, or is another one with the same number.
    monkeypatch.setattr(identity, "this_machine", lambda: "another machine")
    for start in (lambda pid: 0, processes.start_of):
        monkeypatch.setattr(processes, "start_of", start)
        assert journal.leftovers(ROOT) == []
        assert journal.jobs()[0].is_alive
    silent = time.time() - owner.RECENT_SECONDS
    journal._do("update jobs set updated = ?", (silent,))
    assert [job.id for job in journal.leftovers(ROOT)] == [row]
    adopt(journal, row)
    assert journal.leftovers(ROOT) == []


@pytest.mark.parametrize(
    ("machine", "is_left"),
    [
        ("here/id boot1 pid:[4026531836]", True),
        ("there/id boot1 pid:[4026531836]", False),
        ("here/id boot1 pid:[4026532000]", False),
        ("here", False),
    ],
)
def test_a_job_from_before_a_reboot_is_orphaned_at_once(
    journal: JobJournal, monkeypatch: pytest.MonkeyPatch, machine: str, is_left: bool
) -> None:
    monkeypatch.setattr(identity, "this_machine", lambda: machine)
    create(journal)
    monkeypatch.setattr(identity, "this_machine", lambda: "here/id boot2 pid:[4026531836]")
    monkeypatch.setattr(processes, "start_of", lambda pid: 0)
    assert bool(journal.leftovers(ROOT)) is is_left


def test_a_write_that_fails_is_undone_and_the_next_one_works(
    journal: JobJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    row = create(journal)
    monkeypatch.setattr(journal_module, "BUSY_SECONDS", 0.01)
    impatient = JobJournal(journal.path)
    with closing(sqlite3.connect(journal.path, isolation_level=None)) as other:
        other.execute("begin immediate")
        with pytest.raises(JournalError, match="locked"):
            impatient.add_receipts(row, [(signed(0), b"log")])
        other.execute("commit")
    impatient.add_receipts(row, [(signed(1), b"log")])
    # Others see it at once, and can write.
    assert [each.index for each in journal.receipts(row)] == [1]
    journal.ask_close(row)


def test_a_job_is_left_by_a_process_that_goes_on(journal: JobJournal) -> None:
    row = create(journal)
    journal.note_opening(row, nonce=5, block=10)
    assert journal.leftovers(ROOT) == []
    journal.release(row)
    [job] = journal.leftovers(ROOT)
    assert (job.state, job.is_alive, job.opening_nonce, job.opening_block) == ("opening", False, 5, 10)


def test_it_is_in_the_user_s_folder_unless_named(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    from noria.market.requester.journal import journal_path

    monkeypatch.setenv("NORIA_JOBS", str(tmp_path / "own"))
    assert journal_path() == tmp_path / "own"
    monkeypatch.delenv("NORIA_JOBS")
    assert journal_path().name == "jobs.sqlite"
