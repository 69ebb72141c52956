"""The listing of a jail's scratch folders, which hostile processes have written."""

import os

import pytest

from noria.hosting.services.jail import fleeting
from noria.hosting.services.jail.fleeting import NAMED_MAX, fleeting_files


@pytest.fixture
def listed(tmp_path):
    places = {}
    for name, folder in (("~", "home"), ("/tmp", "tmp")):
        (tmp_path / folder).mkdir()
        places[name] = os.open(tmp_path / folder, os.O_RDONLY)

    def write_and_list(files):
        for path, size in files.items():
            (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / path).write_bytes(bytes(size))
        return fleeting_files(places)

    yield write_and_list
    for descriptor in places.values():
        os.close(descriptor)


def test_hidden_files_count_but_the_cache_and_empty_files_do_not(listed):
    files = {
        "home/.local/app/db": 9,
        "home/a\x1b": 1,
        "home/.cache/big": 99,
        "home/lock": 0,
        "tmp/cache.db": 50,
    }
    assert listed(files) == ("~/.local/app/db", "~/a\\x1b", "/tmp/cache.db")


def test_no_link_is_followed_and_no_pipe_is_opened(listed, tmp_path):
    (tmp_path / "home/folder").symlink_to(tmp_path / "outside")
    (tmp_path / "home/file").symlink_to(tmp_path / "outside/secret")
    os.mkfifo(tmp_path / "home/pipe")
    assert listed({"outside/secret": 5}) == ()


def test_a_crowd_of_files_hides_no_other_place(listed, monkeypatch):
    monkeypatch.setattr(fleeting, "ENTRIES_MAX", 20)
    found = listed({f"tmp/{number}": 9 for number in range(30)} | {"home/notes": 1})
    assert (found[0], len(found)) == ("~/notes", NAMED_MAX)


def test_a_folder_beyond_the_limit_is_named_in_place_of_its_files(listed, monkeypatch):
    monkeypatch.setattr(fleeting, "FOLDERS_MAX", 3)
    assert listed({"home/a/b/c/d/notes": 1}) == ("~/a/b/c/",)
