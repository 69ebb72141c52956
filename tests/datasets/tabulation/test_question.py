"""A question and an answer as a stranger writes them, and the field `tables` of a ``.dataset`` file."""

import gzip
import json
from contextlib import suppress

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from noria.datasets.client.table_inquiry import read_question
from noria.datasets.errors import DataError
from noria.datasets.listing import BadListing, Listing, TableOffer, read_listing, write_listing
from noria.datasets.tabulation import columns
from noria.datasets.tabulation.columns import read_columns
from noria.datasets.tabulation.question import BadQuestion, decode_answer, encode_answer, parse_question

SAMPLE = b"age;sex;sbp;x;x\n30;F;120,5;1;1\n60;M;99,25;2;2\n"
LISTING = Listing("cardio", b"c" * 32, b"o" * 20, b"d" * 32, b"k" * 32, 64, {"a.csv": b"age\n30\n"}, 5)


def test_the_spellings_of_a_question_have_one_text(tmp_path):
    text = 'mean = { sbp = [-0.0, 2e2] }\r\n[by]\r\nsex = ["M", "F"]\r\nage = [18.0, 50.5]\r\n'
    (tmp_path / "q.toml").write_bytes(text.encode("utf-16"))
    question = read_question(tmp_path / "q.toml")
    assert question.text == '{"by":{"age":[18,50.5],"sex":["F","M"]},"mean":{"sbp":[0,200]}}'
    assert (question.cell_count, question.length, question.sensitivity) == (6, 12, 2000)
    assert parse_question({"mean": {}}).text == parse_question({"by": {}}).text
    assert parse_question({"by": {"e\u0301": ["e\u0301"]}}).text == parse_question({"by": {"é": ["é"]}}).text


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("", "is empty"),
        ("by = [1]", "a list for each column"),
        ("group = {}", "unknown"),
        ("by = { a = [1] }", "at least two edges"),
        ('by = { a = [1, "2"] }', "at least two edges"),
        ("by = { a = [false, true] }", "texts in quotes"),
        ("by = { a = [2020-01-01, 2021-01-01] }", "dates cannot be edges"),
        ("mean = { a = [false, true] }", "must be numbers"),
        ('by = { a = ["F", "F"] }', "twice"),
        ('by = { "é" = ["F"], "e\u0301" = ["M"] }', "column twice"),
        ('by = { a = ["F "] }', "space"),
        ("mean = { a = [1, 1] }", "must rise"),
        ("mean = { a = [0, 1e400] }", "must be numbers"),
        ("mean = { a = [nan, 1] }", "must be numbers"),
        ("mean = { a = [0, 1000000000001] }", "must be numbers"),
        ("mean = { a = [0, 1, 2] }", "two ends"),
        ("mean = { a = [0, 1], b = [0, 1] }", "one question for each"),
        ("[by]\n" + "".join(f"a{n} = [0, 1]\n" for n in range(13)), "4,096 cells"),
        (f'by = {{ a = ["{"x" * 4096}"] }}', "longer than"),
        ("#" * 70_000, "too long"),
        ("by = " + "[" * 5000, "not valid TOML"),
        ("by = { a = [“F”] }", "not valid TOML"),
    ],
    ids=lambda value: ascii(value[:30]),
)
def test_a_wrong_question_is_refused(tmp_path, text, words):
    """Attack: a researcher sends a malformed or huge question for a table.

    Its bounds, cells and length are checked against the public sample, before any record is read.
    """
    (tmp_path / "q.toml").write_text(text)
    with pytest.raises(BadQuestion, match=words):
        read_question(tmp_path / "q.toml")


SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.text("a \ud800é", max_size=2)
LISTS = st.lists(SCALARS) | st.lists(st.floats(-9, 9), min_size=2, max_size=3).map(sorted) | SCALARS


@pytest.mark.long
@given(
    st.dictionaries(
        st.sampled_from(["by", "mean"]), st.dictionaries(SCALARS | st.just("a"), LISTS, max_size=2)
    )
)
def test_any_values_are_refused_or_survive_their_canonical_text(arguments):
    try:
        question = parse_question(arguments)
    except BadQuestion:
        return
    assert parse_question(json.loads(question.text)) == question


def test_the_sample_decides_on_columns_and_decimal_marks():
    sample = read_columns("a.csv", SAMPLE)
    assert sample.check(parse_question({"mean": {"sbp": [0, 1]}}), 32)["sbp"].form.parse("1,5") == 1.5
    for arguments, words in (
        ({"by": {"Sex": ["F"]}}, "no column 'Sex'"),
        ({"by": {"x": ["1"]}}, "has it twice"),
        ({"by": {"sex": [0, 1]}}, "holds text"),
        ({"by": {"age": [0, 1, 2]}}, "more than the 2 cells"),
    ):
        with pytest.raises(BadQuestion, match=words):
            sample.check(parse_question(arguments), 32)


def test_a_packed_sample_cannot_fill_the_memory(monkeypatch):
    monkeypatch.setattr(columns, "TEXT_BYTES_MAX", 1000)
    with pytest.raises(DataError, match="too many lines"):
        read_columns("a.csv.gz", gzip.compress(b"age\n" + b"30\n" * 1000))


@pytest.mark.parametrize("levels", [1, 255])
def test_the_longest_answer_fits_the_size_that_was_checked(levels):
    question = parse_question({"by": {"a": list(map(str, range(levels)))}})
    answer = encode_answer([-(2**63)] * question.length)
    assert len(decode_answer(question, answer)) == levels + 1
    with suppress(BadQuestion):
        question.check_size(len(answer) - 1)
        pytest.fail("an answer can be longer than the checked size")


def test_a_listing_without_tables_keeps_its_released_note():
    assert LISTING.note == "cardio 7723b303ee31d7d3063ea3ec88612c56732416c74379dbacd5bb56d91b6dd27e"


def test_the_offer_of_tables_is_bounded_and_covered_by_the_note(tmp_path):
    """Attack: an owner sends a malformed table, or a sample or terms that exhaust the researcher's machine.

    The terms and the unpacked sample are bounded. An answer that no records can give is a failure.
    """
    path = tmp_path / "a.dataset"
    listing = replace(LISTING, tables=TableOffer("a.csv", 2, 4))
    write_listing(path, listing)
    assert read_listing(path).note == listing.note != LISTING.note
    saved = json.loads(path.read_text())
    for change in {"budget": 0}, {"budget": 11}, {"questions": 0}, {"questions": 10**9}, {"file": "../a"}:
        path.write_text(json.dumps(saved | {"tables": saved["tables"] | change}))
        with pytest.raises(BadListing, match=next(iter(change))):
            read_listing(path)


def test_a_question_takes_the_numbers_and_arrays_of_numpy():
    by = {"a": np.arange(0, 3), "b": np.array(["M", "F"])}
    question = parse_question({"by": by, "mean": {"c": [np.float32(0.5), np.int64(9)]}})
    assert question.text == '{"by":{"a":[0,1,2],"b":["F","M"]},"mean":{"c":[0.5,9]}}'
