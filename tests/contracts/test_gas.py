"""Measured gas costs of the system contracts, compared with ``tests/contracts/gas.md``."""

import dataclasses
import json
from bisect import bisect_left
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from noria._core import Engine
from noria.execution.block_start import GUILTY_MAX, Ballot, SlotStart
from noria.execution.consensus_state import PAGE, ConsensusState
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.genesis_storage import TREE_SIZE
from noria.execution.system_contracts import MINER_REGISTRY, REWARD_POOL, artifact
from noria.primitives.hashes import keccak256
from tests.contracts.conftest import Start
from tests.contracts.gas_counting import CountingReader, committed
from tests.contracts.network import (
    PROPOSER,
    SMALL,
    SYSTEM_CALL_GAS,
    Network,
    address,
    call_request,
    calldata,
    engine_json,
    genesis_miner,
    intrinsic_gas,
    network_spec,
    root,
    up_to_wages,
    with_wages,
)

ALL_MINERS = (1 << 65_536) - 1
AFTER_GAP = 4 * SMALL.epoch_slots
"""First slot of an epoch after two without blocks."""
UNBONDING_FIELD = 4
GUILTY = tuple(address(10 + number) for number in range(GUILTY_MAX))
THIRD = ALL_MINERS // 3
"""Every second miner, so that votes clear no word of the inactive set."""


def start_gas(network: Network, slot: int, start: SlotStart) -> int:
    """Gas of a block-start call; the protocol pays nothing for its input."""
    result = network.simulate(slot, start)
    assert result.status == "success", (result.error, result.output)
    return result.gas_used - intrinsic_gas(start.calldata())


def least_gas(network: Network, slot: int, start: SlotStart) -> int:
    """The lowest limit that suffices for a block-start call. The gas used is less, because of refunds."""
    limits = range(SYSTEM_CALL_GAS + 1)
    return bisect_left(limits, True, key=lambda gas: network.simulate(slot, start, gas).status == "success")


def used(receipt: dict[str, Any]) -> int:
    return int(receipt["gasUsed"], 16)


def everything(path: Path, spec: ChainSpec) -> tuple[Network, SlotStart]:
    """A chain of the `crowd`, and its most expensive block-start call for the slot `AFTER_GAP`."""
    genesis = json.loads(engine_json(spec))
    storage = genesis["alloc"]["0x" + MINER_REGISTRY.hex()]["storage"]
    slots = artifact("MinerRegistry").storage
    # Move the guilty 4,096 indices apart, where their paths through the tree share the fewest nodes.
    for number, miner in enumerate(GUILTY):
        node = 4096 * number + 1
        record = keccak256(slots["_miners"].to_bytes(32) + miner.rjust(32, b"\0"))
        storage["0x" + record.hex()] = f"0x{node:064x}"
        storage[f"0x{int.from_bytes(record) + UNBONDING_FIELD:064x}"] = f"0x{1:064x}"
        while node <= TREE_SIZE:
            storage[f"0x{slots['_tree'] + node:064x}"] = f"0x{10**6:064x}"
            node += node & -node
    # The proposer uses up the stipend of each transfer, which is then recorded as owed.
    genesis["alloc"]["0x" + PROPOSER.hex()] = {"nonce": "0x1", "code": "0x5b5f56"}
    network = Network(Engine(str(path), json.dumps(genesis).encode(), sync=False), spec)
    # Half of the miners are inactive already, so their votes change these words too.
    upper = ALL_MINERS >> 32_768 << 32_768
    first = SMALL.epoch_slots
    network.extend(slot=first, start=dataclasses.replace(network.start_of(first), newly_inactive=upper))
    network.as_settlement(REWARD_POOL, "feed()", value=10**20)
    return network, dataclasses.replace(
        network.start_of(AFTER_GAP, members=ALL_MINERS),
        votes=(Ballot(3, THIRD, True), Ballot(4, THIRD, True)),
        newly_inactive=ALL_MINERS ^ upper,
        guilty=GUILTY,
    )


def crowd() -> ChainSpec:
    """Nine accounts and sixteen more that can be punished, and a vault."""
    numbers = (*range(9), *range(10, 10 + GUILTY_MAX))
    miners = tuple(genesis_miner(number) for number in numbers)
    return dataclasses.replace(network_spec(vault=10**24), miners=miners)


def measure(start: Start, path: Path, wages: bool) -> dict[str, int]:
    """Every row of the table."""
    network = start(up_to_wages(crowd()) if wages else crowd())
    network.extend()
    network.as_settlement(REWARD_POOL, "feed()", value=10**20)
    # The proposer's account exists once it has been paid.
    network.extend()
    found = {"block start": start_gas(network, network.slot + 1, network.start_of(network.slot + 1))}
    first = SMALL.epoch_slots
    found["first block of an epoch, 4 miners"] = start_gas(network, first, network.start_of(first))
    found["first block of an epoch, 65,536 miners"] = start_gas(
        network, first, network.start_of(first, members=ALL_MINERS)
    )
    crowded, worst = everything(path, network.spec)
    with closing(crowded.engine):
        found["everything at once, 65,536 miners"] = least_gas(crowded, AFTER_GAP, worst)
    network.grow_to_epoch(1)
    slot = network.slot + 1
    alone = start_gas(network, slot, network.start_of(slot))
    votes = network.start_of(slot, votes=[Ballot(1, ALL_MINERS, True)])
    found["votes of 65,536 miners"] = start_gas(network, slot, votes) - alone
    guilty = network.start_of(slot, guilty=[address(0)])
    found["a miner slashed"] = start_gas(network, slot, guilty) - alone
    found["register"] = used(network.register(9))
    found["update"] = used(network.send(1, MINER_REGISTRY, "update(bytes,uint256,uint256)", b"peer", 50, 8))
    found["unbond"] = used(network.send(1, MINER_REGISTRY, "unbond(uint256)", 1_000))
    found["wake"] = used(network.send(2, MINER_REGISTRY, "wake()"))
    found["credit, first batch of a miner"] = inner_credit(network, 3, 1)
    found["credit, same epoch"] = inner_credit(network, 3, 2)
    found["feed the pool"] = used(network.as_settlement(REWARD_POOL, "feed()", value=10**6))
    found["draw one of 25 miners"] = draw_gas(network)
    found["draw one of 65,536 miners"] = draw_gas(network, indices=65_536)
    network.grow_to_epoch(1 + SMALL.unbonding_epochs)
    found["withdraw and leave"] = used(network.send(1, MINER_REGISTRY, "withdraw(address)", address(1)))
    if wages:
        found["suspend"] = used(network.send(1, MINER_REGISTRY, "suspend(address)", address(4)))
    return found


def draw_gas(network: Network, indices: int | None = None) -> int:
    """Gas of a draw for a given number of issued indices. Each step down the tree reads a word."""
    data = calldata("draw(bytes32)", b"\x5a" * 32)
    slot = artifact("MinerRegistry").storage["indices"].to_bytes(32, "big")
    state = {} if indices is None else {"0x" + slot.hex(): "0x" + indices.to_bytes(32, "big").hex()}
    result = network.engine.call(
        network.engine.head.hash,
        call_request(MINER_REGISTRY, data, address(0)),
        gas_cap=10**6,
        state_overrides=json.dumps({"0x" + MINER_REGISTRY.hex(): {"stateDiff": state}}).encode(),
    )
    assert result.status == "success"
    return result.gas_used - intrinsic_gas(data)


def inner_credit(network: Network, miner: int, batch: int) -> int:
    """Gas of a credit without the transaction around it."""
    return used(network.credit(miner, root(batch))) - 21_000


@pytest.mark.long
@pytest.mark.parametrize("has_wages", [False, True])
def test_gas_is_as_the_table_says(start: Start, tmp_path: Path, has_wages: bool) -> None:
    assert measure(start, tmp_path / "worst", has_wages) == committed("gas", has_wages)


@pytest.mark.parametrize(
    "with_forks", [lambda spec: spec, up_to_wages, with_wages], ids=["none", "wages", "all"]
)
def test_a_block_can_begin_with_everything_at_once(tmp_path: Path, with_forks) -> None:
    # Sixteen miners are punished in it; the others follow in later blocks.
    network, worst = everything(tmp_path, with_forks(crowd()))
    network.extend(slot=AFTER_GAP, start=worst)
    state = network.state()
    # The reader loads only the words of issued indices.
    assert [tally.voted for tally in state.open_tallies] == [THIRD & (1 << 256) - 1] * 2
    assert all(state.miners[address(10 + number)].bond_wei == 0 for number in range(GUILTY_MAX))
    assert state.justified.epoch == 4
    network.engine.close()


@pytest.mark.long
def test_a_thousand_miners_are_read_in_few_calls(start: Start) -> None:
    network = start(miners=1_000)
    for number in range(3):
        network.credit(number, root(number), weight=100 + number)
    reader = CountingReader(network.engine)
    state = ConsensusState(reader, network.engine.head.hash, network.spec.parameters.leak_epochs)
    bonds = [miner.bond_wei for miner in state.miners.values()]
    windows = state.credit_windows(list(state.miners), 0, 5)
    assert bonds == [1_000] * 1_000
    assert windows == [(0, 100), (0, 101), (0, 102)] + [(0, 0)] * 997
    # One call for the count, then one per page of miners and of windows.
    assert reader.calls == 1 + 2 * -(-1_000 // PAGE)
