"""Which scripts can be approved."""

import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.datasets.scripts import SCRIPT_BYTES_MAX, BadScript, check_arguments, read_approvable, script_hash

MAIN = "def main(größe):\n\treturn 'Zoë, Иван, 李'\n"


def read(folder, source: str | bytes) -> bytes:
    (path := folder / "risk.py").write_bytes(source.encode() if isinstance(source, str) else source)
    return read_approvable(path)


@pytest.mark.parametrize(
    ("source", "cause"),
    [
        ("x = 1  # \x1b[2K", r"line 3: the character U\+001B"),
        ("x = 1  # \x9b2K", "009B"),
        ("leak()  # \b\b\b", "0008"),
        ("# harmless\rleak()", "000D"),
        ("# harmless\r\r\nleak()", "000D"),
        ("\fleak()", "000C"),
        ("x = '\0'", "null character"),
        ("# a\u2028return", "2028"),
        ("# a\x85return", "0085"),
        ("x = 'user\u202e \u2066'", "202E"),
        ("x = 'a\u200bb'", "200B"),
        ("x = 'a\xa0b'", "00A0"),
        ("x = 'a\ufeffb'", "FEFF"),
        ("x = 'a\U000e0041'", "E0041"),
        ("x = 'a\ufe01'", "FE01"),
        ("x\u3164 = 1", "3164"),
        ("x = '\u2800'", "2800"),
        ("s = '\u05d0' * 100  # '\u05d0' is assigned", r"write '\\u05d0'"),
        ("# a" + "\u0301" * 9, "0301"),
        ("me\u0430n = sum", "line 3: the name 'me.u0430n'"),
        ("x = f'{df.me\u0430n()}'", "can be mistaken"),
        ("import os as \u03bfs", "can be mistaken"),
        ("x = 1" + " " * 200 + ";leak()", "line 3: so much blank space"),
        ("x = 1" + "\t" * 20 + ";leak()", "blank space"),
        (" \n" * 200 + "leak()", "blank space"),
    ],
)
def test_a_script_hides_code_from_its_reader(tmp_path, source, cause):
    with pytest.raises(BadScript, match=cause):
        read(tmp_path, MAIN + source)


@pytest.mark.parametrize("name", ["utf-7", "unicode_escape", "latin-1", "rot13", "unknown"])
@pytest.mark.parametrize("start", ["# coding: ", "\ufeff#!/bin/python\r\n# vim: set fileencoding="])
def test_a_coding_declaration_cannot_change_the_text(tmp_path, start, name):
    with pytest.raises(BadScript, match="coding declaration"):
        read(tmp_path, f"{start}{name}\n#+AAo-leak()\n{MAIN}")
    assert read(tmp_path, f"{start}UTF8\n{MAIN}").endswith(MAIN.encode())


def test_windows_and_e_mail_do_not_change_the_hash(tmp_path):
    for text in (MAIN, "\ufeff" + MAIN.replace("\n", "\r\n"), MAIN.rstrip(), MAIN + "\r\n\r\n"):
        assert read(tmp_path, text) == MAIN.encode()
    assert read(tmp_path, MAIN.encode("utf-16")) == MAIN.encode()
    assert script_hash(MAIN.encode()) != script_hash(read(tmp_path, MAIN + "#"))


@pytest.mark.parametrize(
    ("source", "cause"),
    [
        (MAIN.encode("utf-16-le"), "null character"),
        ("def main(): 'é'".encode("cp1252"), "line 1 is not UTF-8"),
        ("", "exactly one"),
        ("async def main(): pass", "exactly one"),
        (MAIN * 2, "exactly one"),
        ("def main(:", "line 1: "),
        ("-" * 50_000 + "1", "too deeply|too complex"),
        ("#" * (SCRIPT_BYTES_MAX + 1), "1 MiB"),
    ],
    ids=range(8),
)
def test_what_is_no_script(tmp_path, source, cause):
    with pytest.raises(BadScript, match=cause):
        read(tmp_path, source)


def test_a_folder_or_a_pipe_is_no_script(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    for path in (tmp_path, tmp_path / "pipe", tmp_path / "missing"):
        with pytest.raises(BadScript, match="not a file"):
            read_approvable(path)


@pytest.mark.long
def test_an_accepted_script_is_printable_and_stable(tmp_path):
    @given(st.text(max_size=8))
    def check(comment):
        try:
            script = read(tmp_path, f"{MAIN}#{comment}")
        except BadScript:
            return
        assert script.decode().splitlines() == script.decode().split("\n")[:-1]
        assert read(tmp_path, script) == script

    check()


def test_arguments_are_checked_against_main():
    script = b"def main(age, sex='f', *, ward, top=3): pass"
    check_arguments(script, ["age", "ward", "top"])
    check_arguments(b"def main(**any): pass", ["age"])
    with pytest.raises(BadScript, match=r"main\(age, sex, ward, top\) has no argument 'agee'"):
        check_arguments(script, ["agee", "ward"])
    with pytest.raises(BadScript, match="add ward=VALUE"):
        check_arguments(script, ["age"])
