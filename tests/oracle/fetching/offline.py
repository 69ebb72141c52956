"""A fetcher whose resolver and connector only take notes. No address in its tests is ever contacted."""

import errno
from contextlib import contextmanager

import pytest

from noria.oracle.fetching.fetcher import Fetcher
from noria.oracle.fetching.page import FetchError

PUBLIC, PUBLIC_6 = "11.22.33.44", "2e00::1"
PRICE = "https://api.test/price"
OK = b"HTTP/1.1 200 OK\r\n"


@contextmanager
def broken(rule, text=None):
    with pytest.raises(FetchError, match=text) as caught:
        yield caught
    assert caught.value.rule == rule, caught.value
    assert str(caught.value).isprintable()


class Offline:
    def __init__(self, addresses=(PUBLIC,), settings=None, **more):
        self.addresses, self.names, self.dialled = addresses, [], []
        usual = {"lookup": self.lookup, "connect": self.connect, "timeout_seconds": 120}
        self.fetch = Fetcher(settings, **usual | more).fetch

    def lookup(self, name):
        self.names.append(name)
        return self.addresses

    async def connect(self, host, port):
        self.dialled.append((host, port))
        raise OSError(errno.ECONNREFUSED, host)
