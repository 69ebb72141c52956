"""A native call divides Dask's arrays as the script does."""

import dask
import pytest

from tests.native.warm_jail import run, send  # noqa: F401


def chunk_size():
    return dask.config.get("array.chunk-size")


@pytest.mark.long
def test_the_chunk_size_travels_and_does_not_stay(run):  # noqa: F811
    with dask.config.set({"array.chunk-size": "1KiB"}):
        assert run(chunk_size) == "1KiB"
    assert run(chunk_size) == chunk_size() != "1KiB"
