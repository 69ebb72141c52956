"""The public state tests: a quick part in every run, all of them in ``make conformance``."""

from typing import Any

import pytest

from noria._core import run_state_test
from tests.fixtures import fixture_files, fixture_root, require_fixture

SUITE = "ethereum-tests/GeneralStateTests"
QUICK = (
    "Shanghai",
    "stChainId",
    "stCodeSizeLimit",
    "stEIP2930",
    "stEIP3607",
    "stExample",
    "stLogTests",
    "stSLoadTest",
    "stShift",
    "stTransactionTest",
)
FORK = "Cancun"

# With a witness, each case runs on the recorded nodes and codes alone, as a child's block does in a proof.
pytestmark = pytest.mark.parametrize("witness", [False, True], ids=["state", "witness"])


def failures(directory: str, witness: bool) -> tuple[int, list[dict[str, Any]]]:
    """Number of Cancun cases below this directory, and those that fail."""
    rows = [
        {"file": file, **row}
        for file in fixture_files(directory)
        for row in run_state_test((fixture_root() / file).read_bytes(), [FORK], witness=witness)
    ]
    assert any(row.get("witness_nodes") for row in rows) == witness
    return len(rows), [row for row in rows if not row["pass"]]


@pytest.mark.long
@pytest.mark.parametrize("directory", QUICK)
def test_quick_part_of_the_state_tests(directory: str, witness: bool) -> None:
    require_fixture(f"{SUITE}/{directory}")
    count, failed = failures(f"{SUITE}/{directory}", witness)
    assert count > 0
    assert failed == []


@pytest.mark.conformance
def test_all_state_tests(witness: bool) -> None:
    require_fixture(SUITE)
    count, failed = failures(SUITE, witness)
    # The collection holds 3,782; a filter that loses cases must not look like a success.
    assert count > 3500
    assert failed == []
