import shutil

import pytest

from noria.functions.capture.large.stored import store
from noria.primitives.disk import temporary
from noria.primitives.disk.temporary import process_folder


@pytest.fixture(autouse=True)
def own_process_folder(monkeypatch):
    monkeypatch.setattr(temporary, "_OF_PROCESS", {})


def test_a_value_is_stored_again_after_a_cleaner_has_removed_the_folder():
    first = store([b"value"])
    shutil.rmtree(process_folder())
    second = store([b"value"])
    assert second is not first
    assert bytes(second) == b"value"
    assert process_folder() == process_folder()


def test_another_folder_under_the_removed_name_is_not_used():
    removed = process_folder()
    shutil.rmtree(removed)
    removed.mkdir()
    (removed / temporary.LOCK).touch()
    assert process_folder() != removed
