"""The comparison of a sample with its data."""

import gzip
import io
import tracemalloc
import zipfile
from pathlib import Path

import pytest

from noria.datasets import sample
from noria.datasets.errors import DataError
from noria.datasets.sample import BadSample, check_sample

FILES = Path(__file__).with_name("files")
HEADER = "name,age,weight\n"
REAL, INVENTED = HEADER + "Zoë Müller,41,70.5\nRenée Ash,67,81\n", HEADER + "Chloé Test,30,60.5\n"


def workbook(text: str) -> bytes:
    """A workbook with inline strings; ``files/ward.xlsx`` has shared ones."""
    cell = '<c t="inlineStr"><is><t>{}</t></is></c>'.format
    rows = "".join(f"<row>{''.join(map(cell, line.split(',')))}</row>" for line in text.splitlines())
    with zipfile.ZipFile(stream := io.BytesIO(), "w") as book:
        book.writestr("xl/workbook.xml", "")
        book.writestr(
            "xl/worksheets/sheet1.xml", f'<worksheet xmlns="x"><sheetData>{rows}</sheetData></worksheet>'
        )
    return stream.getvalue()


FORMS = {
    "utf-8": str.encode,
    "mark": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "cp1252": lambda text: text.replace("\n", "\r").encode("cp1252"),
    "utf-16": lambda text: text.replace(",", "\t").encode("utf-16"),
    "utf-16-be": lambda text: text.encode("utf-16-be"),
    "semicolons": lambda text: text.replace(",", ";").replace(".", ",").encode(),
    "gzip": lambda text: gzip.compress(text.encode()),
    "xlsx": workbook,
}


@pytest.fixture
def check(tmp_path):
    def check(data: str | bytes, invented: str | bytes, suffix=".csv"):
        paths = tmp_path / f"patients{suffix}", tmp_path / f"invented{suffix}"
        for path, content in zip(paths, (data, invented), strict=True):
            path.write_bytes(content.encode() if isinstance(content, str) else content)
        return check_sample(*paths)

    return check


@pytest.mark.parametrize("form", FORMS)
def test_the_sample_contains_real_records(check, form):
    for data in (*(write(REAL) for write in FORMS.values()), (FILES / "ward.xlsx").read_bytes()):
        with pytest.raises(BadSample, match=r"line 3 of .*invented.csv is line 2 of") as caught:
            check(data, FORMS[form](INVENTED + '"Zoë Müller", 41,70.5,'))
        assert "Müller" not in str(caught.value)


@pytest.mark.parametrize("form", FORMS)
def test_an_invented_sample_in_the_datas_form_takes_its_name(check, form):
    real, invented = (FORMS[form](f"{text},,\n\n") for text in (REAL, INVENTED))
    assert check(real, invented) == ({"patients.csv": invented}, [])
    for other in FORMS.keys() - {form}:
        with pytest.raises(BadSample, match="could fail on the data"):
            check(FORMS[form](REAL), FORMS[other](INVENTED))


def test_a_sample_in_ascii_hides_a_code_page(check):
    plain = HEADER + "Ann,1,2\n"
    assert check(REAL, plain)[1] == check(HEADER + "Bob,3,4", INVENTED)[1] == []
    with pytest.raises(BadSample, match="with a letter such as é"):
        check((HEADER + "Bob,3,4\n" * 9000 + "é,1,2").encode("cp1252"), plain)


def test_only_a_header_may_be_shared(check):
    for data, invented, suffix in [
        ("name,ill\nAnn,flu\nBob,flu\n", "name,ill\nAnn,flu\n", ".csv"),
        ("name\nAnn\nBob\n", "name\nAnn\n", ".csv"),
        (REAL, "Renée Ash,67,81\n", ".csv"),
        ("Ann,40\nBob,50\n", "name,age\nAnn,40\n", ".csv"),
        ('{"name": "Ann", "age": 4}\n', '{"name": "Ann", "age": 4}\n', ".jsonl"),
        ("Ann has flu\n", "Ann has flu\n", ".txt"),
        ("Ann has flu, again\n", "Ann has flu, again\n", ".txt"),
    ]:
        with pytest.raises(BadSample, match="invented record"):
            check(data, invented, suffix)
    assert "make sure that it is a header" in check("Ann,40\nBob,50\n", "Ann,40\nEve,9\n")[1][0]
    for title in ("Ward 7,,\n,,\n", "Ward 7\n"):
        assert "make sure that it is a header" in check(title + REAL, title + INVENTED)[1][0]
    assert "another header" in check(REAL, "name,age\nEve,9\n")[1][0]


def test_a_record_that_a_spreadsheet_has_rewritten_gets_a_warning(check):
    data = "name,born,weight,ill\nAnn,1985-03-04,70.0,true\n"
    (note,) = check(data, "name,born,weight,ill\nAnn,3/4/1985,70,TRUE\n")[1]
    assert "resembles line 2 of" in note
    assert check(data, "name,born,weight,ill\nEve,3/4/1985,70,TRUE\n")[1] == []


def test_a_doubt_about_a_header_does_not_displace_that_about_a_record(tmp_path):
    files = {"data/a.csv": REAL, "data/b.txt": HEADER, "sample/a.csv": HEADER + "ZOË MÜLLER,41,70.50\n"}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    assert "resembles line 2 of" in check_sample(tmp_path / "data", tmp_path / "sample")[1][0]


def test_a_sample_that_is_much_larger_than_its_data_may_be_the_data(check):
    assert "if you swapped them" in check(INVENTED, REAL + "Bob,1,2\n" * 9)[1][0]


@pytest.mark.parametrize("suffix", [".xls", ".json", ".png"])
def test_other_formats_get_a_warning_unless_they_are_copies(check, suffix):
    data = {".xls": (FILES / "ward.xls").read_bytes(), ".json": b'{\n"a": 1\n}', ".png": bytes(range(256))}[
        suffix
    ]
    assert "cannot compare" in check(data, data + b" ", suffix)[1][0]
    with pytest.raises(BadSample, match="is a copy of"):
        check(data, data, suffix)


def test_a_folder_is_compared_across_its_files(tmp_path):
    files = {
        "data/a.csv": REAL,
        "data/b/c.csv": HEADER + "Bob,1,2",
        "data/.env": "x",
        "sample/a.csv": INVENTED,
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True, parents=True)
        (tmp_path / name).write_text(text)
    given, notes = check_sample(tmp_path / "data", tmp_path / "sample")
    assert given == {"a.csv": INVENTED.encode()}
    assert ["b/c.csv" in note for note in notes] == [True]
    (tmp_path / "sample/d.csv").write_text(HEADER + "Bob,1,2")
    with pytest.raises(BadSample, match=r"d\.csv is line 2 of .*c\.csv"):
        check_sample(tmp_path / "data", tmp_path / "sample")
    with pytest.raises(BadSample, match="is a folder"):
        check_sample(tmp_path / "data", tmp_path / "sample/a.csv")


def test_bad_files_are_named(check, tmp_path, monkeypatch):
    packed = gzip.compress(REAL.encode())
    for damaged in (packed[:-9], packed[:12] + bytes(40), workbook(REAL)[:-30], workbook("<")):
        with pytest.raises(BadSample, match=r"patients\.csv is damaged"):
            check(damaged, INVENTED)
    with pytest.raises(DataError, match="is empty"):
        check(REAL, "")
    with pytest.raises(DataError, match="cannot be read"):
        check_sample(tmp_path / "missing.csv", tmp_path / "invented.csv")
    with pytest.raises(BadSample, match=r"save it as \.xlsx"):
        check(REAL, INVENTED, ".ods")
    monkeypatch.setattr(sample, "TEXT_BYTES_MAX", 1000)
    with pytest.raises(BadSample, match="too many lines"):
        check(packed, gzip.compress(INVENTED.encode() * 20))
    monkeypatch.setattr(sample, "SAMPLE_BYTES_MAX", 10)
    with pytest.raises(BadSample, match="larger than"):
        check(REAL, INVENTED)


@pytest.mark.slow
def test_a_long_line_is_read_in_bounded_memory(check, monkeypatch):
    monkeypatch.setattr(sample, "LINE_MAX", 4097)
    data = gzip.compress((HEADER + "aaé" * 700_000 + "\n").encode(), 1)
    tracemalloc.start()
    try:
        assert check(data, gzip.compress(INVENTED.encode()))[1] == []
        assert tracemalloc.get_traced_memory()[1] < 1 << 20
    finally:
        tracemalloc.stop()
