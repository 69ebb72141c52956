"""Reading chunks from files that may have changed."""

import os
import pickle
from collections.abc import Callable
from pathlib import Path

import pytest

from noria import MachineFailure
from noria.work.files.manifest import Entry, Folder
from noria.work.files.source import ChunkUnavailable, FolderSource
from noria.work.units.ids import blob_id
from tests.work.files.folders import source_of

CONTENT = b"a" * 4096 + b"end"


def test_chunks_are_read_at_their_offsets(tmp_path: Path) -> None:
    source = source_of(tmp_path, {"data": CONTENT})
    assert [source.read(chunk) for chunk in source.folder.chunks] == [b"a" * 4096, b"end"]


@pytest.mark.parametrize(
    ("replace", "reason"),
    [
        (lambda path: None, "No such file"),
        (lambda path: path.write_bytes(CONTENT.upper()), "content differs"),
        (lambda path: path.write_bytes(b"a"), "content differs"),
        (os.mkfifo, "not a regular file"),
        (Path.mkdir, "not a regular file"),
        (lambda path: path.symlink_to(os.devnull), "not a regular file"),
    ],
)
def test_a_changed_file_is_named(tmp_path: Path, replace: Callable[[Path], object], reason: str) -> None:
    source, path = source_of(tmp_path, {"data": CONTENT}), tmp_path / "data"
    path.unlink()
    replace(path)
    with pytest.raises(ChunkUnavailable, match=reason) as caught:
        source.read(blob_id(b"end"))
    error = pickle.loads(pickle.dumps(caught.value))
    assert isinstance(error, MachineFailure)
    assert (error.chunk, error.path) == (blob_id(b"end"), path)


def test_a_chunk_without_a_place_or_with_a_false_size_is_unavailable(tmp_path: Path) -> None:
    places, chunk = source_of(tmp_path, {"data": b"end"}).places, blob_id(b"end")
    folder = Folder([Entry("data", 4, (chunk,))])
    with pytest.raises(ChunkUnavailable, match="it is missing"):
        FolderSource(folder, {}).read(chunk)
    with pytest.raises(ChunkUnavailable, match="content differs"):
        FolderSource(folder, places).read(chunk)
