"""Sealed folders: their format, their limits and the parser."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria._core import Sandbox
from noria.market.messages import BLOB_BYTES_MAX
from noria.work.files.manifest import EMPTY_FOLDER, Folder, InvalidFolder
from noria.work.files.output import split_output
from noria.work.files.source import ChunkUnavailable, FolderSource
from noria.work.units.ids import blob_id, unit_id
from noria.work.units.receipts import Status
from noria.work.units.sealing import (
    SEALED_FOLDER_BYTES_MAX,
    JobKey,
    SealBroken,
    rounded_fuel,
    sealed_folder_bytes,
)
from noria.work.workers import WorkerPool
from tests.cases import CASES
from tests.work.enclave import reference
from tests.work.enclave.host import FUEL, PATIENCE, refused, script, sealed_with
from tests.work.enclave.reference import folder_text, packed, padded
from tests.work.files.folders import SMALL_CHUNK, damaged, manifests, raw_entry, raw_manifest, source_of
from tests.work.modules import ECHO

KEY = JobKey(bytes(range(32)))
CHUNKS = [b"a" * SMALL_CHUNK, b"end", b"z"]
A, END, Z = map(blob_id, CHUNKS)
FILES = {"a": CHUNKS[0] * 2 + b"end", "b/c": b"end", "d": b"", "e": b"z"}
MANIFEST = raw_manifest(
    raw_entry(b"a", 8195, A + A + END), raw_entry(b"b/c", 3, END), raw_entry(b"d"), raw_entry(b"e", 1, Z)
)
PACKED = packed(MANIFEST, CHUNKS)
BAD = {
    "no length": [folder_text(b"")],
    "huge length": [folder_text(b"\xff" * 4 + MANIFEST)],
    "reserved path": [folder_text(packed(raw_manifest(raw_entry(b"tmp")), []))],
    "missing chunk": [folder_text(PACKED[:-1])],
    "damaged chunk": [folder_text(PACKED[:-1] + b"y")],
    "another order": [folder_text(packed(MANIFEST, CHUNKS[::-1]))],
    "spare byte": [folder_text(PACKED + b"\0")],
    "short text": [b"\1"],
    "wrong padding": [folder_text(PACKED) + b"\0"],
    "unknown mark": [b"\2" + padded(PACKED)[1:]],
    "second part": [padded(b""), folder_text(PACKED)],
    "two folders": [folder_text(PACKED)] * 2,
}


@pytest.fixture(scope="module")
def echo(compiled):
    return Sandbox(compiled).load(ECHO)


def test_a_folder_has_the_bytes_of_the_reference(tmp_path):
    source = source_of(tmp_path, FILES)
    part = KEY.seal_folder(source)
    assert reference.unit(KEY.secret, [folder_text(PACKED)], FUEL, [part[:16]]).startswith(part)
    assert len(part) == sealed_folder_bytes(source.folder)


def test_code_that_knows_no_folders_refuses_their_text():
    # Outputs go through the check that earlier enclaves apply to every part.
    text = reference.encrypt(reference.derive(KEY.secret, b"output" + A), folder_text(PACKED))
    with pytest.raises(SealBroken, match="format"):
        KEY.unseal_output(A, text)


@pytest.mark.slow
@pytest.mark.parametrize("files", [{}, FILES], ids=len)
def test_an_enclave_and_a_local_run_mount_the_same_folder(host, key, compiled, tmp_path, files):
    source, data = source_of(tmp_path, files), script(b"input")
    unit = sealed_with(key, source, data)
    done = host.run(unit)
    assert split_output(key.unseal_output(host.unit_id(unit), done.output)) == (b"input", {})
    with WorkerPool(1, cache=compiled) as pool:
        again = pool.submit(host.program, unit, FUEL, job_key=key).result(PATIENCE)
        plain = pool.submit(host.program, data, FUEL, folder=source).result(PATIENCE)
    assert again == replace(done, seconds=again.seconds, signature=b"")
    assert done.fuel == rounded_fuel(plain.fuel, FUEL)


def test_a_unit_pays_for_mounting(host, key):
    unit = sealed_with(key, FolderSource(EMPTY_FOLDER, {}), script(), 4000)
    assert host.run(unit, 4000).status == Status.OUT_OF_FUEL


def test_the_host_can_neither_remove_nor_exchange_a_folder(host, key, tmp_path):
    source = source_of(tmp_path, FILES)
    rest = sealed_with(key, source, script())[sealed_folder_bytes(source.folder) :]
    for first in (b"", key.seal_folder(source)):
        with refused("key-missing"):
            host.run(first + rest)


def test_an_invalid_folder_is_refused_without_a_detail(host, key, echo):
    messages = set()
    for texts in BAD.values():
        unit = reference.unit(key.secret, [*texts, padded(script())], FUEL)
        with refused("input") as caught:
            host.run(unit)
        messages.add(str(caught.value))
        with pytest.raises(SealBroken):
            echo.run(unit, FUEL, key.secret)
    assert len(messages) == 1


def is_valid(data):
    at = 4 + int.from_bytes(data[:4])
    try:
        chunks = Folder.parse(data[4:at]).chunks
    except InvalidFolder:
        return False
    for chunk, size in chunks.items():
        if blob_id(data[at : at + size]) != chunk:
            return False
        at += size
    return at == len(data)


@st.composite
def folders(draw):
    chunks = draw(st.lists(st.sampled_from(CHUNKS), max_size=4))
    entries = (raw_entry(b"%d" % at, len(chunk), blob_id(chunk)) for at, chunk in enumerate(chunks))
    return packed(raw_manifest(*entries), dict.fromkeys(chunks) if draw(st.integers(0, 4)) else chunks)


@pytest.mark.long
@settings(max_examples=300 * CASES)
@given(damaged(folders() | st.just(PACKED) | manifests().map(lambda each: packed(each, []))) | st.binary())
def test_the_parser_accepts_exactly_the_valid_folders(echo, data):
    unit = reference.unit(KEY.secret, [folder_text(data), padded(b"input")], FUEL)
    if is_valid(data):
        output = echo.run(unit, FUEL, KEY.secret).output
        assert KEY.unseal_output(unit_id(echo.id, blob_id(unit), FUEL), output) == b"\5\0\0\0input"
    else:
        with pytest.raises(SealBroken, match="invalid folder"):
            echo.run(unit, FUEL, KEY.secret)


def test_a_changed_file_is_not_sealed(tmp_path):
    source = source_of(tmp_path, FILES)
    (tmp_path / "e").write_bytes(b"y")
    with pytest.raises(ChunkUnavailable):
        KEY.seal_folder(source)


def test_the_size_is_checked_before_a_file_is_read():
    ids = b"".join(bytes([number]) * 32 for number in range(60))
    entry = raw_entry(b"a", SEALED_FOLDER_BYTES_MAX, ids)
    assert sealed_folder_bytes(Folder.parse(raw_manifest(entry, chunk_bytes=1 << 20))) <= BLOB_BYTES_MAX
    larger = Folder.parse(raw_manifest(entry, raw_entry(b"b", 1, Z), chunk_bytes=1 << 20))
    with pytest.raises(ValueError, match="at most 60 MiB"):
        KEY.seal_folder(FolderSource(larger, {}))
