"""The client derives an answer from a miner's records, and rejects impossible ones."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.inference.engine.answer import Answer
from noria.inference.engine.errors import Disagreement, InvalidOutput
from noria.inference.engine.formats import RECORD, VERDICT
from noria.inference.engine.units import AnswerUnit, CheckUnit
from tests.cases import CASES
from tests.inference.engine.vocabularies import weightless

MODEL = weightless()
END = RECORD.pack(2, b"")


def records(text):
    """Return one record for each byte."""
    data = text.encode() if isinstance(text, str) else text
    return b"".join(RECORD.pack(MODEL.tokeniser.texts.index(bytes([byte])), b"") for byte in data)


def start(**options):
    answer = Answer(MODEL, MODEL.request([5], **options))
    return answer, AnswerUnit(answer)


@pytest.mark.long
@settings(max_examples=50 * CASES, deadline=None)
@given(st.binary(max_size=40) | st.text(max_size=20).map(str.encode), st.integers(1, 100))
def test_the_text_does_not_depend_on_how_the_output_is_cut(data, size):
    answer, unit = start()
    output = records(data) + END
    parts = [unit.feed(output[at : at + size]) for at in range(0, len(output), size)]
    assert "".join(parts) == answer.text == data.decode(errors="replace")
    assert unit.finish(0, output, unit.fuel_bound) == ""
    assert (len(answer.tokens), answer.finish_reason) == (len(data) + 1, "stop")


def test_text_is_withheld_only_while_it_may_become_a_stop_string():
    answer, unit = start(stop=["aab", "€"])
    assert [unit.feed(records(c)) for c in "xa₫aaab"] == ["x", "", "a₫", "", "", "a", ""]
    assert answer.finish_reason == "stop"


def test_the_limit_releases_withheld_text():
    answer, unit = start(stop="abc", max_tokens=2)
    assert (unit.feed(records("ab")), answer.finish_reason) == ("ab", "length")


def test_a_replacement_completes_a_character_and_a_stop_string():
    answer, unit = start(stop=["ab"])
    assert unit.feed(records(b"\xe2\x82") + b"part of a record") == ""
    assert AnswerUnit(answer).feed(answer.verdict() + records(b"\xaca")) == "€"
    assert AnswerUnit(answer).finish(0, answer.verdict() + records("b"), 1) == ""
    with pytest.raises(ValueError, match="another unit"):
        unit.feed(b"late")


@pytest.mark.parametrize(
    ("status", "output", "reason"),
    [
        (1, records("a") + END, "status 1"),
        (2, b"", "status 2"),
        (0, records("b") + END, "differs"),
        (0, records("ab"), "stopped before"),
        (0, records("a") + END[:-1], "stopped before"),
        (0, records("a") + END + END, "continued"),
        (0, records("a") + END + b"x", "continued"),
        (0, records("a.b"), "continued"),
        (0, records("abcdef"), "limit is 180"),
        (0, records("ab") + RECORD.pack(512, b""), "token 512"),
    ],
    ids=lambda value: "output" if isinstance(value, bytes) else None,
)
def test_an_impossible_result_is_rejected_and_changes_nothing(status, output, reason):
    answer, unit = start(max_tokens=5, stop=["."])
    unit.feed(records("a"))
    before = answer.verdict()
    with pytest.raises(InvalidOutput, match=reason):
        unit.finish(status, output, 1)
    assert (answer.verdict(), answer.text, answer.finish_reason) == (before, "a", None)


def test_a_short_answer_cannot_cost_the_whole_limit():
    answer, unit = start()
    output = records("a") + END
    bound = unit.fuel_bound_at(len(output))
    assert unit.fuel_bound == 0 < bound < unit.fuel_limit // 100
    assert unit.fuel_bound_at(2**64) == unit.fuel_limit
    with pytest.raises(InvalidOutput, match="fuel"):
        unit.finish(0, output, bound + 1)
    assert answer.tokens == []
    assert unit.finish(0, output, bound) == "a"


def test_a_verdict_is_judged_only_when_it_is_complete():
    answer, first = start()
    first.feed(records("a"))
    unit = AnswerUnit(answer)
    assert (unit.feed(bytes(35)), unit.fuel_bound) == ("", 0)
    with pytest.raises(Disagreement):
        unit.feed(bytes(1) + END)
    assert answer.finish_reason is None


def test_a_malformed_check_accuses_the_checker():
    answer, unit = start()
    unit.feed(records("a"))
    check, true = CheckUnit(answer), answer.verdict()
    unit.feed(END)
    assert check.agrees(0, true)
    for status, output in [(1, true), (0, b""), (0, true + b"x"), (0, VERDICT.pack(2, b""))]:
        with pytest.raises(InvalidOutput):
            check.agrees(status, output)
