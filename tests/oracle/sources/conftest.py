import pytest

from noria.oracle.observer_sandbox import FunctionSandbox
from tests.client.runtime import python_runtime


@pytest.fixture(scope="module")
def sandbox():
    python_runtime()
    with FunctionSandbox() as sandbox:
        yield sandbox
