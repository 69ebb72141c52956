"""The network of a story: its miners' weights and keys, and a model of the engines that run their units."""

import asyncio
import dataclasses
from pathlib import Path
from unittest import mock

from noria._core import Engine
from noria.consensus.lottery import genesis_randomness, vrf_message, wins
from noria.consensus.rules import chain_rules
from noria.execution.spec.forks import FORKS
from noria.execution.spec.genesis import origin_root, possession_message
from noria.work.units.receipts import Status
from noria.work.workers import Outcome
from tests.chain import harness
from tests.simulation.cartel.steps import EVERYBODY, Founders

LEAK = 6
LONG_STALL = 5
"""Both periods are far shorter than on a real network, so that a short story reaches them."""
PARAMETERS = dataclasses.replace(harness.PARAMETERS, leak_epochs=LEAK)
EPOCH = PARAMETERS.epoch_slots
CARTEL_FUEL = 24_000_000
"""All of the cartel's weight is work, so that each of its blocks has a certificate."""
SECOND_ENGINE_SLOWER = 15
QUICK_SECONDS = 0.001


class Engines:
    """Gives true results. The cartel chooses how long each of its units runs, when it first shows it."""

    def __init__(self, fuel: dict[bytes, int]) -> None:
        self._fuel = fuel
        self.seconds: dict[bytes, float] = {}

    def at_once(self, input: bytes, fuel_limit: int) -> Outcome:
        return Outcome(
            Status.OK, input, b"", self._fuel.get(input, 1), self.seconds.get(input, QUICK_SECONDS)
        )

    async def run(self, program, input: bytes, fuel_limit: int, *, priority: int = 0) -> Outcome:
        outcome = self.at_once(input, fuel_limit)
        await asyncio.sleep(outcome.seconds)
        return outcome

    async def confirm(self, program, input: bytes, fuel_limit: int) -> Outcome:
        outcome = self.at_once(input, fuel_limit)
        outcome = dataclasses.replace(outcome, seconds=SECOND_ENGINE_SLOWER * outcome.seconds)
        await asyncio.sleep(outcome.seconds)
        return outcome


def members_of(founders: Founders) -> range:
    """Return the numbers of the cartel's miners. The honest ones precede them, and the absent one follows."""
    return range(len(EVERYBODY), len(EVERYBODY) + founders.keys)


def create_network(folder: Path, founders: Founders, seed: int) -> tuple[harness.Network, list]:
    """Return the network without nodes, and the keys of the cartel's miners."""
    members = members_of(founders)
    unit_fuel = CARTEL_FUEL // (founders.keys * harness.UNITS)
    engines = Engines({unit: unit_fuel for number in members for unit in harness.units_of(number)})

    def claim(index: int, outcome: Outcome) -> Outcome:
        return harness.claims_another_output(index, outcome) if index < founders.false_units else outcome

    with mock.patch.multiple(harness, Machine=lambda _: engines, NAME="cartel"):
        network = harness.fast_network(
            folder,
            members.stop + bool(founders.absent_percent),
            parameters=PARAMETERS,
            liars=dict.fromkeys(members, claim),
            # Each seed gets its own genesis root, and so its own lottery.
            genesis_seconds=harness.GENESIS_SECONDS + seed,
        )
    one_percent = CARTEL_FUEL // founders.percent
    honest_grant = one_percent * (100 - founders.percent - founders.absent_percent) // len(EVERYBODY)
    grants = [
        *(honest_grant for _ in EVERYBODY),
        *(1 for _ in members),
        one_percent * founders.absent_percent,
    ]
    miners = [
        dataclasses.replace(miner, grant=grant)
        for miner, grant in zip(network.spec.miners, grants, strict=False)
    ]
    # At genesis, each new fork would change the lottery of every recorded story.
    forks = dict.fromkeys(FORKS, network.spec.timestamp + 1) | dict(harness.with_wages(network.spec, 0).forks)
    network.spec = dataclasses.replace(network.spec, forks=tuple(forks.items()), miners=tuple(miners))
    network.delay = founders.delay
    first = _grind_key(network, founders, members[0])
    return network, [harness.FakeKey(number) for number in (first, *members[1:])]


def _grind_key(network: harness.Network, founders: Founders, member: int) -> int:
    """Register the key with the most wins in epoch 0, the only one whose seed is known. Return its number."""
    if founders.key_tries == 1:
        return member
    specs = {
        number: _with_key(network.spec, member, number) for number in range(100, 100 + founders.key_tries)
    }

    def luck(number: int) -> int:
        engine = Engine(str(network.folder / f"key{number}"), specs[number].engine_json(), sync=False)
        root = chain_rules(specs[number], engine.header(engine.genesis_hash), network.scheme).genesis_root
        engine.close()
        eta = genesis_randomness(root).eta
        proofs = (harness.FakeKey(number).sign(vrf_message(root, eta, slot)) for slot in range(1, EPOCH))
        return sum(wins(PARAMETERS, proof, founders.percent, 100 * founders.keys) for proof in proofs)

    best = max(specs, key=luck)
    network.spec = specs[best]
    return best


def _with_key(spec, member: int, key_number: int):
    key = harness.key(key_number)
    origin = origin_root(spec.name, spec.chain_id, spec.timestamp)
    proof = key.sign(possession_message(origin, harness.address(member), key.public_key))
    miners = list(spec.miners)
    miners[member] = dataclasses.replace(miners[member], bls_key=key.public_key, proof_of_possession=proof)
    return dataclasses.replace(spec, miners=tuple(miners))
