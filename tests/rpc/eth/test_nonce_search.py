"""``eth_getTransactionBySenderAndNonce``."""

from collections import Counter

import pytest

from noria.rpc import Backend
from tests.rpc.conftest import Rpc

METHOD = "eth_getTransactionBySenderAndNonce"


class CountedEngine:
    def __init__(self, engine):
        self._engine = engine
        self.reads = Counter()

    def __getattr__(self, name):
        self.reads[name] += 1
        return getattr(self._engine, name)


async def test_mined_waiting_and_unused_nonces(rpc, alice, bob):
    await rpc("evm_setAutomine", False)
    sent = []
    for count in (2, 0, 1):
        for _ in range(count):
            await rpc("eth_sendTransaction", {"from": bob, "to": bob})
            sent.append(await rpc("eth_sendTransaction", {"from": alice, "to": bob}))
        await rpc("evm_mine")
    sent += [None, await rpc("eth_sendTransaction", {"from": alice, "to": bob, "nonce": "0x4"}), None]
    for nonce, name in enumerate(sent):
        assert await rpc(METHOD, alice, hex(nonce)) == (name and await rpc("eth_getTransactionByHash", name))


async def test_an_edited_nonce_hides_no_transaction(rpc, alice):
    sent = await rpc("eth_sendTransaction", {"from": alice, "to": alice})
    await rpc("anvil_setNonce", alice, "0x0")
    assert (await rpc(METHOD, alice, "0x0"))["hash"] == sent


@pytest.mark.long
async def test_a_real_node_reads_one_block_and_names_removed_history(serve, rpc, alice, monkeypatch):
    """Attack: a client asks for a transaction by sender and nonce, to make the node search its history.

    The search reads one account for each doubling of the chain, and one block.
    """
    sent = []
    for _ in range(2):
        sent.append(await rpc("eth_sendTransaction", {"from": alice, "to": alice}))
        await rpc("anvil_mine", 62)
    engine = CountedEngine(rpc.chain.engine)
    monkeypatch.setattr(rpc.chain, "engine", engine)
    async with serve(Backend(rpc.chain, "noria/test")) as server:
        real = Rpc(server.http_url, rpc.http, rpc.chain)
        for nonce, name in [*enumerate(sent), (2, None), (2**64 - 1, None)]:
            engine.reads.clear()
            found = await real(METHOD, alice, hex(nonce))
            assert (found and found["hash"]) == name
            assert 0 < engine.reads["account"] <= 7
            assert engine.reads["transactions"] <= 1
        engine.enable_pruning()
        while not engine.prune(30, 30, 500):
            pass
        assert (await real.failure(METHOD, alice, "0x0")).code == 4444
        assert (await real(METHOD, alice, "0x1"))["hash"] == sent[1]
