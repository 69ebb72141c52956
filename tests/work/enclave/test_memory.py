"""The worker fits in the memory of an image. An enclave counts every mapping, whether it is used or not."""

import re
from contextlib import ExitStack, closing

import pytest

from noria.enclave.image import UNIT_BYTES
from noria.enclave.image_build import TEMPLATE
from noria.work.pool import channel as messages
from noria.work.pool.channel import Frame
from tests.work.enclave.host import PUPPET, Host, address_bytes, receive, script, sealed
from tests.work.modules import place


@pytest.fixture
def image_allocator(monkeypatch):
    """Give workers the settings that the image has for glibc's allocator."""
    for name, value in re.findall(r'^env\.(MALLOC_\w+) = "(.*)"', TEMPLATE.read_text(), re.MULTILINE):
        monkeypatch.setenv(name, value)


@pytest.mark.long
def test_large_buffers_stay_out_of_the_heap_that_gramine_cannot_shrink(tmp_path, compiled, image_allocator):
    with closing(Host(tmp_path, place(tmp_path, PUPPET), compiled, units=1)) as host:
        key = host.hire()
        host.run(sealed(key, script()))
        before = address_bytes(host, "VmSize")
        # By default, a freed buffer raises glibc's threshold, so that smaller ones come from the heap.
        for mib in (24, 8):
            assert host.run(sealed(key, script(grow=600, output=8), bytes(mib << 20))).status == 0
        host.run(sealed(key, script()))
        assert address_bytes(host, "VmSize") - before < 4 << 20


@pytest.mark.long
def test_the_largest_unit_fits_in_its_share(tmp_path, compiled, image_allocator):
    program, idle = place(tmp_path, PUPPET), {}
    # The first start fills the cache, and so has the compiler's threads.
    for units in (1, 2, 1):
        with closing(Host(tmp_path, program, compiled, units=units)) as host:
            idle[units] = address_bytes(host, "VmSize")
    with closing(Host(tmp_path, program, compiled, units=1)) as host:
        key = host.hire()
        result = host.run(sealed(key, script(grow=2000, output=62 << 20) + bytes(61 << 20), bytes(31 << 20)))
        peak = address_bytes(host, "VmPeak")
    assert (result.status, len(result.output) >> 20) == (0, 63)
    reserved = idle[2] - idle[1]
    assert (1 << 30) + (192 << 20) < reserved + peak - idle[1] <= UNIT_BYTES


@pytest.mark.long
def test_the_fetches_of_all_connections_are_bounded(host):
    def start(channel, slot):
        channel.send(Frame(messages.FETCH, slot, 1, first=b"localhost", second=b"GET / HTTP/1.1\r\n\r\n"))
        return receive(channel).kind

    with ExitStack() as stack:
        first, second = (stack.enter_context(host.channel()) for _ in range(2))
        kinds = [start(channel, slot) for channel in (first, second) for slot in range(128)]
        assert kinds == [messages.FETCH] * 160 + [messages.FAILED] * 96
        assert start(first, 0) == messages.FETCH
