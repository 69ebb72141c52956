"""Links, times and modes in a service's state."""

import json
import os
import sys
import time
from contextlib import suppress
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria._core import MachineFailure
from noria.hosting.services import attributes as module
from noria.hosting.services.attributes import (
    ATTRIBUTES,
    InvalidAttributes,
    attribute_files,
    has_changed,
    plain_entries,
    read_attributes,
)
from noria.hosting.services.client.hidden import hidden_files
from noria.hosting.services.jail.data import lay_out, scan
from noria.hosting.state import state_of
from noria.work.files import manifest
from noria.work.files.manifest import Entry
from noria.work.units.ids import blob_id
from tests.hosting.services.jail.folders import EMPTY, Store, described

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="services run on Linux")
LONG_AGO = 10**18 + 123
FOLDER = ["folder", None, 0]


def age(*paths):
    for path in paths:
        os.utime(path, ns=(LONG_AGO, LONG_AGO), follow_symlinks=False)


def forged(store, text, entries=()):
    """Return a state with any text as its attributes, as a dishonest host can make it."""
    data = text.encode()
    store[blob_id(data)] = data
    [seal] = attribute_files({}, list(entries))
    own = Entry(f"{ATTRIBUTES}00", len(data), (blob_id(data),) if data else ())
    return state_of([*entries, own, Entry(seal, 0, ())], b"")


def link(target):
    return ["link", None, 0, "", str(target)]


def test_a_layout_has_the_links_times_and_modes_of_the_copied_folder(tmp_path):
    store = Store()
    version = store.version({"tool": b"plain", "replaced": b"1", "static/site.css": b"2"})
    data = store.lay_out(version, EMPTY, tmp_path / "data")
    (outside := tmp_path / "outside").write_text("private")
    outside.chmod(0o640)
    untouched = outside.stat()
    for name in ("runs/first", "empty", "locked", "shared"):
        (data / name).mkdir(parents=True)
    (data / "replaced").unlink()
    targets = {"latest": "runs/first", "absolute": outside, "up": "../outside", "dangling": "no//where/"}
    odd = {"loop": "loop", "replaced": "tool", 'locked/é\n"': "x" * 1000, "caf\udce9": "\udcff"}
    for name, target in (targets | odd).items():
        (data / name).symlink_to(target)
    (data / "script").write_text("#!/bin/sh\n")
    (data / "key").write_text("secret")
    (data / "runs/key").hardlink_to(data / "key")
    (data / "equal").write_text("secret")
    modes = {"tool": 0o750, "script": 0o644, "key": 0o400, "locked": 0o500, "shared": 0o3777, "": 0o750}
    for name, mode in modes.items():
        (data / name).chmod(mode)
    age(data, *data.rglob("*"))
    os.utime(data / "equal", ns=(0, -(10**9)))

    state = store.scan(data, version)
    copy = store.lay_out(version, state, tmp_path / "copy")
    assert described(copy) == described(data)
    assert (copy / "key").samefile(copy / "runs/key")
    assert {path.lstat().st_uid for path in copy.rglob("*")} == {copy.stat().st_uid}
    assert store.scan(copy, version, state) == state
    assert outside.stat() == untouched


def test_what_a_version_changes_gets_a_new_time_and_the_rest_keeps_its_own(tmp_path):
    store = Store()
    first = store.version({"same/file": b"1", "page": b"2", "grown/old": b"3", "twin": b"4"})
    second = store.version(
        {"same/file": b"1", "page": b"5", "grown/old": b"3", "grown/new": b"", "twin": b"6"}
    )
    data = store.lay_out(first, EMPTY, tmp_path / "data")
    (data / "page").chmod(0o600)
    (data / "kept").hardlink_to(data / "twin")
    age(*data.rglob("*"))
    after = described(store.lay_out(second, store.scan(data, first), tmp_path / "next"))
    assert {path for path in after if after[path][1] == LONG_AGO} == {
        "same",
        "same/file",
        "grown/old",
        "kept",
    }
    assert after["page"][1] > time.time_ns() - 600 * 10**9
    assert (after["page"][0], after["twin"][2:], after["kept"][2:]) == ("-rw-------", (1, b"6"), (1, b"4"))


def test_a_version_writes_nothing_through_a_link_and_takes_no_link_away(tmp_path):
    store = Store()
    (outside := tmp_path / "outside").mkdir()
    first = store.version({"dropped/file": b""})
    data = store.lay_out(first, EMPTY, tmp_path / "data")
    for name in ("folder", "file", "dropped/link"):
        (data / name).symlink_to(outside)
    second = store.version({"folder/new": b"1", "file": b"2", "dropped": b"3"})
    after = store.lay_out(second, store.scan(data, first), tmp_path / "next")
    assert [(after / name).readlink() for name in ("folder", "file", "dropped/link")] == [outside] * 3
    assert list(outside.iterdir()) == []


@pytest.mark.long
def test_a_small_change_among_many_files_sends_little(tmp_path):
    store = Store()
    version = store.version({f"static/{number}.css": b"" for number in range(640)})
    data = store.lay_out(version, EMPTY, tmp_path / "data")
    state = store.scan(data, version)
    assert scan(data, version, state).chunks == {}
    (data / "0.txt").write_text("new")
    assert 0 < sum(map(len, scan(data, version, state).chunks.values())) < state.size / 16


def test_attributes_count_no_more_once_an_earlier_release_has_changed_the_files(tmp_path):
    store = Store()
    version = store.version({"rows": b"new"})
    data = store.lay_out(version, EMPTY, tmp_path / "data")
    (data / "latest").symlink_to("first")
    state = store.scan(data, version)
    # Release 0.4.0 replaces the entries in app/, and keeps all others.
    later = state_of([*state.entries, Entry("app/second", 3, (blob_id(b"new"),))], state.salt)
    [remark] = lay_out(version, later, store.__getitem__, tmp_path / "next")
    assert "0.4.0" in remark
    assert sorted(path.name for path in (tmp_path / "next").iterdir()) == ["rows", "second"]


@pytest.mark.parametrize(
    ("change", "counts"),
    [
        (lambda data: ((data / "lock").touch(), (data / "lock").unlink(), age(data)), False),
        (lambda data: age(data / "file"), True),
        (lambda data: (data / "file").chmod(0o600), True),
        (lambda data: (data / "link").unlink(), True),
        (lambda data: (data / "other").symlink_to("file"), True),
    ],
)
def test_a_folders_time_alone_is_no_change(tmp_path, change, counts):
    store = Store()
    version = store.version({"file": b""})
    data = store.lay_out(version, EMPTY, tmp_path / "data")
    (data / "link").symlink_to("file")
    before = store.scan(data, version)
    change(data)
    assert has_changed(before, store.scan(data, version, before), store.__getitem__) == counts


def test_what_is_not_kept_of_a_file_is_named(tmp_path):
    store = Store()
    version = store.version({"program": b"\x7fELF"})
    data = store.lay_out(version, EMPTY, tmp_path / "data")
    (data / "program").chmod(0o6750)
    expected = ["program (its setuid or setgid bit)"]
    with suppress(OSError):
        os.setxattr(data / "program", "user.origin", b"here")
        expected.insert(0, "program (its extended attributes)")
    assert scan(data, version, EMPTY).skipped == expected
    state = forged(store, json.dumps({"": FOLDER, "program": ["file", 0o6750, 0]}))
    assert described(store.lay_out(version, state, tmp_path / "next"))["program"][0] == "-rwxr-x---"


@pytest.mark.parametrize(
    ("where", "limit", "value"), [(module, "ATTRIBUTES_BYTES_MAX", 99), (manifest, "FILES_MAX", 1)]
)
def test_a_state_without_room_for_attributes_keeps_its_files_and_says_so(
    tmp_path, monkeypatch, where, limit, value
):
    version = Store().version({})
    (tmp_path / "file").write_text("kept")
    (tmp_path / "link").symlink_to("x" * 100)
    monkeypatch.setattr(where, limit, value)
    found = scan(tmp_path, version, EMPTY)
    assert [entry.path for entry in found.state.entries] == ["app/file"]
    assert list(found.chunks.values()) == [b"kept"]
    assert found.skipped == ["all links, times and modes (the state has no room for them)"]


def test_forged_attributes_touch_nothing_outside_the_folder(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "NAMES_MAX", 4)
    (outside := tmp_path / "outside").mkdir()
    (outside / "key").write_text("private")
    before = described(outside)
    refused = [
        {"..": FOLDER, "../outside": FOLDER, "../outside/new": link("x")},
        {str(outside / "new"): link("x")},
        {"door": link(outside), "door/new": link("x")},
        {"door": link(outside), "door/key": ["file", 0o777, 0]},
        {"é": link(outside), "\udcc3\udca9": FOLDER, "\udcc3\udca9/new": link("x")},
        {"": link(outside)},
        {"a\0": link("x")},
        {"a": link("")},
        {"a": link("\ud800")},
        {"a": ["folder", None, 10**40]},
        {str(number): FOLDER for number in range(5)},
    ]
    store = Store()
    version = store.version({"file": b"1"})
    for number, text in enumerate([*(json.dumps({"": FOLDER} | each) for each in refused), "[" * 60_000]):
        [remark] = lay_out(version, forged(store, text), store.__getitem__, tmp_path / str(number))
        assert "malformed" in remark
        assert [path.name for path in (tmp_path / str(number)).iterdir()] == ["file"]

    # These agree among themselves, but not with the state's files.
    entries = [Entry("app/door/key", 0, ()), Entry("app/twin", 0, ())]
    clashing = {"": FOLDER, "door": link(outside), "twin": ["file", 0o777, 0, "", str(outside / "key")]}
    state = forged(store, json.dumps(clashing), entries)
    assert lay_out(version, state, store.__getitem__, tmp_path / "clash") == ["the link door (File exists)"]
    state = forged(store, json.dumps({"": FOLDER, "twin": FOLDER, "twin/new": link("x")}), entries)
    with pytest.raises(MachineFailure):
        store.lay_out(version, state, tmp_path / "failed")
    assert described(outside) == before


names = st.lists(st.sampled_from(["", ".", "..", "a", "\0", "\ud800", "\udc80"]), max_size=3).map("/".join)
values = st.sampled_from(["file", "folder", "link"]) | st.none() | st.integers() | st.floats() | names
records = st.sampled_from([FOLDER, link("x")]) | st.lists(values, max_size=6) | values


@pytest.mark.long
@given(st.dictionaries(names, records, max_size=4))
def test_any_attributes_are_refused_by_name_or_stay_inside(attributes):
    store = Store()
    state = forged(store, json.dumps({"": FOLDER} | attributes))
    assert plain_entries(state) == []
    with suppress(InvalidAttributes):
        for path in filter(None, read_attributes(state, store.__getitem__)):
            assert os.path.normpath(f"/data/{path}") == f"/data/{path}"


async def test_the_owner_learns_which_of_its_files_a_link_hides(tmp_path):
    store = Store()
    for name in ("static", "settings.py"):
        (tmp_path / name).symlink_to("elsewhere")
    owner = AsyncMock()
    owner.folder.return_value = store.scan(tmp_path, store.version({}))
    owner.reader.return_value = store.__getitem__
    owner.hidden.return_value = ["changed"]
    version = store.version(dict.fromkeys(["static/a/b.css", "static.py", "settings.py"], b""))
    assert await hidden_files(owner, version, Mock()) == ["changed", "settings.py", "static/a/b.css"]
