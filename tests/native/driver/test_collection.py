"""The node reads a script's folder, whatever the script has made of it."""

import os
import sys
import threading

import pytest

from noria.jail.driver import requests
from noria.jail.driver.hosting import Uptime
from noria.jail.driver.requests import list_changes, read_many, read_piece, read_written
from noria.jail.driver.store import content_hash, fingerprint
from noria.market.messages import (
    OMITTED_MAX,
    PIECE_BYTES_MAX,
    ScriptAnswer,
    ScriptFile,
    decode_answer,
    encode_message,
)
from noria.work.units.ids import blob_id

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux runs scripts")
SENT = content_hash([blob_id(b"sent")])


@pytest.fixture
def project(tmp_path):
    (tmp_path / "private").mkdir()
    (tmp_path / "private" / "file").write_text("not the script's")
    (tmp_path / "project").mkdir()
    (tmp_path / "home").mkdir()
    return tmp_path / "project"


def listed(project, sent=(), bytes_max=1 << 30):
    listing = list_changes(project.parent, dict.fromkeys(sent, SENT), bytes_max, lambda: None)
    decode_answer(encode_message(ScriptAnswer(files=tuple(listing.files), omitted=tuple(listing.omitted))))
    return [(one.path, one.is_deleted) for one in listing.files if not one.is_omitted], listing.omitted


def test_a_batch_follows_no_link_and_fits_in_one_piece(project):
    half = bytes(PIECE_BYTES_MAX // 2)
    (project / "half").write_bytes(half)
    (project / "link").symlink_to("../private/file")
    paths = ["link", "../private/file", "half", "half", "half"]
    assert read_many(project.parent, paths) == (b"", b"", half, half)


def test_links_and_pipes_are_named_but_neither_read_nor_taken_for_deletions(project):
    (project / "link").symlink_to("../private/file")
    (project / "folder").symlink_to("../private")
    os.mkfifo(project / "pipe")
    (project / os.fsdecode(b"\xff")).touch()
    (project / "same").write_bytes(b"sent")
    (project / "locked").touch(0)
    files, omitted = listed(project, ["link", "folder/file", "same", "gone"])
    assert files == [("locked", False), ("gone", True)]
    assert [line.rpartition(": ")[2] for line in omitted] == [
        "it is a link",
        "it is a link",
        "it is no ordinary file",
        "its name is not UTF-8",
    ]
    for path in "link", "folder/file", "pipe", "../private/file", f"{project}/same", "", "a\0b":
        with pytest.raises(OSError, match=r"link|ordinary|not plain"):
            read_piece(project, path, 0)


def test_execute_bits_folders_and_omitted_paths_are_listed(project):
    for name in "kept", "new":
        (project / name).mkdir()
    for name in "program", "promoted":
        (project / name).write_bytes(b"sent")
        (project / name).chmod(0o755)
    (project / "link").symlink_to("new")
    sent = {"kept/": b"", "gone/": b"", "link/": b"", "program": fingerprint(SENT, 0o755), "promoted": SENT}
    assert list_changes(project.parent, sent, 100, lambda: None).files == [
        ScriptFile("new/"),
        ScriptFile("promoted", 4, SENT, is_executable=True),
        ScriptFile("link", is_omitted=True),
        ScriptFile("gone/", is_deleted=True),
    ]


def test_a_folder_that_keeps_turning_into_a_link_shows_nothing_outside(project):
    (project / "real").mkdir()
    (project / "real" / "file").write_text("own")
    (project / "link").symlink_to("../private")
    is_over = threading.Event()

    def swap():
        while not is_over.is_set():
            for name in "real", "link":
                (project / name).rename(project / "both")
                (project / "both").rename(project / name)

    thread = threading.Thread(target=swap)
    thread.start()
    read = []
    try:
        while len(read) < 20:
            try:
                read.append(read_piece(project, "both/file", 0)[0])
            except OSError:
                continue
    finally:
        is_over.set()
        thread.join()
    assert set(read) == {b"own"}


def test_the_visible_files_of_the_home_folder_return_under_a_name_of_their_own(project):
    for path in "home/out/.meta", "home/.local/wallet", "project/.noria-home/out":
        (project.parent / path).parent.mkdir()
        (project.parent / path).write_text(path)
    files, omitted = listed(project)
    assert files == [(".noria-home/out/", False), (".noria-home/out/.meta", False)]
    assert omitted == ["'.noria-home' cannot return: its name is reserved"]
    assert read_written(project.parent, files[1][0], 0) == (b"home/out/.meta", False)


def test_a_listing_is_bounded_in_bytes_depth_and_entries(project, monkeypatch):
    with (project / "sparse").open("wb") as file:
        file.truncate(1 << 40)
    (project / "/".join("d" * 200)).mkdir(parents=True)
    assert [line.rpartition(": ")[2] for line in listed(project)[1]] == [
        "its path is too long",
        "the files are larger than the machine's storage",
    ]
    for number in range(100):
        (project / f"link{number}").symlink_to("nowhere")
    assert len(listed(project)[1]) == OMITTED_MAX
    monkeypatch.setattr(requests, "ENTRIES_MAX", 10)
    files, omitted = listed(project, ["beyond the limit"])
    assert (files, omitted[0]) == ([], "'.' cannot return: the project has more than 10 files")


def test_a_file_returns_in_pieces(project):
    (project / "file").write_bytes(bytes(PIECE_BYTES_MAX) + b"end")
    assert read_piece(project, "file", 0) == (bytes(PIECE_BYTES_MAX), True)
    assert read_piece(project, "file", PIECE_BYTES_MAX) == (b"end", False)
    assert read_piece(project, "file", 2**63) == (b"", False)


def test_uptime_counts_the_time_in_which_the_machine_was_off(tmp_path):
    day = 86_400
    for number in range(16):
        uptime = Uptime(tmp_path / "uptime.json")
        uptime.mark(number * day)
        if not number:
            assert uptime.measure() == (100, 0)
        # The machine is on for the first hour of each day.
        for seconds in range(0, 3600, 120):
            uptime.mark(number * day + seconds)
    assert uptime.measure() == (100 // 24, 14 * 24 - 1)
