"""A shaped link is never faster than it says. A busy machine can only make it slower."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.lab.group import add_workstations
from tests.lab.links import Link, tcp_seconds
from tests.lab.wiring import Lab, missing_requirement

pytestmark = pytest.mark.slow
SERVER = "10.77.0.11"


@pytest.fixture(scope="module", autouse=True)
def lab_is_possible() -> None:
    """Replace the folder's fixture, because links need no nftables."""
    if reason := missing_requirement(firewalls=False, links=True):
        pytest.skip(reason)


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with Lab(tmp_path) as lab:
        yield lab


def test_a_link_delays_limits_and_counts(lab: Lab) -> None:
    server, laptop = add_workstations(lab, 2)
    with lab.shaped(laptop, Link(20, 4, 16)) as meter:
        assert tcp_seconds(laptop, server, SERVER) >= 0.02
        assert tcp_seconds(laptop, server, SERVER, up=100_000) >= 0.2
        assert tcp_seconds(laptop, server, SERVER, down=400_000) >= 0.2
        assert 100_000 < meter.up() < 400_000 < meter.down()


def test_a_connection_outlasts_a_link_that_loses_everything(lab: Lab) -> None:
    server, laptop = add_workstations(lab, 2)
    with server.socket() as listener, laptop.socket() as client:
        listener.bind((SERVER, 0))
        listener.listen()
        client.connect(listener.getsockname())
        with listener.accept()[0] as connection:
            with lab.shaped(laptop, Link(0, 100, 100, loss=1)):
                client.sendall(b"!")
                connection.settimeout(0.1)
                with pytest.raises(TimeoutError):
                    connection.recv(1)
            connection.settimeout(listener.gettimeout())
            assert connection.recv(1) == b"!"
