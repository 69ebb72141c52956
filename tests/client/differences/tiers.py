"""A local executor of each tier."""

import pytest

from noria import LocalExecutor, NativeExecutor
from tests.native.jails import require_jail


def opened(tier, **options):
    if tier == "sandbox":
        return LocalExecutor(1, **options)
    require_jail()
    # A worker keeps a module's generator, so only a new process starts from the copy again.
    return NativeExecutor.local(1, max_tasks_per_child=1, **options)


@pytest.fixture(scope="module", params=["sandbox", pytest.param("native", marks=pytest.mark.long)])
def tier(request):
    return request.param


@pytest.fixture(scope="module")
def executor(tier):
    with opened(tier) as executor:
        yield executor
