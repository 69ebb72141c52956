"""A host that trickles, or forgets what it has taken, cannot prolong an upload."""

import asyncio
from types import SimpleNamespace

from noria.hosting import messages
from noria.hosting.client.uploads import FolderUpload
from noria.hosting.protocol import CALL_SECONDS
from noria.network.config import FLOOR_BYTES_PER_SECOND
from noria.primitives.concurrency.background import loop_time
from tests.virtual_time import run_virtually

CHUNKS = dict.fromkeys((number.to_bytes(32) for number in range(500)), bytes(64 << 10))
SIZE = 500 * (64 << 10)


def upload_at(rates):
    async def call(host, body):
        if isinstance(body, messages.Offer):
            return messages.encode(messages.Missing(tuple(CHUNKS)))
        return await asyncio.sleep(sum(map(len, body.chunks)) / rates[host], b"")

    return FolderUpload([SimpleNamespace(manifest=b"")], CHUNKS, call, print)


def test_a_trickler_is_left_once_two_hosts_have_everything():
    async def story():
        assert 2 * SIZE < await upload_at([1e7, 1e7, FLOOR_BYTES_PER_SECOND]).send(range(3)) < 3 * SIZE
        assert loop_time() < 1.5 * CALL_SECONDS

    run_virtually(story())


def test_only_new_bytes_earn_time():
    async def story():
        upload = upload_at([FLOOR_BYTES_PER_SECOND])
        assert await upload.send([0]) == SIZE
        began = loop_time()
        assert await upload.send([0]) == 0
        assert loop_time() - began <= CALL_SECONDS + 1

    run_virtually(story())
