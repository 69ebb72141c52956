"""`approve` and `ask` read values in the same way, and types never mix."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.datasets.arguments import canonical, describe_arguments, parse_arguments, parse_choices
from noria.datasets.errors import DataError

TYPED = {
    "40": 40,
    "40.0": 40.0,
    '"40"': "40",
    "true": True,
    "null": None,
    "007": "007",
    "NaN": "NaN",
    "1e999": "1e999",
    "2020-01-01": "2020-01-01",
    " São Paulo": "São Paulo",
    '"a,b"': "a,b",
    '"None"': "None",
    "none": "none",
    "'s-Gravenhage": "'s-Gravenhage",
    '[1,"]"]': [1, "]"],
}


def test_a_list_of_choices_reads_each_value_as_a_question_does() -> None:
    expected = canonical(list(TYPED.values()))
    assert canonical([parse_arguments([f"x={text}"])["x"] for text in TYPED]) == expected
    assert canonical(parse_choices([f"x={','.join(TYPED)},40"])["x"]) == expected


@pytest.mark.long
@given(st.recursive(st.text() | st.integers() | st.floats(-1e9, 1e9) | st.none(), st.lists, max_leaves=4))
def test_a_printed_argument_can_be_typed_again(value: object) -> None:
    text = describe_arguments({"x": value})
    assert canonical(parse_arguments([text])) == canonical({"x": value})
    assert canonical(parse_choices([text])) == canonical({"x": [value]})


@pytest.mark.parametrize("text", ["False", "TRUE", " None", "NULL", "'f'", "“f”", "['a','b']", "{a:1}"])
def test_a_value_of_another_language_does_not_pass_for_text(text: str) -> None:
    for parse in (parse_arguments, parse_choices):
        with pytest.raises(DataError, match="is no JSON"):
            parse([f"smoker={text}"])


@pytest.mark.parametrize("texts", [["40"], ["a b=1"], ["a=1", "a=2"], ["a="], ["a=1,,2"], ["a=[1,2"]])
def test_malformed_choices_are_refused(texts: list[str]) -> None:
    with pytest.raises(DataError):
        parse_choices(texts)
