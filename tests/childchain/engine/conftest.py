"""One child for all tests. Each test builds its own branch, so none sees the blocks of another."""

import pytest

from tests.childchain.engine.harness import BOB_KEY, address, deposit, forced, open_child, transaction
from tests.childchain.engine.programs import arguments, genesis_accounts


@pytest.fixture(scope="session")
def child():
    with open_child(genesis_accounts()) as child:
        yield child


@pytest.fixture(scope="session")
def history(child):
    """The first 260 blocks of an idle chain."""
    blocks = [child.build()]
    while len(blocks) < 260:
        blocks.append(child.build(after=blocks[-1]))
    return blocks


@pytest.fixture(scope="session")
def busy_proof(child):
    """The proof of a block with a deposit, forced transactions that run and do not, and deleted slots."""
    entries = [
        deposit(address("new")),
        forced(transaction(address("writer"), gas=200_000, data=arguments(12, 0))),
        forced(transaction(address("reverter"), nonce=1, gas=100_000, data=arguments(5, 2)), 5_000),
        forced(b"\x02nonsense", 2_000),
    ]
    call = transaction(address("twin"), key=BOB_KEY, gas=200_000, data=arguments(20, 0))
    block = child.build(entries, [call])
    assert child.succeeded(block) == [True, True]
    return child.proof(block)
