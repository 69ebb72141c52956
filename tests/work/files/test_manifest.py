"""The manifest of a folder: its bytes, its limits and its parser."""

import pytest
from hypothesis import given

from noria.primitives.hashes import blake3
from noria.work.files.manifest import (
    EMPTY_FOLDER,
    MANIFEST_BYTES_MAX,
    Entry,
    Folder,
    InvalidFolder,
    folder_program,
)
from noria.work.units.ids import blob_id, program_id
from tests.work.files.folders import INVALID, VALID, damaged, manifests, raw_entry, raw_manifest

ONE, TWO = blob_id(b"1"), blob_id(b"2")


def test_entries_in_any_order_give_the_canonical_bytes() -> None:
    entries = [Entry("é", 8193, (TWO, TWO, ONE)), Entry("d/", 0, ()), Entry("a b", 1, (ONE,))]
    folder = Folder(entries, 4096, b"salt")
    rows = raw_entry(b"a b", 1, ONE), raw_entry(b"d/"), raw_entry("é".encode(), 8193, TWO + TWO + ONE)
    assert folder.manifest == raw_manifest(*rows, salt=b"salt")
    assert (folder.id, folder.size) == (blob_id(folder.manifest), 8194)
    assert list(folder.chunks.items()) == [(ONE, 1), (TWO, 4096)]
    assert Folder.parse(folder.manifest).entries == folder.entries == tuple(reversed(entries))
    assert len({folder, Folder.parse(folder.manifest), EMPTY_FOLDER}) == 2


def test_the_empty_folder_and_its_program_id_are_fixed() -> None:
    assert EMPTY_FOLDER.manifest == b"noria/manifest/1\0\0\x10\0\0"
    program = program_id(b"")
    assert folder_program(program, EMPTY_FOLDER.id) == blake3(b"noria/folder/1" + program + EMPTY_FOLDER.id)


@pytest.mark.long
@pytest.mark.parametrize("name", VALID)
def test_manifests_at_the_limits_are_valid(name: str) -> None:
    assert Folder.parse(VALID[name]).manifest == VALID[name]
    assert len(VALID["longest manifest"]) == MANIFEST_BYTES_MAX


@pytest.mark.parametrize("name", INVALID)
def test_invalid_manifests_are_refused(name: str) -> None:
    with pytest.raises(InvalidFolder):
        Folder.parse(INVALID[name])


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        (Entry("caf\udce9", 0, ()), "is not UTF-8"),
        (Entry("a", -1, ()), "cannot have -1 bytes"),
        (Entry("a", 1, ()), "1 bytes but 0 chunks"),
        (Entry("a", 1, (ONE[1:],)), "has 31 bytes"),  # type: ignore[arg-type]
    ],
)
def test_invalid_entries_are_refused(entry: Entry, message: str) -> None:
    with pytest.raises(InvalidFolder, match=message):
        Folder([entry])


@pytest.mark.long
@given(damaged(manifests()))
def test_any_bytes_are_refused_or_canonical(manifest: bytes) -> None:
    try:
        folder = Folder.parse(manifest)
    except InvalidFolder:
        return
    assert Folder(reversed(folder.entries), folder.chunk_bytes, folder.salt).manifest == manifest
