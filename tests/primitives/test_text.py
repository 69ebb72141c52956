"""Another party's text stays readable, and cannot control a terminal."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.primitives.text import log_text, one_line, printable

PIECES = ["\x1b", "\x9b", "[", "]8;", "0;1", "m", "K", "J", "\\", "\x07", "\r", "\n", "\b", "\u202e", "é"]


@pytest.mark.parametrize(
    ("printed", "shown"),
    [
        ("\x1b[34;20mINFO\x1b(B\x1b[m ready\r\n", "INFO ready\n"),
        ("\x1b[?25l1%\r\x1b[2K2%\r\x1b[K100%\r\x1b[?25h\nend", "100%\nend"),
        ("\x1b]8;id=1;file:///a.py\x1b\\a.py\x1b]8;;\x07", "a.py"),
        ("\x1b[2J\x1b]0;title\x07", r"\x1b[2J\x1b]0;title\x07"),
        ("pri\u200cvate \u202etxt.exe", r"pri\u200cvate \u202etxt.exe"),
    ],
)
def test_a_log_loses_its_styling_and_shows_other_codes(printed, shown):
    assert log_text(printed) == shown


@pytest.mark.parametrize("clean", [log_text, printable, one_line])
@pytest.mark.parametrize(
    "text", ["👩\u200d🔬", "\u2764\ufe0f\u200d🔥", "\u0645\u06cc\u200c\u0631\u0648\u0645"]
)
def test_joined_emoji_and_persian_stay_whole(clean, text):
    assert clean(text) == text


@given(st.lists(st.sampled_from(PIECES)).map("".join))
def test_no_control_character_survives(text):
    assert log_text(text).replace("\n", "").isprintable()
