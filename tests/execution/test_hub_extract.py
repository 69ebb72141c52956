"""An extract gives the engine's own logs of the hub, and stores little else."""

import json
import random
from contextlib import closing
from dataclasses import replace

import pytest

from noria._core import Engine, InvalidProof
from noria.childchain.hub import calls
from noria.execution.accounts import dev_accounts
from noria.execution.hub_extract import HubExtract, list_root, prove_items, proven_items
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.system_contracts import CHAIN_HUB
from noria.primitives.types import NOR
from tests.execution.blocks import extend, sign

POSTED_BYTES = 16_000
LOG_AND_STOP = bytes.fromhex("5f5fa0")


@pytest.mark.parametrize("count", [1, 2, 17, 128, 129, 130, 258, 600])
@pytest.mark.parametrize("size", [1, 40])
def test_a_proof_leads_from_the_engines_root_to_its_items(count, size):
    draw = random.Random(count)
    items = [draw.randbytes(size) for _ in range(count)]
    indices = {0, draw.randrange(count), count - 1}
    proof = prove_items(items, indices)
    assert proven_items(list_root(items), indices, proof) == {index: items[index] for index in indices}
    for wrong in (proof[1:], proof + proof[-1:]):
        with pytest.raises(InvalidProof):
            proven_items(list_root(items), indices, wrong)


@pytest.fixture
def engine(spec, tmp_path):
    """Block 2 has a payment. Block 3 has a stranger's log and data, and three forced transactions."""
    draw = random.Random(0)
    user, stranger = dev_accounts()[8:10]
    spec = replace(spec, forks=FORKS_AT_GENESIS)
    with closing(Engine(str(tmp_path), spec.engine_json(), sync=False)) as engine:
        extend(engine, [sign(user, 0, to=CHAIN_HUB, gas=10**6, value=5_000 * NOR, data=calls.create_call())])
        extend(engine, [sign(stranger, 0, to=user.address)])
        block = [
            sign(stranger, 1, gasPrice=10**10, gas=10**6, data=LOG_AND_STOP),
            sign(stranger, 2, to=user.address, gas=5 * 10**6, data=draw.randbytes(100_000)),
        ]
        for nonce in (1, 2, 3):
            data = calls.force_call(1, draw.randbytes(POSTED_BYTES), 20_000)
            block.append(sign(user, nonce, to=CHAIN_HUB, gas=2 * 10**6, value=NOR, data=data))
        extend(engine, block)
        yield engine


def test_posted_bytes_stay_once_and_other_transactions_go(engine):
    assert len(HubExtract.read(engine, 2).pack()) < 450
    assert 1 < len(HubExtract.read(engine, 3).pack()) / (3 * POSTED_BYTES) < 1.1


def test_an_unpacked_extract_filters_logs_as_the_engine_does(engine):
    extract = HubExtract.unpack(HubExtract.read(engine, 3).pack())
    extract.verify()
    assert [log["logIndex"] for log in extract.logs([])] == ["0x1", "0x2", "0x3"]
    one, two = (1).to_bytes(32), (2).to_bytes(32)
    for topics in ([], [None, [two, one]], [None, [two]], [[], [one]], [[one]], [None] * 3):
        assert extract.logs(topics) == json.loads(engine.logs_range_json(3, 3, [CHAIN_HUB], topics, 9))


def test_an_extract_has_neither_fewer_nor_more_receipts_than_it_needs(engine):
    plain, busy = HubExtract.read(engine, 2), HubExtract.read(engine, 3)
    proof = prove_items([each.raw for each in engine.transactions(busy.header.hash)], {2, 3})
    for wrong in (
        replace(busy, receipts=busy.receipts[:-1], proof=proof),
        replace(plain, receipts=engine.raw_receipts(plain.header.hash)),
    ):
        with pytest.raises(InvalidProof, match="receipts"):
            wrong.verify()
