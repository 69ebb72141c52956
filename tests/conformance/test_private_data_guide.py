"""The manual's regression in simulated enclaves. Its first compilation is too long for ordinary tests."""

from contextlib import closing

import pytest

from tests.conftest import REPOSITORY
from tests.documents import section
from tests.guides.page import SKIPPED
from tests.guides.reader import Reader, missing_requirement, offline_machine

PAGE = REPOSITORY / "docs/guide/private-data.md"
MARK = b"Invented Patient"


@pytest.mark.conformance
@pytest.mark.timeout(2400)
@pytest.mark.usefixtures("science")
def test_a_reader_fits_a_regression_and_only_the_owner_stores_a_record(tmp_path, monkeypatch) -> None:
    if reason := missing_requirement():
        pytest.skip(reason)
    # The first start compiles the runtime for six minutes, even on an idle machine.
    monkeypatch.setattr("tests.guides.reader.COMMAND_SECONDS", 1800)
    text = SKIPPED.sub("", section(PAGE, "Try it in simulated enclaves"))
    home = tmp_path / "reader"
    with offline_machine(tmp_path / "machine") as machine, closing(Reader(machine, home)) as reader:
        reader.follow(text)
        reader.run("noria network down")
    files = [path for path in home.rglob("*") if path.is_file()]
    assert any(path.name == "journal.sqlite" and "noria-network" in path.parts for path in files)
    holders = sorted((path.parent.name, path.name) for path in files if MARK in path.read_bytes())
    assert holders == [
        ("data", "patients.csv"),
        ("in-enclaves", "invent.py"),
        ("in-enclaves", "patients.csv"),
    ]
