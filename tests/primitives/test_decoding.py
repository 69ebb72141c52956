"""Bytes become text by their byte-order mark or as UTF-8, and nothing is guessed."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.primitives.decoding import UndecodableText, decode_pieces, decode_text

UNICODE = ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"]


@given(st.text(st.characters(codec="utf-8", min_codepoint=1)), st.sampled_from(UNICODE), st.integers(1, 5))
def test_a_mark_names_the_encoding_wherever_the_stream_is_cut(text, encoding, size):
    data = f"\ufeff{text}".encode(encoding)
    pieces = [data[at : at + size] for at in range(0, len(data), size)]
    assert "".join(decode_pieces(pieces, "cp1252")) == decode_text(data) == text


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"a\nZo\xeb\n", "line 2 is not UTF-8"),
        (b"a\r\n\r\nZo\xeb", "line 3 is not UTF-8"),
        (b"a\rb\r\xff", "line 3 is not UTF-8"),
        ("a\n\u010a\nb".encode("utf-16")[:-1], "line 3 is not UTF-16"),
        (b"1\x002\x003\x00", "line 1 has a null character"),
        ("Zoë\n".encode("utf-16-le"), "line 1 has a null character"),
        ("1\n".encode("utf-16-be"), "line 1 has a null character"),
    ],
)
def test_a_refusal_gives_the_line_and_only_an_option_that_exists(data, words):
    with pytest.raises(UndecodableText, match=f"^{words}.* as UTF-8") as raised:
        decode_text(data)
    assert "--encoding" not in str(raised.value)
    with pytest.raises(UndecodableText, match=f"^{words}.* --encoding"):
        list(decode_pieces([bytes([byte]) for byte in data], has_option=True))


def test_a_stream_gives_its_text_without_waiting_and_up_to_a_fault():
    pieces = iter([b"1\n", b"2\n\xff3\n"])
    texts = decode_pieces(pieces)
    assert (next(texts), pieces.__length_hint__()) == ("1\n", 1)
    assert next(texts) == "2\n"
    with pytest.raises(UndecodableText, match="line 3"):
        next(texts)


def test_a_lossy_reading_obeys_the_mark_and_replaces_invalid_bytes():
    assert decode_text("é".encode("utf-16"), is_lossy=True) == "é"
    assert decode_text(b"# Zo\xeb\na", is_lossy=True) == "# Zo\ufffd\na"
