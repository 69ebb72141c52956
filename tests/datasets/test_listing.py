"""The ``.dataset`` file as a stranger's bytes, and ``noria data try``."""

import asyncio
import json
import tempfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from noria.datasets import listing as module
from noria.datasets.hub import calls
from noria.datasets.listing import BadListing, Listing, read_listing, write_listing
from noria.datasets.running import read_folder
from noria.primitives.types import NOR
from tests.cli.command import assert_one_line_error, noria, noria_here
from tests.client.runtime import python_runtime
from tests.datasets.chain import OWNER, data_chain

SAMPLE = {"patients.csv": b"age\n30\n50\n", "codes/é.txt": "\x9b2J".encode()}
LISTING = Listing("cardio", b"c" * 32, OWNER.address, b"d" * 32, b"k" * 32, 64, SAMPLE)
SCRIPT = """\
def main(min_age):
    print("counting", (1.5).__hash__())
    ages = open("patients.csv").readlines()[1:]
    return sum(int(age) >= min_age for age in ages), open("codes/é.txt").read()
"""


@pytest.fixture
def path(tmp_path):
    write_listing(tmp_path / "cardio.dataset", LISTING)
    return tmp_path / "cardio.dataset"


def test_a_listing_survives_windows(path):
    path.write_bytes(path.read_text().replace("\n", "\r\n").encode("utf-8-sig"))
    assert read_listing(path) == LISTING
    assert replace(LISTING, sample=dict(reversed(SAMPLE.items()))).note == LISTING.note


OUTSIDE = ["../a", "/a", "a/../../b", "", "a/", "a//b", "a\\b", "tmp/a", "usr", "codes"]


@pytest.mark.parametrize(
    "name", [*OUTSIDE, ".bashrc", "a\0", "\x1b[2J", "a" * 256, "a/" * 40 + "a"], ids=ascii
)
def test_an_unsafe_path_is_refused(path, name):
    write_listing(path, replace(LISTING, sample=SAMPLE | {name: b"x"}))
    with pytest.raises(BadListing, match="the path") as caught:
        read_listing(path)
    assert str(caught.value).isprintable()


@pytest.mark.parametrize(
    "change",
    [
        {"name": "a\n"},
        {"name": "../a"},
        {"key": "AAAA"},
        {"result_bytes": 1 << 17},
        {"sample": {}},
        {"format": 2},
    ],
)
def test_a_wrong_value_is_refused(path, change):
    path.write_text(json.dumps(json.loads(path.read_text()) | change))
    with pytest.raises(BadListing, match=next(iter(change))):
        read_listing(path)


def test_a_listing_is_bounded(path, monkeypatch):
    with pytest.raises(BadListing, match="not a file"):
        read_listing(path.parent)
    monkeypatch.setattr(module, "FILE_BYTES_MAX", 100)
    with pytest.raises(BadListing, match="too long"):
        read_listing(path)


@pytest.mark.long
def test_any_bytes_are_refused_or_give_a_usable_sample(path):
    valid = path.read_bytes()
    pieces = st.sampled_from([b"/", b"..", b'"', b"\\u0000", b"\\ud800", b"[" * 5000]) | st.binary(max_size=3)
    places = st.integers(0, len(valid)) | st.integers(valid.index(b"patients"), valid.index(b"patients") + 12)

    @given(st.lists(st.tuples(places, st.integers(0, 3), pieces), max_size=3))
    def check(edits):
        data = bytearray(valid)
        for at, length, piece in edits:
            data[at : at + length] = piece
        path.write_bytes(data)
        try:
            listing = read_listing(path)
        except BadListing:
            return
        with tempfile.TemporaryDirectory(dir=path.parent) as folder:
            listing.write_sample(Path(folder))
            assert {entry.path for entry in read_folder(Path(folder)).folder.entries} == set(listing.sample)

    check()


@pytest.fixture
def script(tmp_path):
    python_runtime()
    (tmp_path / "risk.py").write_text(SCRIPT)
    return tmp_path / "risk.py"


@pytest.mark.long
def test_try_runs_on_the_sample_without_a_chain(path, script, capsys):
    command = ("data", "try", "--node", path.parent, path, script)
    done = noria_here(capsys, *command, "min_age=40")
    assert (done.returncode, done.stdout) == (0, '[1,"\\u009b2J"]\n')
    for text in ("is unchecked", "counting", "warning: hash() has 32 bits", "10 of 64 bytes"):
        assert text in done.stderr
    assert_one_line_error(noria_here(capsys, *command), 1, "add min_age=VALUE")
    assert_one_line_error(
        noria_here(capsys, *command, "min_age=1", "--fuel", "1e6"), 1, "failed on the sample"
    )
    failed = noria_here(capsys, *command, "min_age=old")
    assert (failed.returncode, failed.stdout) == (1, "")
    assert "TypeError" in failed.stderr


@pytest.mark.long
async def test_try_stops_if_the_file_differs_from_the_chain(path, script, tmp_path):
    async with data_chain(tmp_path / "chain") as chain, chain.server() as server:
        listing = replace(LISTING, chain=chain.access.genesis_root)
        await chain.send(OWNER, calls.publish_call(listing.data_hash, listing.key, NOR, listing.note))
        for change in ({}, {"sample": {"patients.csv": b"age\n"}}, {"key": b"x" * 32}):
            write_listing(path, replace(listing, **change))
            command = ("data", "try", path, script, "min_age=9", "--node", server.http_url)
            done = await asyncio.to_thread(noria, *command)
            if change:
                assert_one_line_error(done, 1, "the chain has no data set cardio like this")
            else:
                assert (done.returncode, "unchecked" in done.stderr) == (0, False)
    with pytest.raises(BadListing, match="another chain"):
        listing.check(b"x" * 32, None)
