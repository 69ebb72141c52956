"""A model of ``files=`` reaches a real miner through each interface."""

import joblib
import pytest

import noria.joblib  # noqa: F401
from noria import NativeExecutor, Pool
from tests.native.hub.hub_cache import FIRST, TINY, download, empty_cache, load, write  # noqa: F401
from tests.native.thread_network import _network  # noqa: F401

pytestmark = pytest.mark.soak

OPTIONS = {"files": [TINY], "memory": "256 MiB", "time_limit": "1m"}


def test_a_pool_joblib_and_a_detached_job_get_the_model(cache):
    weights = "w" * (2 << 20)
    download(cache, weights)
    with Pool(native=True, **OPTIONS) as pool:
        assert pool.map(load, range(2)) == [weights] * 2
    with joblib.parallel_config("noria", native=True, **OPTIONS):
        assert joblib.Parallel(2)(joblib.delayed(load)() for _ in range(2)) == [weights] * 2
    with NativeExecutor("18 NOR", resume="run", detach="1d", **OPTIONS) as first:
        first.submit(load)
        first.leave(timeout=120)
    write(cache / f"models--lab--tiny/.no_exist/{FIRST}/adapter.json")
    with NativeExecutor(resume="run", detach="1d", **OPTIONS) as second:
        assert second.submit(load).result(120) == weights
