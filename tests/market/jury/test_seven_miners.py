"""Cases on seven nodes with real consensus, contracts and mempools, in virtual time."""

import asyncio
from contextlib import suppress
from dataclasses import replace

import pytest

from noria.bindings.access import CallReverted
from noria.bindings.court import calls, views
from noria.bindings.court.events import CONVICTED_TOPIC
from noria.bindings.court.values import SEATS, Stage
from noria.bindings.market.calls import open_directed_call
from noria.bindings.market.views import read_miner_terms
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.execution.accounts import dev_accounts
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.system_contracts import JOB_MARKET
from noria.market.miner.pause import Pause
from noria.node.services.market_access import NodeAccess
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from noria.work.units.ids import blob_id, unit_id
from noria.work.units.receipts import Receipt, Status
from tests.chain.harness import PROGRAM, address, agree, fast_network, heads, running
from tests.market.jury.machines import InProcessEngines, juror
from tests.virtual_time import run_virtually
from tests.work.modules import turns

pytestmark = pytest.mark.long

MINERS, LIAR, REQUESTER, FUEL, BOND = range(7), 3, 8, 10**7, 4_000 * NOR
INPUT = turns(1_000)
UNIT = unit_id(PROGRAM, blob_id(INPUT), FUEL)


def account(number):
    return PrivateKey(dev_accounts()[number].private_key)


class GossipingAccess(NodeAccess):
    def __init__(self, node):
        super().__init__(node.chain, None)
        self.node = node

    async def send(self, raw):
        found = await super().send(raw)
        for other in self.node.network.others(self.node):
            await other.execution.submit([raw])
        return found


class Seven:
    def __init__(self, folder):
        self.network = fast_network(folder, len(MINERS))
        self.network.spec = replace(self.network.spec, forks=FORKS_AT_GENESIS)
        self.engines = [InProcessEngines(self.network.machine) for _ in MINERS]
        self.services, self.tasks = {}, {}

    async def __aenter__(self):
        await running(self.network)
        self.accesses = [GossipingAccess(node) for node in self.network.nodes]
        self.access = self.accesses[0]
        self.send = TransactionSender(self.access, account(REQUESTER)).send_call
        for number in MINERS:
            self.restart(number)
        call = open_directed_call(
            program_id=PROGRAM, details_hash=bytes(32), session_key=address(REQUESTER), max_price=10**7,
            replicas=1, public=True, share=NOR, named=[address(LIAR)],
        )  # fmt: skip
        await self.send(JOB_MARKET, call, NOR)
        return self

    async def __aexit__(self, *error):
        for task in self.tasks.values():
            task.cancel()
        await asyncio.wait(self.tasks.values())
        await self.network.stop()

    def restart(self, number):
        if number in self.tasks:
            self.tasks[number].cancel()
        access = self.accesses[number]
        service = juror(access, self.network.spec, account(number), self.engines[number], access.node.folder)
        self.services[number], self.tasks[number] = service, asyncio.create_task(service.run())

    async def until(self, done):
        for _ in range(600):
            if found := await done():
                return found
            await self.network.run_to(int(asyncio.get_running_loop().time()) + 1)
        raise AssertionError([service.status() for service in self.services.values()])

    async def reach(self, stage):
        async def reached():
            case = await views.read_latest_case(self.access, UNIT)
            return case and case.stage >= stage and case

        return await self.until(reached)

    async def grow_to(self, block):
        await self.network.run_until(lambda: self.access.node.execution.head.number >= block)

    async def split(self):
        """Partition the network until both sides have a block of their own, so that one must reorganise."""
        network, sides = self.network, (self.network.nodes[0], self.network.nodes[-1])
        network.partition(range(4), range(4, 7))
        await network.run_until(
            lambda: not any(one.chain.knows(other.chain.head.root) for one, other in (sides, sides[::-1]))
        )
        network.partition()
        for node in network.nodes:
            for side in sides:
                await node.catch_up(side)
        await network.run_until(lambda: len(heads(network)) == 1)

    async def check_agreement(self):
        await self.network.run_until(lambda: len(heads(self.network)) == 1)
        assert agree(self.network)
        assert not any(task.done() for task in self.tasks.values())

    async def convict(self):
        root = self.access.genesis_root
        receipt = Receipt(root, 1, 0, address(LIAR), 0, UNIT, blob_id(b"false"), Status.OK, 5, 0)
        await self.send(calls.COURT, calls.convict_call(receipt, account(LIAR).sign(receipt.leaf().hash)))

    async def bonds(self):
        return [(await read_miner_terms(self.access, address(number))).bond for number in MINERS]


def test_one_conviction_despite_a_partition_and_restarts_in_each_phase(tmp_path):
    async def story():
        async with Seven(tmp_path) as seven:
            await seven.send(calls.COURT, calls.ask_call(PROGRAM, FUEL, INPUT), 10 * NOR)
            for stage in (Stage.ASKED, Stage.SEALING, Stage.REVEALING, Stage.OVER):
                case = await seven.reach(stage)
                if stage is Stage.REVEALING:
                    await seven.grow_to(case.last_seal_block + 15)
                    assert not await views.read_answers(seven.access, 1)
                    assert await seven.access.finalised_number() > case.asked_block
                    await seven.grow_to(case.last_seal_block + 16)
                await seven.split()
                seven.restart(stage)
                seven.restart(6)
            await seven.convict()
            await seven.grow_to((await seven.access.head()).number + 8)
            await seven.check_agreement()

            true = await seven.engines[0].answer(PROGRAM, INPUT, FUEL)
            for access in seven.accesses:
                assert await views.read_answers(access, 1) == {true: SEATS}
                assert len(await access.logs([calls.COURT], [[CONVICTED_TOPIC]], 0, 10**6)) == 1
                assert await access.balance(calls.COURT) == 0, "every juror has claimed its fee"
                assert bool(Pause(access.node.folder).notice) == (access.node.number == LIAR)
            assert [bond < BOND for bond in await seven.bonds()] == [number == LIAR for number in MINERS]

    run_virtually(story())


def test_a_unit_that_half_of_the_machines_cannot_run_has_no_result(tmp_path):
    async def story():
        async with Seven(tmp_path) as seven:
            for task in seven.tasks.values():
                task.cancel()
            await seven.send(calls.COURT, calls.ask_call(PROGRAM, FUEL, INPUT), 10 * NOR)

            async def drawn():
                with suppress(CallReverted, TransactionReverted):
                    return await seven.send(calls.COURT, calls.draw_call(UNIT))

            await seven.until(drawn)
            # The three jurors with the fewest seats cannot have a majority.
            seats = [(await views.read_juror(seven.access, 1, address(number))).seats for number in MINERS]
            able = sorted(MINERS, key=seats.__getitem__)[:3]
            for number in MINERS:
                seven.engines[number].has_memory = number in able
                seven.restart(number)
            case = await seven.reach(Stage.SETTLED)

            answers = await views.read_answers(seven.access, 1)
            assert list(answers.values()) == [sum(seats[number] for number in able)]
            assert sum(service.duty.silent for service in seven.services.values()) == 4
            with pytest.raises(CallReverted, match="no result"):
                await seven.convict()
            assert await seven.bonds() == [BOND] * 7
            assert await seven.access.finalised_number() > case.drawn_block
            await seven.check_agreement()

    run_virtually(story())
