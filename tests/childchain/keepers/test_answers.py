"""A keeper's answer must not fill the memory of an operator or a watcher."""

import json
import tracemalloc

import pytest
from websockets.asyncio.server import serve

from noria.bindings.access import ChainAccessError
from noria.childchain.client.keepers.directory import RpcDirectory


def long_error():
    return {"error": {"code": 1, "message": "refused", "data": [[[]]] * 400_000}}


def long_parameters():
    parameters = dict.fromkeys(range(200_000), 1)
    return {"result": {"chainId": 1, "genesisRoot": "0x" + "00" * 32, "parameters": parameters}}


@pytest.mark.parametrize(("content", "reason"), [(long_error, "refused"), (long_parameters, "too long")])
async def test_a_long_answer_does_not_become_many_objects(content, reason):
    text = json.dumps({"id": 1} | content())

    async def answer(connection):
        await connection.recv()
        await connection.send(text)

    async with serve(answer, "127.0.0.1", 0) as server, RpcDirectory() as directory:
        node = directory.named(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", is_trusted=True)
        tracemalloc.start()
        try:
            with pytest.raises(ChainAccessError, match=reason):
                await node.ask("noria_keptBlocks", kind=str)
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    # Both ends of the connection copy the text a few times.
    assert peak_bytes < 12 * len(text)
