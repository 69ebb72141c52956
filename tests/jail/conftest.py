import pytest

from tests.native.conftest import local_calls_have_normal_priority  # noqa: F401
from tests.native.jails import Bench


@pytest.fixture(scope="module")
def bench(tmp_path_factory):
    bench = Bench(tmp_path_factory.mktemp("machine"))
    yield bench
    bench.machine.close()


@pytest.fixture
def new_bench(tmp_path):
    benches = []

    def make(**settings) -> Bench:
        benches.append(Bench(tmp_path / "machine", **settings))
        return benches[-1]

    yield make
    for bench in benches:
        bench.machine.close()
