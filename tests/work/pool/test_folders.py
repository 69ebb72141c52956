"""Workers run units in folders, whose chunks they read themselves."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from noria.functions.captured import capture
from noria.functions.results.decode import decode_result
from noria.work.files.manifest import EMPTY_FOLDER, folder_program
from noria.work.files.output import split_output
from noria.work.files.source import ChunkUnavailable, FolderSource
from noria.work.folders import compiled_folder
from noria.work.pool import channel
from noria.work.pool.channel import Channel, Frame
from noria.work.units.ids import blob_id, unit_id
from noria.work.units.sealing import JobKey
from noria.work.workers import Outcome, ProgramSource, UnitFuture, WorkerPool
from tests.client.runtime import python_runtime
from tests.work.files.folders import source_of

pytestmark = pytest.mark.slow

PATIENCE = 90.0
FUEL = 10**11
CONTENT = b"a" * 4096 + b"b" * 4096 + b"end"


def shout(name: str) -> int:
    data = Path(name).read_bytes()
    return Path("loud").write_bytes(data.upper())


@pytest.fixture(scope="module")
def pool() -> Iterator[WorkerPool]:
    with WorkerPool(1, cache=compiled_folder()) as pool:
        yield pool


def program() -> ProgramSource:
    runtime = python_runtime()
    return ProgramSource(runtime.program_id, runtime.path)


def submit(pool: WorkerPool, source: FolderSource | None, name: str = "data") -> UnitFuture[Outcome]:
    return pool.submit(program(), capture(shout).call([name]).archive, FUEL, folder=source)


def files_of(unit: UnitFuture[Outcome]) -> dict[str, bytes]:
    return split_output(unit.result(PATIENCE).output)[1]


def test_a_unit_reads_its_folder_and_returns_its_changes(
    pool: WorkerPool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    source = source_of(Path(), {"é d/data": CONTENT})
    unit = submit(pool, source, "é d/data")
    stdout, files = split_output(unit.result(PATIENCE).output)
    assert (decode_result(stdout), files) == (len(CONTENT), {"loud": CONTENT.upper()})
    assert os.listdir() == ["é d"]  # noqa: PTH208
    archive = capture(shout).call(["é d/data"]).archive
    assert unit.record is not None
    assert unit.record.unit_id == unit_id(
        folder_program(program().id, source.folder.id), blob_id(archive), FUEL
    )


def test_a_worker_gets_a_folder_only_when_it_changes(
    pool: WorkerPool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kinds, send = [], Channel.send

    def note(self: Channel, frame: Frame, deadline: float | None = None) -> None:
        kinds.append(frame.kind)
        send(self, frame, deadline)

    monkeypatch.setattr(Channel, "send", note)
    one, two = source_of(tmp_path / "1", {"data": b"one"}), source_of(tmp_path / "2", {"data": b"two"})
    for source in (one, one, FolderSource(one.folder, dict(one.places))):
        assert files_of(submit(pool, source)) == {"loud": b"ONE"}
    with pytest.raises(FileNotFoundError):
        decode_result(submit(pool, None).result(PATIENCE).output)
    assert files_of(submit(pool, one)) == {"loud": b"ONE"}
    assert kinds.count(channel.FOLDER) == 1
    assert files_of(submit(pool, two)) == {"loud": b"TWO"}
    # The same folder may lie in another place.
    (tmp_path / "2" / "data").unlink()
    assert files_of(submit(pool, source_of(tmp_path / "3", {"data": b"two"}))) == {"loud": b"TWO"}


@pytest.mark.long
@pytest.mark.parametrize(
    "replace",
    [
        lambda path: None,
        lambda path: path.write_bytes(CONTENT.upper()),
        os.mkfifo,
        lambda path: path.symlink_to(os.devnull),
    ],
)
def test_a_changed_file_fails_the_unit_and_keeps_the_worker(
    pool: WorkerPool, tmp_path: Path, replace: Callable[[Path], object]
) -> None:
    source, path = source_of(tmp_path, {"data": CONTENT, "other": b"other"}), tmp_path / "data"
    assert files_of(submit(pool, source))
    workers, retries = pool.process_ids(), pool.stats().retries
    path.unlink()
    replace(path)
    error = submit(pool, source).exception(PATIENCE)
    assert isinstance(error, ChunkUnavailable)
    assert (error.chunk, error.path) == (blob_id(CONTENT[:4096]), path)
    assert files_of(submit(pool, source, "other")) == {"loud": b"OTHER"}
    assert (pool.process_ids(), pool.stats().retries) == (workers, retries)


def test_a_chunk_without_a_place_fails_the_unit(pool: WorkerPool, tmp_path: Path) -> None:
    error = submit(pool, FolderSource(source_of(tmp_path, {"data": b"x"}).folder, {})).exception(PATIENCE)
    assert isinstance(error, ChunkUnavailable)
    assert (error.chunk, error.path) == (blob_id(b"x"), None)


@pytest.mark.parametrize("option", [{"job_key": JobKey.generate()}, {"on_output": print}])
def test_a_unit_with_a_folder_is_neither_sealed_nor_streamed(
    pool: WorkerPool, option: dict[str, Any]
) -> None:
    with pytest.raises(ValueError, match="neither sealed nor streamed"):
        pool.submit(program(), b"", FUEL, folder=FolderSource(EMPTY_FOLDER, {}), **option)


def test_a_worker_imports_only_the_reader_of_chunks() -> None:
    script = "import sys, noria.work.pool.process; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", script], text=True, timeout=PATIENCE).split()
    assert [name for name in loaded if name.startswith("noria.work.files.")] == ["noria.work.files.chunks"]
