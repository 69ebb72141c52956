import pytest

from tests.lab.wiring import missing_requirement


@pytest.fixture(scope="session", autouse=True)
def lab_is_possible() -> None:
    if reason := missing_requirement():
        pytest.skip(reason)
