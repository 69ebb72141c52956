"""A group in virtual time, with real chains, contracts, sync, guards, duties and light clients.

Signatures are mocks, and the transport is in memory. A story is a coroutine that `play` runs::

    async def story(group):
        await group.on(0, 1, 2)
        assert await group.finality(8) is not None

    play(tmp_path, story, 4, day=8, epoch_slots=16)
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import permutations
from pathlib import Path
from types import SimpleNamespace

from noria.account.providers.light.access import LightAccess
from noria.account.providers.light.folder import Memory, read_folder, write_folder
from noria.bindings.access import ChainAccess
from noria.bindings.sending import TransactionSender
from noria.chain.certificates.work_archive import WorkArchive
from noria.chain.validator.duties import ValidatorDuties
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.execution.accounts import dev_accounts
from noria.execution.spec.chain_spec import GROUP_KIND, ChainSpec
from noria.execution.spec.forks import FORKS
from noria.execution.system_contracts import MINER_REGISTRY
from noria.network.errors import DialFailed
from noria.network.joining.steps import steps_protocol
from noria.network.light import light_protocol
from noria.network.peers import PeerEventKind
from noria.network.topics import chain_topics, protocol_specs
from noria.network.transport import peer_id
from noria.node.clock_guard import ClockGuard
from noria.node.full import FullNode
from noria.node.group.genesis import PARAMETERS
from noria.node.services.market_access import NodeAccess
from noria.node.services.registry_duty import RegistryDuty
from noria.node.sync.block_server import BlockServer
from noria.node.sync.checkpoint.service import checkpoint_protocols, share_history
from noria.node.sync.light_server import LightServer
from noria.node.sync.step_service import StepService
from noria.operate.miner.registry.registration import register_call
from noria.primitives.errors import Error
from noria.primitives.keys import PrivateKey
from tests.account.providers.light.world import PLAN, SESSION, jobs
from tests.chain.harness import GENESIS_SECONDS, address, key
from tests.consensus.world import FAKE
from tests.network.memory import MemoryNetwork
from tests.node.networked import TOPICS, Networked, NetworkedNode
from tests.virtual_time import run_virtually

HOUR = 3_600
COVERED_FUEL = 10**6
"""The weight of work that the minimum bond covers."""
GRANT = COVERED_FUEL * 5 // 2
DUPLICATE_SECONDS = 30
"""Real gossip remembers a message for so long, and the transport in memory for ever."""


class Member(NetworkedNode):
    """A miner that starts as `FullNode` does. Setting `frozen` to a time stops its clock there."""

    network: Group

    def __init__(self, group: Group, number: int) -> None:
        super().__init__(group, number, mines=False, name=f"peer{number}")
        self.light_id = peer_id(bytes([number + 1]) * 32)
        self.frozen: float | None = None
        group.nodes.append(self)

    @property
    def final(self) -> int:
        """The epoch of its final checkpoint."""
        return self.chain.tree.final.epoch

    def wall(self) -> float:
        return self.frozen or super().wall()

    async def start(self) -> None:
        await super().start()
        self.access = NodeAccess(self.chain, SimpleNamespace(peer_id="", peers=list))
        self.sender = TransactionSender(self.access, PrivateKey(dev_accounts()[self.number].private_key))
        self._start_miner()
        self._start_registry_duty()
        self._serve_laptops()
        self.chain.spawn(self._forget_duplicates())

    async def stop(self) -> None:
        if self.running:
            await self.door.close()
        await super().stop()

    def serve_newcomers(self) -> None:
        """Serve checkpoints and states to other members, and fetch this one's old blocks."""
        rules = self.chain.rules
        steps = steps_protocol(rules.genesis_root)
        for protocol in (steps, *checkpoint_protocols(rules.genesis_root, rules.parameters)):
            self.network.memory.protocols[protocol.name] = protocol
        self.transport.serve(steps.name, self.steps.answer)
        share_history(self.transport, TOPICS, self.chain, self.sync)

    def _start_miner(self) -> None:
        group = self.network
        chain = self.chain
        own = address(self.number)
        self.work = WorkArchive(self.folder / "work", durable=False)
        if not self.work.roots() and self.number < len(group.batches):
            group.batches[self.number].keep(self.work)
        self.journal = SlashingProtection(
            self.folder / "journal", chain.rules.genesis_root, own, new_from=None
        )
        self.miner = ValidatorDuties(
            chain,
            self.operations,
            own,
            group.signer(self.number),
            self.journal,
            work=self.work,
            is_synced=lambda: self.sync.has_all_heads,
        )
        guard = ClockGuard(chain, self.transport, own, self.journal, addresses=tuple, expects_peers=True)
        guard.protect(self.miner.holds)
        chain.spawn(guard.run(self.sync.request_status))
        # With these two attributes, a member can stand in for a full node that waits for its peers.
        self.config = SimpleNamespace(first_peers=len(group.nodes) > 1)
        self._wait_until_synced = partial(FullNode._wait_until_synced, self)
        chain.spawn(FullNode._mine(self, self.miner))

    def _start_registry_duty(self) -> None:
        duty = RegistryDuty(
            self.access,
            self.network.spec,
            address(self.number),
            self.sender,
            self.folder,
            offers_work=lambda: True,
            is_behind=lambda: self.sync.is_far_behind,
            clock=self.wall,
            is_held=self.miner.holds.has_fault,
        )
        self.chain.spawn(duty.run())

    def _serve_laptops(self) -> None:
        group = self.network
        root = self.chain.rules.genesis_root
        of_chain = protocol_specs(chain_topics(root), group.spec.parameters)
        for protocol in (light_protocol(root), steps_protocol(root), *of_chain):
            group.light.protocols[protocol.name] = protocol
        self.door = group.light.connect(self.light_id)
        LightServer(self.chain, self.access).serve(self.door)
        self.door.serve(chain_topics(root).range, BlockServer(self.chain).by_range)
        self.steps = StepService(self.chain, self.door)
        self.steps.start()

    async def _forget_duplicates(self) -> None:
        while True:
            await asyncio.sleep(DUPLICATE_SECONDS)
            self.transport._seen.clear()


class Group(Networked):
    """Founders of equal weight, which are all off at first.

    The periods are a real group's, unless `day` shortens LEAK and WINDOW to so many epochs. Laptops use the
    separate network `light`, so they reach both sides of a partition. `warnings` collects what they say,
    and `is_believed` tells whether the last `laptop_job` took a member's word.
    """

    nodes: list[Member]
    member_type = Member

    def __init__(
        self,
        folder: Path,
        founders: int,
        day: int = PARAMETERS.leak_epochs,
        epoch_slots: int = PARAMETERS.epoch_slots,
        seed: int = 1,
    ) -> None:
        parameters = replace(
            PARAMETERS,
            leak_epochs=day,
            window_epochs=day,
            epoch_slots=epoch_slots,
            bond_per_weight_wei=PARAMETERS.bond_min_wei // COVERED_FUEL,
        )
        # Each seed gets its own genesis root, and so its own lottery.
        genesis = GENESIS_SECONDS + seed
        super().__init__(
            folder, founders, parameters=parameters, grant=GRANT, seed=seed, genesis_seconds=genesis
        )
        self.spec = replace(self.spec, extra_data=GROUP_KIND, forks=tuple((name, 0) for name in FORKS))
        self.epoch_slots = epoch_slots
        self.light = MemoryNetwork((), (), delay=(0.02, 0.02))
        self.skipped = 0.0
        self.warnings: list[str] = []
        self.is_believed = False
        for number in range(founders):
            self.member_type(self, number)

    # ------------------------------------------------------------ time

    def wall(self) -> float:
        return super().wall() + self.skipped

    @property
    def epoch(self) -> int:
        return int(self.wall() - self.genesis_seconds) // self.epoch_slots

    async def epochs(self, count: float) -> None:
        await asyncio.sleep(count * self.epoch_slots)

    async def finality(self, limit: int) -> int | None:
        """Return the seconds until all that run finalise a later epoch, or None after `limit` epochs."""
        epoch = self.epoch
        for second in range(limit * self.epoch_slots):
            if all(node.final > epoch for node in self.nodes if node.running and not node.frozen):
                return second
            await asyncio.sleep(1)
        return None

    # ------------------------------------------------------------ machines

    async def on(self, *numbers: int) -> None:
        """Let exactly these machines run."""
        for node in self.nodes:
            if node.number not in numbers:
                await node.stop()
            elif not node.running:
                await node.start()

    async def all_off(self, seconds: float) -> None:
        """Stop all machines, and skip some time."""
        await self.on()
        self.skipped += seconds

    def cut_off(self, *numbers: int) -> None:
        """Disconnect exactly these machines from the others. Without numbers, reconnect all."""
        inside = [node.peer for node in self.nodes if node.number in numbers]
        outside = [node.peer for node in self.nodes if node.number not in numbers]
        self.cut_links({frozenset((one, other)) for one in inside for other in outside})

    def cut_links(self, links: set[frozenset[str]]) -> None:
        """Let exactly these links be down, and tell both ends of each link that changes."""
        changed = links ^ self.memory.cut
        self.memory.cut = links
        for one, other in permutations(self.memory.transports, 2):
            if {one, other} in changed:
                kind = PeerEventKind.DISCONNECTED if {one, other} in links else PeerEventKind.IDENTIFIED
                self.memory.transports[one].emit(kind, other)

    async def to_registry(self, node: Member, data: bytes, value: int = 0) -> None:
        """Call the registry early in the next epoch, because it is closed in each last quarter."""
        await asyncio.sleep((self.genesis_seconds - self.wall()) % self.epoch_slots + 3)
        await node.sender.send_call(MINER_REGISTRY, data, value=value, gas=2_000_000)

    async def admit(self, bonds: int = 1) -> Member:
        """Start a later member, and register it with a multiple of the minimum bond."""
        node = self.member_type(self, len(self.nodes))
        await node.start()
        await asyncio.sleep(3)
        root = node.chain.rules.genesis_root
        call = register_call(root, address(node.number), key(node.number), node.peer, 1000, 1)
        await self.to_registry(node, call, bonds * PARAMETERS.bond_min_wei)
        return node

    # ------------------------------------------------------------ jobs and laptops

    async def job(self, access: ChainAccess) -> str:
        """Open a job. Return "opened" or the error."""
        try:
            await jobs(access).open(PLAN, SESSION.address)
        except Error as error:
            return str(error)
        return "opened"

    async def laptop(
        self, name: str = "laptop", spec: ChainSpec | None = None, clock_error: float = 0
    ) -> LightAccess:
        """Start a light client that names all members, and keeps its memory under `name`."""
        path = self.folder / name
        named = [f"/ip4/127.0.0.1/tcp/{node.number + 1}/p2p/{node.light_id}" for node in self.nodes]
        write_folder(path, spec or self.spec, named)
        found = read_folder(path)
        found = replace(found, rules=replace(found.rules, scheme=FAKE))
        transport = self.light.connect(name)
        transport.dial = _refuse
        access = LightAccess(
            found, Memory(path), transport, self.warnings.append, lambda: self.wall() + clock_error
        )
        return await access.start()

    async def laptop_job(self, *arguments, **options) -> str:
        """Open a job through a `laptop`. Return "opened" or the error."""
        try:
            async with await self.laptop(*arguments, **options) as access:
                outcome = await self.job(access)
                self.is_believed = access._tracker.chain.is_believed
                return outcome
        except Error as error:
            return str(error)


async def _refuse(_: str) -> None:
    """Fail to dial, because all running machines are connected from the start."""
    raise DialFailed("connection refused")


def play(folder: Path, story: Callable, founders: int, *arguments, **options):
    """Return the result of ``story(group, *arguments)``. The options are those of `Group`."""

    async def run():
        folder.mkdir(exist_ok=True)
        group = Group(folder, founders, **options)
        try:
            return await story(group, *arguments)
        finally:
            await group.stop()

    return run_virtually(run())
