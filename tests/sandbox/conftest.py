import pytest

from noria._core import Sandbox


@pytest.fixture(scope="module")
def sandboxes(tmp_path_factory):
    """One sandbox for each engine, the fastest first."""
    cache = tmp_path_factory.mktemp("engines") / "cache"
    return [Sandbox(cache, engine) for engine in ("wasmtime", "baseline", "sgx", "pulley", "wasmi")]
