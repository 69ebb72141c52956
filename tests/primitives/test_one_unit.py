"""Amounts that stand together have one unit, so that a reader can compare them."""

import ast
from pathlib import Path

import pytest

import noria
from noria.primitives.amounts import exact_amount, short_amount

FORMATTERS = {"format_amount", "exact_amount", "short_amount"}


def test_small_and_large_sums_are_both_in_nor() -> None:
    assert [short_amount(654_321 * 10**9), short_amount(2 * 10**18)] == ["0.0006543 NOR", "2 NOR"]
    assert exact_amount(654_321 * 10**9) == "0.000654321 NOR"


@pytest.mark.long
def test_no_sentence_lets_one_of_several_amounts_choose_its_unit() -> None:
    mixed, sentences = [], 0
    for file in Path(noria.__file__).parent.rglob("*.py"):
        text = file.read_text()
        for node in ast.walk(ast.parse(text)) if "_amount(" in text else ():
            if isinstance(node, ast.JoinedStr):
                calls = [each for each in ast.walk(node) if isinstance(each, ast.Call)]
                amounts = [each for each in calls if ast.unparse(each.func) in FORMATTERS]
                free = [each for each in amounts if ast.unparse(each.func) == "format_amount"]
                sentences += len(amounts) > 1
                if len(amounts) > 1 and any(len(each.args) == 1 for each in free):
                    mixed.append(f"{file.name}:{node.lineno}")
    assert (mixed, sentences > 10) == ([], True)
