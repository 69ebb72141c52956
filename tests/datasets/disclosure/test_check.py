"""The check of results, on honest scripts about patients with one planted rare case."""

import pytest

from noria.datasets.disclosure.check import find_risks
from tests.datasets.disclosure import studies


@pytest.fixture
def patients(tmp_path):
    studies.invent(tmp_path / "patients.csv", seed=1, size=600)
    return tmp_path / "patients.csv"


def judge(body, path):
    result, script, arguments = studies.run(body, path)
    return find_risks(result, path, 10, arguments=arguments, script=script)


@pytest.mark.long
def test_no_planted_value_leaves(patients):
    assert [body for _, body in studies.scripts("disclosing.txt") if not judge(body, patients)] == []


@pytest.mark.long
def test_at_most_one_harmless_result_in_ten_is_held(patients):
    harmless = studies.scripts("harmless.txt")
    held = [body for _, body in harmless if judge(body, patients)]
    assert 10 * len(held) <= len(harmless), held


def test_a_reason_names_the_place_the_value_the_column_and_the_records(patients):
    assert judge("df.diagnosis.value_counts()", patients) == [
        "result['E75.2']: 'E75.2' is in only 1 record of the column 'diagnosis'"
    ]


def test_unreadable_data_holds_every_result(tmp_path):
    (tmp_path / "scan.pdf").write_bytes(b"%PDF-1.7" + bytes(100))
    [reason] = find_risks(b"100", tmp_path, 10, arguments={}, script=b"")
    assert "cannot be compared with the data" in reason


def test_a_deeply_nested_result_is_held(patients):
    [reason] = find_risks(b"[" * 900 + b"]" * 900, patients, 10, arguments={}, script=b"")
    assert "cannot be checked" in reason
