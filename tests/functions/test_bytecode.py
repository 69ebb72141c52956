"""The preludes travel as bytecode."""

import os
import random
from pathlib import Path

import pytest

from noria import LocalExecutor
from noria.client.job.shared_parts import with_shared
from noria.functions.captured import capture
from noria.functions.preludes.bytecode import GUESTS, packed
from noria.functions.preludes.extension import with_compiled_extension
from noria.functions.preludes.file_setup import FileSetup, file_helpers
from noria.functions.preludes.patch_code import compiled
from noria.market.messages import PARTS_MAX
from noria.market.requester.units import WorkUnit, make_part
from noria.work.science_patches.intent import marks
from tests.client.runtime import python_runtime


@pytest.mark.long
@pytest.mark.parametrize("guest", GUESTS)
def test_the_bytecode_is_current(guest):
    python_runtime()
    assert compiled(guest) == packed(guest), "run: python -m noria.functions.preludes.patch_code"


def test_bytecode_neither_names_nor_hides_an_integer_type():
    for code in *map(packed, GUESTS), file_helpers(FileSetup("/home", reports=True)):
        assert not any(marks(code, ()))
        assert marks(code + b" int32", ())[0]


@pytest.mark.long
def test_a_call_with_a_file_and_random_numbers_compiles_only_its_own_function(tmp_path, monkeypatch):
    def compiled_files(path):
        import sys

        frame = sys._getframe()
        while "program" not in frame.f_locals:
            frame = frame.f_back
        return path.read_text(), random.random() < 1, list(frame.f_locals["program"].sources)

    python_runtime()
    monkeypatch.chdir(tmp_path)
    Path("small").write_text("text")
    with LocalExecutor(1) as executor:
        text, has_drawn, files = executor.submit(compiled_files, Path("small")).result()
    assert (text, has_drawn) == ("text", True)
    assert [Path(file).name for file in files] == [Path(__file__).name]


@pytest.mark.long
def test_a_call_with_a_file_raises_without_compiling_the_encoder(tmp_path, monkeypatch):
    python_runtime()
    monkeypatch.chdir(tmp_path)
    Path("small").write_text("text")
    with LocalExecutor(1) as executor:
        future = executor.submit(lambda path: int(path.read_text()), Path("small"))
        assert type(future.exception()) is ValueError
    # Compiling `results_guest` alone takes 104 million.
    assert future.fuel < 50_000_000


def test_the_compiled_extension_fits_wherever_its_source_did():
    for call in capture(lambda: os.sep).call(), capture(lambda path: path).call([Path("name")]):
        sent = with_compiled_extension(call).archive
        assert b"def extend" in call.archive
        assert b"def extend" not in sent
        assert len(sent) <= len(call.archive)


@pytest.mark.parametrize(("others", "blobs"), [(1, 1), (PARTS_MAX - 3, 1), (PARTS_MAX - 2, 0)])
def test_helpers_become_a_blob_if_the_unit_has_room_for_the_parts(others, blobs):
    parts = (*[make_part(b"other")] * others, make_part(b"before" + file_helpers() + b"after"))
    cut = with_shared(parts, file_helpers())
    assert WorkUnit.join(cut) == WorkUnit.join(parts)
    assert len(cut) <= PARTS_MAX
    assert [part.data for part in cut if part.blob] == [file_helpers()] * blobs
