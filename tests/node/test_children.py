"""A main chain carries the proofs of its children."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from noria._core import Engine
from noria.execution.accounts import dev_accounts
from noria.execution.chain import ExecutionChain
from noria.execution.mempool.rules import HUB_TRANSACTION_BYTES_MAX, TRANSACTION_BYTES_MAX
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.system_contracts import CHAIN_HUB
from noria.network.transport import Message, Verdict
from tests.execution.blocks import sign
from tests.node.networked import TOPICS, Networked
from tests.virtual_time import run_virtually

LATER = tuple((name, 2**39) for name, _ in FORKS_AT_GENESIS)


def sized(size: int, to: bytes = CHAIN_HUB) -> bytes:
    """A transaction of exactly this size. The length of a signature varies."""
    data = b"\1" * (size - 118)
    tries = (
        sign(
            dev_accounts()[9],
            0,
            to=to,
            gas=2**24,
            data=data[cut:390_000].ljust(len(data) - cut, b"\0"),
            value=value,
        )
        for value in range(9)
        for cut in range(8)
    )
    return next(each.raw for each in tries if each.size == size)


@pytest.mark.parametrize(
    ("forks", "to", "limit"),
    [
        (FORKS_AT_GENESIS, CHAIN_HUB, HUB_TRANSACTION_BYTES_MAX),
        (FORKS_AT_GENESIS, b"\x11" * 20, TRANSACTION_BYTES_MAX),
        (FORKS_AT_GENESIS[:1], CHAIN_HUB, TRANSACTION_BYTES_MAX),
    ],
    ids=["hub", "another-recipient", "no-fork"],
)
async def test_only_the_hub_takes_large_transactions(
    spec, tmp_path: Path, forks, to: bytes, limit: int
) -> None:
    spec = replace(spec, forks=forks)
    with closing(Engine(str(tmp_path), spec.engine_json(), sync=False)) as engine:
        async with ExecutionChain(engine, spec) as chain:
            above, within = await chain.submit([sized(limit + 1, to), sized(limit, to)])
            assert above.message == f"oversized data: transaction size {limit + 1}, limit {limit}"
            assert within in chain.mempool


@pytest.mark.long
def test_a_large_transaction_reaches_miners_and_spares_peers_without_the_fork(tmp_path: Path) -> None:
    async def story() -> None:
        network = Networked(tmp_path, 1)
        old = await network.join(0, mines=False, name="old")
        network.spec = replace(network.spec, forks=LATER)
        miner, entry = await network.join(0), await network.join(0, mines=False, name="entry")
        for topic, size in (
            (TOPICS.transactions, TRANSACTION_BYTES_MAX + 1),
            (TOPICS.proofs, TRANSACTION_BYTES_MAX),
        ):
            assert await miner.gossip._transaction(Message(topic, entry.peer, sized(size))) == Verdict.REJECT

        (sent,) = await entry.execution.submit([sized(HUB_TRANSACTION_BYTES_MAX)])
        await network.run_until(lambda: old.engine.transaction_location(sent))
        late = await network.join(0, mines=False, name="late")
        await network.run_until(lambda: late.engine.transaction_location(sent))
        assert miner.gossip.counts[TOPICS.proofs, "accepted"] == 1
        assert not {topic for topic, _ in old.gossip.counts} & {TOPICS.transactions, TOPICS.proofs}
        await network.stop()

    run_virtually(story())
