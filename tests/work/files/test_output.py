"""The output of a unit with a folder comes from a miner, so its parser trusts nothing."""

import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria import MalformedResult
from noria.work.files.output import RETURNED_FILES_MAX, split_output
from tests.work.files.folders import PATHS, damaged, raw_output


def test_stdout_and_files_are_separated() -> None:
    output = raw_output(b"out", [(b"a b", b""), ("d/é".encode(), b"text")])
    assert split_output(output) == (b"out", {"a b": b"", "d/é": b"text"})
    assert split_output(bytes(4)) == (b"", {})


@pytest.mark.parametrize(
    "paths", ["/etc/a", "../a", "a/../../b", "a/", "tmp/a", "a\0", "b a", "a a", "a a.b a/b", "a//b"]
)
def test_invalid_paths_are_refused(paths: str) -> None:
    with pytest.raises(MalformedResult, match="returned an invalid file"):
        split_output(raw_output(b"", [(path, b"") for path in paths.encode().split()]))


def test_a_truncated_output_is_refused() -> None:
    output = raw_output(b"out", [(b"name", b"text")])
    for length in set(range(len(output))) - {len(raw_output(b"out"))}:
        with pytest.raises(MalformedResult, match="truncated"):
            split_output(output[:length])


@pytest.mark.long
def test_the_number_of_files_is_limited() -> None:
    files = [(b"%05d" % number, b"") for number in range(RETURNED_FILES_MAX + 1)]
    assert len(split_output(raw_output(b"", files[1:]))[1]) == RETURNED_FILES_MAX
    with pytest.raises(MalformedResult, match="more than 32,768 files"):
        split_output(raw_output(b"", files))


FILES = st.lists(st.tuples(PATHS, st.binary(max_size=3)), max_size=3).map(sorted)


@pytest.mark.long
@given(damaged(st.builds(raw_output, st.binary(max_size=3), FILES)))
def test_any_bytes_are_refused_or_stay_inside_the_folder(output: bytes) -> None:
    try:
        stdout, files = split_output(output)
    except MalformedResult:
        return
    assert raw_output(stdout, sorted((path.encode(), data) for path, data in files.items())) == output
    assert all(os.path.normpath(f"/folder/{path}") == f"/folder/{path}" for path in files)
