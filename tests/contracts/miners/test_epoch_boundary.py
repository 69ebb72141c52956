"""Before the fork `wages`, a proposer can steer the draw of a job that is unassigned when an epoch starts."""

import dataclasses
from pathlib import Path

from noria.execution.system_contracts import MINER_REGISTRY
from noria.primitives.hashes import blake3, keccak256
from noria.primitives.types import BlsSignature, Hash32
from tests.contracts.market import PRICE, Market
from tests.contracts.network import SMALL, calldata

UPDATE = "update(bytes,uint256,uint256)"
CAPACITY = 100
"""Capacity of each of the four miners; the maximum that a bond covers."""


def drawn_by(randao: bytes, job: int, own: int) -> list[int]:
    """The miners that a seed selects for two assignments, if miner 0 has this capacity."""
    taken: list[int] = []
    for attempt in range(64):
        words = (job, len(taken), attempt)
        seed = keccak256(randao + b"".join(number.to_bytes(32, "big") for number in words))
        target = int.from_bytes(seed, "big") % (own + 3 * CAPACITY)
        miner = 0 if target < own else 1 + (target - own) // CAPACITY
        if miner not in taken:
            taken.append(miner)
        if len(taken) == 2:
            break
    return taken


def test_the_maker_of_the_last_and_the_first_block_chooses_the_miners_of_jobs_that_wait(
    tmp_path: Path,
) -> None:
    """It knows the seed of the new epoch while terms can still change."""
    market = Market.start(tmp_path / "engine")
    network = market.network
    try:
        for epoch in (2, 3, 4):
            last = (epoch + 1) * SMALL.epoch_slots - 1
            network.extend(slot=last - 2)
            job = market.open(miners=2)
            # The proposer of the last block also proposes the next, so it knows both proofs.
            proof = BlsSignature(bytes(64) + blake3(b"own proof" + bytes([epoch])))
            seed = Hash32(blake3(network.start_of(last).prev_randao + proof))
            own = next(own for own in range(1, CAPACITY + 1) if sorted(drawn_by(seed, job, own)) == [0, 1])
            market.send(0, MINER_REGISTRY, calldata(UPDATE, b"p", own, PRICE))
            assert (network.slot, network.epoch) == (last, epoch)
            start = network.start_of(last + 1)
            network.extend(slot=last + 1, start=dataclasses.replace(start, prev_randao=seed, vrf_proof=proof))
            assert sorted(market.assign(job)) == [0, 1]
    finally:
        market.network.engine.close()
