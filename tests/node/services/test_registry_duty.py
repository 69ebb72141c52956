"""A mining node keeps its miner active and its capacity declared, and suspends absent miners."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from noria.bindings.court.values import MAJORITY
from noria.bindings.market.calls import update_call
from noria.bindings.market.views import read_miner_terms
from noria.bindings.sending import TransactionSender
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.parameters import DEVNET
from noria.execution.system_contracts import MINER_REGISTRY
from noria.market.miner.capacity import CAPACITY_FILE, default_capacity, read_declaration
from noria.node.devnet.creation import NetworkPlan, make_network
from noria.node.group.genesis import PARAMETERS as GROUP
from noria.node.services.registry_duty import RegistryDuty
from tests.client.runtime import python_runtime
from tests.contracts.court import BOND, PRICE, Court, court_spec
from tests.contracts.market import key_of
from tests.contracts.network import BEFORE_WAGES, address, up_to_wages, without_wages
from tests.node.services.market_nodes import blocks, node_of

pytestmark = pytest.mark.long
SLOTS = DEVNET.epoch_slots
COVER = BOND // DEVNET.bond_per_capacity_wei
SPEED = default_capacity(2, SLOTS * DEVNET.slot_seconds, COVER, has_wages=False)


@dataclass
class World:
    """Four miners on the real contracts. Each node has its own folder."""

    court: Court
    folder: Path
    lines: list[str] = field(default_factory=list)

    def node(self, number: int, *, has_key: bool = True, **options: Any) -> RegistryDuty:
        network, access = self.court.network, self.court.access
        (folder := self.folder / str(number)).mkdir(exist_ok=True)
        options = {"offers_work": lambda: True, "clock": lambda: network.engine.head.timestamp} | options
        sender = TransactionSender(access, key_of(number)) if has_key else None
        return RegistryDuty(
            access, network.spec, address(number), sender, folder, say=self.lines.append, **options
        )

    async def run(self, nodes: list[RegistryDuty], count: int = 2 * SLOTS) -> None:
        for _ in range(count):
            for node in nodes:
                await node.step()
            self.court.network.extend(members=0)

    def fall_silent(self, miners: int) -> None:
        """Make the miners of a bitfield inactive."""
        network = self.court.network
        for _ in range(DEVNET.leak_epochs + 2):
            network.extend(slot=(network.epoch + 1) * SLOTS, members=miners)
        assert network.state().inactive == miners

    def capacities(self) -> list[int]:
        return [self.court.network.miner(number)["capacity"] for number in range(4)]

    async def transactions(self) -> list[int]:
        return [await self.court.access.nonce(address(number)) for number in range(4)]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[..., World]]:
    courts: list[Court] = []

    def begin(fork_slot: int | None = 0, capacity: int = SPEED, **fields: Any) -> World:
        spec = court_spec(capacity=capacity, **fields)
        spec = without_wages(spec) if fork_slot is None else up_to_wages(spec, fork_slot)
        courts.append(Court.start(tmp_path / "chain", spec))
        return World(courts[0], tmp_path)

    yield begin
    courts[0].close()


# ---------------------------------------------------------------- inactivity


@pytest.mark.parametrize("fork_slot", [0, None], ids=["wages", "before"])
async def test_a_node_wakes_its_miner_once(start, fork_slot) -> None:
    world = start(fork_slot)
    world.fall_silent(0b0010)
    await world.run([world.node(1, offers_work=lambda: False)], 4)

    assert world.court.network.state().inactive == 0
    assert await world.transactions() == [0, 1, 0, 0]


async def test_a_node_without_the_account_key_names_the_command_once(start) -> None:
    world = start()
    world.fall_silent(0b0001)
    await world.run([world.node(0, has_key=False)], 4)

    (line,) = world.lines
    assert "noria miner wake --from 0x" in line


@pytest.mark.parametrize("options", [{"is_behind": lambda: True}, {"clock": lambda: 2**40}])
async def test_a_node_with_an_old_head_sends_nothing(start, options) -> None:
    world = start()
    world.fall_silent(0b0001)
    await world.run([world.node(0, **options)], 4)

    assert await world.transactions() == [0] * 4


async def test_absent_miners_lose_their_seats_and_regain_them_when_they_return(start) -> None:
    world = start()
    await world.run([world.node(0)], 1)
    world.fall_silent(0b0011)
    await world.run([world.node(2), world.node(3)], 3 * SLOTS)
    assert world.capacities() == [0, 0, SPEED, SPEED]
    assert sum(await world.transactions()) == 2
    assert set(world.court.draw(world.court.ask())) == {2, 3}

    # The first node remembers its capacity. The second has no record, and declares the default.
    await world.run([world.node(0), world.node(1)])
    assert world.court.network.state().inactive == 0
    assert world.capacities() == [SPEED, COVER, SPEED, SPEED]


async def test_nodes_suspend_nobody_while_gas_is_expensive(start, monkeypatch) -> None:
    world = start()
    world.fall_silent(0b0001)
    with monkeypatch.context() as expensive:
        expensive.setattr(world.court.access, "tip", AsyncMock(return_value=10**12))
        await world.run([world.node(2), world.node(3)], SLOTS)
    assert world.capacities()[0] == SPEED
    await world.run([world.node(2), world.node(3)], SLOTS)
    assert world.capacities()[0] == 0


async def test_no_two_nodes_suspend_the_same_miner_in_one_block(start, monkeypatch) -> None:
    world = start()
    world.fall_silent(0b0001)
    numbers = []

    async def record(*_: object) -> Any:
        numbers.append(world.court.market.block)
        return type("Pending", (), {"fee": 0})

    monkeypatch.setattr(TransactionSender, "send_call", record)
    await world.run([world.node(number) for number in (1, 2, 3)], 3 * SLOTS)

    assert len(numbers) == len(set(numbers)) > 3


async def test_nobody_is_suspended_without_the_fork(start) -> None:
    world = start(None)
    world.fall_silent(0b0001)
    await world.run([world.node(1), world.node(2)])

    assert await world.transactions() == [0] * 4


async def test_a_capacity_of_zero_that_the_operator_declared_stays(start) -> None:
    world = start()
    node = world.node(0)
    await world.run([node], 1)
    world.court.network.send_data(0, MINER_REGISTRY, update_call("peer", 0, PRICE))
    await world.run([node])
    world.fall_silent(0b0001)
    await world.run([world.node(0)])

    assert (world.court.network.state().inactive, world.capacities()[0]) == (0, 0)


# ---------------------------------------------------------------- the fork


@pytest.mark.parametrize("fork_slot", [SLOTS + 3, 2 * SLOTS - 2], ids=["early", "last quarter"])
async def test_the_earlier_default_becomes_the_whole_cover_once_the_fork_begins(start, fork_slot) -> None:
    world = start(fork_slot)
    network = world.court.network
    await world.run([world.node(1, chosen=SPEED)], 1)
    network.send_data(2, MINER_REGISTRY, update_call("peer", SPEED + 1, PRICE))
    # The second node was restarted without its option, and the fourth takes no jobs.
    nodes = [world.node(0), world.node(1), world.node(2), world.node(3, offers_work=lambda: False)]
    await world.run(nodes, fork_slot - network.slot)
    assert world.capacities()[0] == SPEED

    await world.run(nodes)
    assert world.capacities() == [COVER, SPEED, SPEED + 1, SPEED]
    assert await world.transactions() == [1, 0, 1, 0]
    assert any("last quarter" in line for line in world.lines) == (fork_slot % SLOTS >= 12)

    # A later declaration is the operator's, whatever its amount.
    network.await_registry()
    network.nonces[address(0)] = 1
    network.send_data(0, MINER_REGISTRY, update_call("peer", SPEED, PRICE))
    await world.run([world.node(0)])
    assert world.capacities()[0] == SPEED


@pytest.mark.soak
@pytest.mark.timeout(300)
async def test_real_nodes_cross_the_fork_suspend_a_founder_and_take_it_back(tmp_path: Path) -> None:
    python_runtime()
    parameters = replace(DEVNET, epoch_slots=8, leak_epochs=1)
    plan = NetworkPlan(nodes=2, units=1, workers=1, parameters=parameters)
    network = await asyncio.to_thread(make_network, tmp_path / "net", plan)
    file = network.folder / "chain.json"
    spec = ChainSpec.from_json(file.read_bytes())
    cover = spec.miners[0].capacity
    speed = default_capacity(1, 8, cover, has_wages=False)
    later = [(name, spec.timestamp + 12) for name, _ in spec.forks[len(BEFORE_WAGES) :]]
    miners = tuple(replace(miner, capacity=speed) for miner in spec.miners)
    file.write_bytes(replace(spec, miners=miners, forks=(*BEFORE_WAGES, *later)).to_json())

    async with node_of(network, 0) as node:

        async def until(*capacities: int) -> None:
            async with asyncio.timeout(120):
                while True:
                    terms = [await read_miner_terms(node.access, miner.address) for miner in miners]
                    if tuple(each.capacity for each in terms) == capacities:
                        return
                    await blocks(node.access, 1)

        await until(cover, 0)
        async with node_of(network, 1):
            await until(cover, cover)


def test_a_fifth_of_the_bonds_does_not_own_the_jury(start) -> None:
    covered = GROUP.bond_min_wei // GROUP.bond_per_capacity_wei
    capacity = default_capacity(3, GROUP.epoch_slots * GROUP.slot_seconds, covered)
    court = start(0, capacity, parameters=GROUP, bond=GROUP.bond_min_wei).court
    court.network.register(4, bond=GROUP.bond_min_wei, capacity=covered, ask_price=PRICE)
    court.network.grow_to_epoch(court.network.epoch + 1)

    assert 0 < court.draw(court.ask())[4] < MAJORITY


@pytest.mark.parametrize(
    "content",
    [b"", b"\xff", b"[]", b"7", b"[" * 2_000, b'{"capacity": 1}']
    + [
        b'{"capacity": %s, "next_change_epoch": 0, "is_chosen": true}' % bad
        for bad in (b"-1", b'"1"', b"1e9")
    ],
)
def test_a_damaged_record_counts_as_none(tmp_path: Path, content: bytes) -> None:
    (tmp_path / CAPACITY_FILE).write_bytes(content)
    assert read_declaration(tmp_path) is None
