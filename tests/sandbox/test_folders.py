"""A unit with a folder treats files as a native process does. The Rust tests cover each rule."""

import os
import random
import sqlite3
from contextlib import closing, suppress

import pytest

from noria._core import MachineFailure, Sandbox
from noria.functions.captured import SCIENCE, STANDARD, capture
from noria.work.files.manifest import CHUNK_BYTES, Entry, Folder
from noria.work.folders import compiled_folder
from noria.work.units.ids import blob_id
from tests.client.runtime import python_runtime
from tests.sandbox import file_scripts
from tests.sandbox.folder_runs import FUEL, run
from tests.science.units import load
from tests.work.modules import ECHO

FILES = {
    "one.txt": b"one",
    "two.txt": b"two",
    "data/é f.txt": "première ligne\n".encode(),
    "data/big.bin": random.Random(1).randbytes(100_000),
    "empty/": b"",
}
STANDARD_SCRIPTS = [
    file_scripts.open_modes,
    file_scripts.renames_and_removals,
    file_scripts.many_files,
    file_scripts.copies,
    file_scripts.links,
    file_scripts.times,
    file_scripts.temporary_files,
    file_scripts.working_folder,
    file_scripts.devices,
    file_scripts.database,
    file_scripts.archives_and_logs,
]


@pytest.fixture(scope="module")
def python():
    return load(python_runtime())


def folder_of(files, chunk_bytes=4096):
    """Return the folder, and its chunks by id."""
    entries, chunks = [], {}
    for path, data in files.items():
        pieces = [data[at : at + chunk_bytes] for at in range(0, len(data), chunk_bytes)]
        entries.append(Entry(path, len(data), tuple(map(blob_id, pieces))))
        chunks.update(zip(entries[-1].chunks, pieces, strict=True))
    return Folder(entries, chunk_bytes), chunks


def compare(program, script, top, modules=STANDARD):
    for number, (path, data) in enumerate(FILES.items()):
        (top / path.rpartition("/")[0]).mkdir(exist_ok=True)
        if not path.endswith("/"):
            (top / path).write_bytes(data)
            os.utime(top / path, (10**9, 10**9 + number))
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(top)
        expected = script()
    left = {str(path.relative_to(top)): path.read_bytes() for path in top.rglob("*") if path.is_file()}
    folder, chunks = folder_of(FILES)
    value, changed = run(program, script, folder, chunks.get, modules)
    assert value == expected
    assert {path: FILES[path] for path in left if path in FILES} | changed == left


@pytest.mark.sampled(3)
@pytest.mark.long
@pytest.mark.parametrize("script", STANDARD_SCRIPTS)
def test_a_script_gives_the_native_value_and_files(python, script, tmp_path):
    compare(python, script, tmp_path)


@pytest.mark.parametrize("script", [file_scripts.tables_and_arrays, file_scripts.cached_function])
def test_a_scientific_script_gives_the_native_value_and_files(science, script, tmp_path):
    compare(load(science), script, tmp_path, SCIENCE)


def plot_and_workbook():
    import matplotlib.pyplot as plt
    import pandas as pd

    plt.subplots(figsize=(2, 1), dpi=50)[0].savefig("plot.png")
    pd.DataFrame({"é": [1, 2]}).to_excel("table.xlsx", index=False)
    return plt.imread("plot.png").shape, pd.read_excel("table.xlsx").to_dict("list")


def test_a_plot_and_a_workbook_return_without_any_cache(science):
    value, files = run(load(science), plot_and_workbook, Folder([]), None, SCIENCE)
    assert value == ((50, 100, 4), {"é": [1, 2]})
    assert {path: data[:4] for path, data in files.items()} == {
        "plot.png": b"\x89PNG",
        "table.xlsx": b"PK\3\4",
    }


@pytest.mark.long
@pytest.mark.timeout(600)  # The first run compiles the runtime once more.
def test_an_interpreter_gives_the_same_files_and_fuel(python):
    interpreted = Sandbox(compiled_folder(), "pulley").load(python_runtime().path.read_bytes())
    folder, chunks = folder_of(FILES)
    archive = capture(file_scripts.times).call(()).archive
    one, other = (
        program.run(archive, FUEL, folder=folder.manifest, read_chunk=chunks.get)
        for program in (python, interpreted)
    )
    assert (one.status, one.output, one.fuel) == (0, other.output, other.fuel)


def query():
    import sqlite3

    with sqlite3.connect("large.db") as connection:
        connection.execute("begin immediate")
        return connection.execute("select * from t").fetchall()


@pytest.mark.slow
def test_a_database_of_300_mib_opens_for_writing_and_loads_only_what_it_reads(python, tmp_path):
    with closing(sqlite3.connect(tmp_path / "small.db")) as connection:
        connection.execute("create table t as select 42")
    first = (tmp_path / "small.db").read_bytes().ljust(CHUNK_BYTES, b"\0")
    ids = (blob_id(first), *[blob_id(b"never read")] * 299)
    folder = Folder([Entry("large.db", 300 * CHUNK_BYTES, ids)])
    assert run(python, query, folder, {ids[0]: first}.get) == ([(42,)], {})


def read_despite_errors():
    from pathlib import Path

    with suppress(BaseException):
        Path("one.txt").read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("read_chunk", "error"),
    [(None, MachineFailure), (lambda chunk: b"two", MachineFailure), ({}.pop, KeyError), (str, TypeError)],
)
def test_an_unusable_chunk_is_never_a_result(python, read_chunk, error):
    with pytest.raises(error):
        run(python, read_despite_errors, folder_of(FILES)[0], read_chunk)


@pytest.mark.parametrize("option", [{"job_key": bytes(32)}, {"on_output": print}])
def test_a_unit_with_a_folder_is_neither_sealed_nor_streamed(sandboxes, option):
    with pytest.raises(ValueError, match="neither sealed nor streamed"):
        sandboxes[0].load(ECHO).run(b"", FUEL, folder=Folder([]).manifest, **option)


def draw():
    import os

    return os.urandom(8)


@pytest.mark.slow
def test_the_folder_is_part_of_the_units_identity(python):
    folders = [Folder([], salt=salt) for salt in (b"", b"", b"salt")]
    first, again, salted = (run(python, draw, folder, None) for folder in folders)
    assert first == again != salted
