"""A worker for `PUPPET`, and a job key that it has."""

from contextlib import closing

import pytest

from tests.work.enclave.host import PUPPET, Host
from tests.work.modules import place


@pytest.fixture(scope="session")
def compiled(tmp_path_factory):
    return tmp_path_factory.mktemp("compiled")


@pytest.fixture
def host(tmp_path, compiled):
    with closing(Host(tmp_path, place(tmp_path, PUPPET), compiled)) as host:
        yield host


@pytest.fixture
def key(host):
    return host.hire()
