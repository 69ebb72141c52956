"""A light client's whole job on a real chain whose weight is spread over many miners."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest

from noria.bindings.access import MinerContact
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_job
from noria.bindings.sending import SEND_SECONDS
from noria.chain.validator.duties import ValidatorDuties, first_unsigned
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.client.job.setup import Connected
from noria.consensus.lottery import vrf_message, wins
from noria.execution.spec.genesis import origin_root, possession_message
from noria.market.requester.job import JobRunner
from noria.market.requester.job_config import JobConfig
from noria.primitives.types import NOR
from tests.account.providers.light.world import PLAN, SESSION, USER, World
from tests.chain.harness import PARAMETERS, FakeKey, fast_network, key, with_wages
from tests.market.requester.fakes import DOMAIN, PRICE, PROTOCOL, RULES, FakeNetwork, TrackedUnit
from tests.market.requester.far_miner import FarMiner
from tests.virtual_time import run_virtually

MINERS = 200
MAIN_NETWORK_TIMES = {"slot_seconds": 2, "win_numerator": 1, "win_denominator": 3, "epoch_slots": 2048}
"""The long first epoch keeps finality from confirming anything."""


class Crowd(World):
    """One node that proposes for all miners. They earn their blocks by equal grants."""

    def __init__(self, folder):
        super().__init__(folder, 1)
        self.miners = [FarMiner(number) for number in range(MINERS)]
        self.network = network = fast_network(folder, 1, parameters=replace(PARAMETERS, **MAIN_NETWORK_TIMES))
        spec = network.spec
        origin = origin_root(spec.name, spec.chain_id, spec.timestamp)

        def founder(number, address):
            public = key(number).public_key
            proof = key(number).sign(possession_message(origin, address, public))
            fields = {"bls_key": public, "proof_of_possession": proof, "ask_price": PRICE}
            return replace(spec.miners[0], address=address, **fields)

        founders = tuple(founder(number, miner.address) for number, miner in enumerate(self.miners))
        network.spec = with_wages(replace(spec, miners=founders, genesis_work=()), 0)

    async def start_nodes(self):
        node = await self.network.add(mines=False)
        node.chain.spawn(self.propose(node))

    async def propose(self, node):
        chain, keys = node.chain, [FakeKey(number) for number in range(MINERS)]
        root, parameters = chain.rules.genesis_root, chain.rules.parameters

        def duties(number):
            address, path = self.miners[number].address, node.folder / f"signed{number}"
            record = SlashingProtection(path, root, address, new_from=first_unsigned(chain))
            return ValidatorDuties(chain, node.operations, address, keys[number], record)

        proposers = [duties(number) for number in range(MINERS)]
        for slot in range(1, parameters.epoch_slots):
            await asyncio.sleep(chain.clock.seconds_until(slot))
            message = vrf_message(root, chain.head.state.randomness.eta, slot)
            for proposer, signer in zip(proposers, keys, strict=True):
                if wins(parameters, signer.sign(message), 1, MINERS):
                    await proposer.propose(slot)

    async def contact(self, address):
        peer = next(miner.peer for miner in self.miners if miner.address == address)
        return MinerContact(peer, (f"/dns/{peer}/tcp/30400",))


async def run_job(world):
    await world.network.run_until(lambda: world.nodes[0].execution.head.number >= 100, slots=2_000)
    laptop = await world.laptop()
    contract = Connected(laptop).job_contract(SimpleNamespace(key=USER))
    contract.contact = world.contact
    # Without an initial cap, the first result also waits for a transaction.
    plan = replace(PLAN, budget=NOR, share=0, miners=2, replicas=2)
    config = JobConfig(
        plan=plan, sample=0, session_key=SESSION, domain=DOMAIN, rules=RULES, protocol=PROTOCOL
    )
    transport = FakeNetwork(world.miners, SESSION.address)
    runner = JobRunner(contract, transport, config, clock=asyncio.get_running_loop().time)
    running, unit = asyncio.create_task(runner.run()), TrackedUnit(b"input")
    runner.add(unit.unit)
    assert (await unit.future).output == unit.expected.output
    await runner.close()
    await running
    assert (runner.is_closed_on_chain, runner.lifecycle.problem, world.warnings) == (True, "", [])
    assert (await read_job(world.honest, 1)).state is JobState.CLOSING
    assert runner.view().seconds > 3 * SEND_SECONDS
    # The opening, the draw, two caps and the closing.
    assert await world.honest.nonce(USER.address) == 5


@pytest.mark.soak
def test_a_light_client_runs_a_job_among_200_equal_miners(tmp_path, monkeypatch):
    monkeypatch.setattr(FarMiner, "delay_seconds", 2)
    run_virtually(Crowd(tmp_path).run(run_job))
