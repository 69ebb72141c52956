"""A model is installed completely or not at all."""

import errno
import os
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from noria.inference.engine.program import model_program
from noria.inference.models import errors, machine
from noria.inference.models.importer import import_model
from noria.inference.models.store import ModelStore, is_intact
from noria.work.units.ids import blob_id
from tests.inference.tiny_model import install_tiny, write_folder

KILLED_INSTALL = """
import itertools, os, pathlib, shutil, signal, sys
from noria.inference.models.store import ModelStore

model = ModelStore().find("tiny")
for step in itertools.count():
    if not os.fork():
        calls = itertools.count()
        os.fsync = lambda file: next(calls) == step and signal.raise_signal(signal.SIGKILL)
        store = ModelStore(pathlib.Path(sys.argv[1], str(step)))
        store.install(model.module(), lambda blob, size, path: shutil.copy(model.folder / path.name, path))
        os._exit(0)
    if (status := os.wait()[1]) != signal.SIGKILL:
        sys.exit(bool(status))
"""


def copier(model):
    return lambda blob, size, path: shutil.copyfile(model.folder / blob.hex(), path)


def never(*arguments):
    pytest.fail("nothing should be fetched")


def entries(store):
    return {path.name for path in store.folder.iterdir()} - {".lock"}


def test_a_model_is_found_by_name_and_id_until_it_is_removed(store, tiny_model):
    model = store.install(tiny_model.module(), copier(tiny_model), name="Mine")
    for text in ("mine", "MINE", model.program_id.hex(), f"0x{model.program_id.hex().upper()}\n"):
        assert store.find(text) == model
    with pytest.raises(errors.UnknownModel, match="installed: mine"):
        store.find("other")
    with model.model_path.open("rb") as in_use:
        store.remove(model)
        assert blob_id(in_use.read()) == model.model_id
    assert not entries(store)


def test_a_name_belongs_to_one_model(store, folder):
    first = import_model(folder, store)
    with pytest.raises(errors.InvalidModelName, match="another model is named tiny"):
        install_tiny(store, seed=1)
    second = import_model(write_folder(folder, seed=1), store)
    assert store.installed() == [first, second]
    assert second.name == f"tiny-{second.program_id.hex()[:8]}"
    store.install(second.module(), never, name="second")
    assert import_model(folder, store).name == "second"
    for name in ("", "../a", "a b", "0" * 64, "tiny"):
        with pytest.raises(errors.InvalidModelName):
            store.rename(second, name)


def test_a_second_installation_repairs_any_file(store, folder):
    model = import_model(folder, store)
    for path in list(model.folder.iterdir()):
        whole = path.read_bytes()
        path.unlink()
        path.write_bytes(bytes(len(whole)))
        assert import_model(folder, store) == model
        assert path.read_bytes() == whole


@pytest.mark.parametrize(
    ("failure", "expected"),
    [
        (None, errors.DownloadFailed),
        (KeyboardInterrupt(), KeyboardInterrupt),
        (OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)), errors.StoreUnusable),
    ],
)
def test_a_failed_installation_leaves_nothing(store, tiny_model, failure, expected):
    def fetch(blob, size, path):
        path.write_bytes(bytes(size))
        if failure:
            raise failure

    with pytest.raises(expected):
        store.install(tiny_model.module(), fetch)
    assert not entries(store)


def test_only_language_models_are_installed(store, tiny_model):
    for module in (b"text", b"\0asm\1\0\0\0", tiny_model.module() + b"\0\2\1a"):
        with pytest.raises(errors.UnsupportedModel):
            store.install(module, never)
    weights, tokeniser = tiny_model.model_path.read_bytes(), tiny_model.tokeniser_path.read_bytes()
    blobs = {blob_id(data): data for data in (weights, tokeniser, b"text")}
    for first, second in ((weights, b"text"), (b"text", tokeniser)):
        module = model_program(blob_id(first), len(first), blob_id(second), len(second))
        with pytest.raises(errors.InvalidModelFile):
            store.install(module, lambda blob, size, path: path.write_bytes(blobs[blob]))
    assert not entries(store)


def test_a_small_machine_is_refused_before_the_fetch(store, tiny_model, scarce):
    with pytest.raises(errors.ModelTooLarge, match=scarce):
        store.install(tiny_model.module(), never)


@pytest.mark.long
def test_a_kill_at_any_step_leaves_all_or_nothing(tmp_path, tiny_model):
    subprocess.run([sys.executable, "-c", KILLED_INSTALL, tmp_path], check=True, timeout=120)
    stores = [ModelStore(path) for path in tmp_path.iterdir()]
    assert {len(store.installed()) for store in stores} == {0, 1}
    for store in stores:
        assert all(map(is_intact, store.installed()))
        assert is_intact(store.install(tiny_model.module(), copier(tiny_model)))
        assert entries(store) == {tiny_model.program_id.hex()}


def test_two_installations_at_once_fetch_once(store, tiny_model):
    fetching, waiting = threading.Event(), threading.Event()

    def fetch(*arguments):
        fetching.set()
        assert waiting.wait(120)
        copier(tiny_model)(*arguments)

    with ThreadPoolExecutor() as pool:
        first = pool.submit(store.install, tiny_model.module(), fetch)
        assert fetching.wait(120)
        assert store.installed() == []
        second = store.install(tiny_model.module(), never, progress=lambda *stage: waiting.set())
    assert store.installed() == [first.result()] == [second]


def test_the_wait_for_another_installation_ends(store, tiny_model, monkeypatch):
    monkeypatch.setattr(machine, "LOCK_SECONDS", 0)
    with machine.writing(store.folder, None), pytest.raises(errors.StoreUnusable, match="another process"):
        store.install(tiny_model.module(), never)
