import pytest

from tests.portability.mac.machine import simulated_mac


@pytest.fixture
def mac(tmp_path):
    with simulated_mac(tmp_path / "mac") as machine:
        yield machine
