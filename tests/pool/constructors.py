"""What `test_pool.py` shares with other tests."""

import functools
from contextlib import contextmanager

import pytest

from noria import Pool
from noria.account.wallet import Wallet
from tests.client import network_world
from tests.client.runtime import python_runtime
from tests.market.requester.fakes import key_of
from tests.native.jails import require_jail

NATIVE = pytest.param("native", marks=pytest.mark.long)


@contextmanager
def constructor(kind, folder):
    """Give a function that creates a pool of this kind."""
    if kind == "local":
        yield functools.partial(Pool, 2, local=True, runtime=python_runtime())
    elif kind == "native":
        require_jail()
        yield functools.partial(Pool, 2, local=True, native=True, memory="512 MiB")
    else:
        with pytest.MonkeyPatch.context() as patch, network_world.world(patch, folder):
            wallet = Wallet(key_of(4_711))
            yield functools.partial(Pool, 2, wallet=wallet, runtime=python_runtime(), budget="40 NOR")
