import pytest

from tests.science.units import load


@pytest.fixture(scope="module")
def program(science):
    return load(science)
