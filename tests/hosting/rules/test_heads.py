import random

import pytest
from msgspec.structs import replace

from noria.hosting.heads import Certificate, Head, InvalidCertificate, Roots, Term, Write
from noria.hosting.host import entries
from noria.hosting.host.events import Entry, Finished
from tests.hosting.rules.world import KEYS

LEASE = bytes(range(32))
A, B, C, D, E = KEYS
SEATS = A.address, B.address, C.address


def certified(members, signers=None, lease=LEASE):
    head = Head(lease, tuple(key.address for key in members), counter=7)
    return Certificate(head, {key.address: key.sign(head.hash) for key in signers or members})


@pytest.mark.parametrize("members", [(A, B, C), (C, A), (A, B, D)])
def test_a_head_with_all_signatures_and_two_seated_members_is_accepted(members):
    assert Certificate.checked(certified(members).encode(), LEASE, SEATS) == certified(members)


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"", "malformed"),
        (b"\x91" * 5000, "malformed"),
        (certified([A]).encode(), "malformed"),
        (certified([A, B], lease=bytes(32)).encode(), "not from"),
        (certified([A, D, E]).encode(), "not from"),
        (certified([A, A]).encode(), "lacks"),
        (certified([A, B, C], [A, B]).encode(), "lacks"),
        (certified([A, B], [A, C]).encode(), "lacks"),
        (replace(certified([A, B]), signatures=certified([B, A]).signatures).encode(), "lacks"),
        (replace(certified([A, B]), signatures={A.address: b"", B.address: bytes(65)}).encode(), "lacks"),
    ],
    ids=range(10),
)
def test_any_other_head_is_rejected(data, reason):
    with pytest.raises(InvalidCertificate, match=reason):
        Certificate.checked(data, LEASE, SEATS)


def test_a_head_answers_only_its_write_with_its_response():
    write, term = Write(5, bytes(16), b"a"), Term(LEASE, SEATS)
    made = entries.child(Entry(certified([A, B])), term, SEATS, write, Finished(Roots(), b"yes")).certificate

    assert made.answers(write, b"yes")
    assert not made.answers(write, b"no")
    for change in ({"time": 6}, {"nonce": b"n" * 16}, {"request": b"b"}, {"request": b"", "update": b"a"}):
        assert not made.answers(replace(write, **change), b"yes")


def test_no_write_is_admitted_again_when_its_stamp_is_forgotten(monkeypatch):
    monkeypatch.setattr(entries, "RECENT_BYTES_MAX", 8 * 32)
    rng, entry, applied = random.Random(1), Entry(certified([A, B])), []
    for time in range(100):
        write = Write(1000 + time + rng.randint(-10, 10), rng.randbytes(16), b"a")
        if entries.admits(entry, write):
            before, entry = entry, entries.child(entry, Term(LEASE, SEATS), SEATS, write, Finished(Roots()))
            applied.append(write)
            assert entry.head.time == max(before.head.time, write.time)
        assert not any(entries.admits(entry, old) for old in applied)

    assert len(applied) > 50
    assert len(entry.recent) == 8 * 32


def test_a_write_far_older_than_the_head_is_not_admitted():
    entry = Entry(Certificate(Head(LEASE, SEATS, time=1000)))

    assert [entries.admits(entry, Write(time, bytes(16), b"a")) for time in (699, 700)] == [False, True]
