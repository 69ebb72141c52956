"""A command gets the input that is meant for it, and a loop keeps its own."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from noria.native.commands import standard_input
from noria.primitives.errors import BadArgument

READER = "from noria.native.commands.standard_input import *; print(read_input(is_needed=False))"


@pytest.mark.long
@pytest.mark.parametrize(
    ("code", "printed"),
    [
        ("{} < list; true", "b'a\\nb\\n'"),
        ("cat list | timeout 100 {}; true", "b'a\\nb\\n'"),
        ("{} <<END\na\nEND\ntrue", "b'a\\n'"),
        ("while read x; do echo $x; {}; done < list", "a b'' b b''"),
        ("cat list | while read x; do echo $x; {}; done", "a b'' b b''"),
    ],
)
def test_a_loop_keeps_its_lines(tmp_path: Path, code: str, printed: str) -> None:
    (tmp_path / "list").write_text("a\nb\n")
    (tmp_path / "reader.py").write_text(READER)
    code = code.format(f"{sys.executable} reader.py job submit")
    assert subprocess.check_output(["bash", "-c", code], cwd=tmp_path, text=True).split() == printed.split()


@pytest.mark.parametrize(("held", "is_refused"), [(set(), True), ({0}, False), ({5}, False), (None, False)])
def test_a_pipe_that_never_ends_holds_nothing_up(monkeypatch, held, is_refused: bool) -> None:
    monkeypatch.setattr(standard_input, "input_held_by_caller", lambda _: held)
    monkeypatch.setattr(standard_input, "PIPE_SECONDS", 0.01)
    monkeypatch.setattr(standard_input, "CALLER_SECONDS", 0)
    reading, writing = os.pipe()
    with os.fdopen(reading) as pipe, os.fdopen(writing, "w"):
        monkeypatch.setattr(sys, "stdin", pipe)
        if is_refused:
            with pytest.raises(BadArgument, match="has not ended"):
                standard_input.read_input(is_needed=False)
        else:
            assert standard_input.read_input(is_needed=False) == b""


@pytest.mark.parametrize(
    ("text", "words"), [("-----BEGIN " + "PRIVATE KEY-----\nMIIE\n", "private key"), ("a" * 101, "exceeds")]
)
def test_a_secret_or_too_much_is_refused(tmp_path: Path, monkeypatch, text: str, words: str) -> None:
    monkeypatch.setattr(standard_input, "INPUT_BYTES_MAX", 100)
    (tmp_path / "input").write_text(text)
    with (tmp_path / "input").open() as file, pytest.raises(BadArgument, match=words):  # noqa: PT012
        monkeypatch.setattr(sys, "stdin", file)
        standard_input.read_input(is_needed=False)
