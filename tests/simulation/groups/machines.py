"""A group whose members are simulated processes, which sleep, lose power and start at checkpoints."""

from __future__ import annotations

from dataclasses import replace
from itertools import combinations
from unittest import mock

from noria.chain.pruning import Retention
from noria.consensus.state import MinerRecord
from noria.consensus.votes.messages import Checkpoint, SignedVote
from noria.execution.spec.chain_spec import GenesisAccount
from noria.node.sync.checkpoint.start import StartOptions
from noria.primitives.types import NOR
from tests.chain import harness
from tests.node.joining import JoiningNode
from tests.node.virtual_group import GRANT, Group, Member
from tests.simulation.cartel.genesis import Engines
from tests.simulation.groups import errands
from tests.simulation.groups.invariants import FinalityAuditor
from tests.simulation.groups.links import ProcessNetwork
from tests.simulation.kernel import trace
from tests.simulation.kernel.loop import RUN_SECONDS_MAX
from tests.simulation.kernel.processes import Process
from tests.simulation.kernel.world import World

EPOCH = 8
"""Slots in an epoch: the fewest that the protocol allows."""
DAY = 6
"""Epochs in a day, which is LEAK and WINDOW. A `wake` after half a day must reach a snapshot in time."""
MEMBERS_MAX = 6
LEAST_STATES = Retention(block_days=20, state_epochs=1, state_seconds=0)


class Machine(Member):
    """A member that gets a new process at each start."""

    network: SimulatedGroup

    def __init__(self, group: SimulatedGroup, number: int) -> None:
        super().__init__(group, number)
        self.address = harness.address(number)
        self.is_founder = number < len(group.batches)
        self.bond_wei = group.spec.parameters.bond_min_wei
        self.is_asleep = False
        self.wants_to_leave = False
        self.options = StartOptions(replays=True)
        self.lines: list[str] = []
        self.backup = self.folder.with_suffix(".backup")
        self.restored_epoch: int | None = None
        self.voted_targets: set[Checkpoint] = set()

    def __str__(self) -> str:
        if not self.is_awake:
            return f"{self.peer} {'sleeps' if self.running else 'is off'}"
        standing = "has left" if self.has_left else f"weight {self.weight()}"
        hold = ", held" if self.miner.status.held else ""
        return f"{self.peer} (height {self.chain.head.node.height}, final {self.final}, {standing}{hold})"

    @property
    def is_awake(self) -> bool:
        return self.running and not self.is_asleep

    @property
    def has_left(self) -> bool:
        record = self.record()
        return self.wants_to_leave and record is not None and not record.bond_wei

    @property
    def awaits_first_vote(self) -> bool:
        """Whether it has been restored, and has not voted since."""
        if self.restored_epoch is None:
            return False
        vote = self.journal.record.vote
        return vote is None or vote.target.epoch <= self.restored_epoch

    @property
    def has_missed_justification(self) -> bool:
        """Whether it has left between its vote and the block that justified the target with it."""
        known = self.chain.head.node.justified.epoch
        return any(target.epoch > known for target in self.voted_targets & self.network.justified)

    def wall(self) -> float:
        return self.network.genesis_seconds + trace.now()

    def record(self) -> MinerRecord | None:
        """Return its registration at its own head."""
        return self.chain.tree.view(self.chain.head.root).state.miner(self.address)

    def weight(self) -> int:
        """Return its weight in this epoch, on its own branch."""
        row = self.chain.tree.snapshot(self.chain.head.root, self.network.epoch).row(self.address)
        return 0 if row is None else row.weight

    async def start(self) -> None:
        """Wake the machine, or switch it on."""
        self._wake()
        if not self.running:
            self.process = self.network.new_process(self.peer)
            await self.process.spawn(self._boot())

    async def stop(self) -> None:
        if self.running:
            self._wake()
            await self.process.run(super().stop())

    def sleep(self) -> None:
        if self.is_awake:
            self.is_asleep = True
            self.process.stall(RUN_SECONDS_MAX)
            self.network.update_links()

    def lose_power(self) -> None:
        """End the process without any clean-up. All that it has written stays."""
        if self.running:
            self.running = False
            self.process.kill()
            self.engine.close()
            self._wake()

    def _wake(self) -> None:
        if self.is_asleep:
            self.is_asleep = False
            self.process.resume()
            self.network.update_links()

    async def _boot(self) -> None:
        if not self.options.replays:
            await JoiningNode.prepare(self)
        await super().start()
        self.chain.listeners.append(FinalityAuditor(self))
        self.operations.vote_listeners.append(self._note_vote)
        self.serve_newcomers()
        if not self.is_founder:
            self.chain.spawn(errands.stay_registered(self))

    def _note_vote(self, vote: SignedVote) -> None:
        if vote.miner == self.address:
            self.voted_targets.add(vote.vote.target)


class SimulatedGroup(Group):
    """Founders with grants in tenths of the usual one. The members in `pruning` keep the fewest states."""

    nodes: list[Machine]
    member_type = Machine

    def __init__(self, world: World, grants: tuple[int, ...], pruning: tuple[int, ...]) -> None:
        with mock.patch.multiple(harness, Machine=lambda _: Engines({}), NAME="groups"):
            super().__init__(world.folder, len(grants), DAY, EPOCH, world.seed)
        miners = [
            replace(miner, grant=GRANT * tenths // 10)
            for miner, tenths in zip(self.spec.miners, grants, strict=True)
        ]
        customers = [errands.customer_of(number).address for number in range(MEMBERS_MAX)]
        funds = dict.fromkeys([*harness.addresses(), *customers], GenesisAccount(balance=10**6 * NOR))
        self.spec = replace(self.spec, miners=tuple(miners), alloc={**self.spec.alloc, **funds})
        self.retention = dict.fromkeys(pruning, LEAST_STATES)
        self.memory = ProcessNetwork(
            self.memory.topics.values(), self.memory.protocols.values(), seed=world.seed
        )
        self.light = ProcessNetwork((), (), seed=world.seed)
        self.world = world
        self.sides: tuple[tuple[int, ...], ...] = ()
        self.final_blocks: dict[int, tuple[bytes, str]] = {}
        """For each height, the root that became final first, and on which machine."""
        self.justified: set[Checkpoint] = set()
        """The checkpoints that any machine has seen justified."""
        self.majority_holders: set[bytes] = set()
        """The members that have ever had more than half of a final epoch's weight."""

    def __str__(self) -> str:
        return f"in epoch {self.epoch}, {', '.join(map(str, self.nodes))}"

    def machines(self, *numbers: int) -> list[Machine]:
        """Return those of these members that exist. A shrunk story may lack their `Join`."""
        return [node for node in self.nodes if node.number in numbers]

    def awake(self, *numbers: int) -> list[Machine]:
        return [node for node in self.machines(*numbers) if node.is_awake]

    def new_process(self, name: str) -> Process:
        computer = self.world.computer(name)
        computer.clock_offset = self.genesis_seconds - trace.EPOCH
        return Process(name, computer)

    def are_linked(self, one: Machine, other: Machine) -> bool:
        is_cut = any((one.number in side) != (other.number in side) for side in self.sides)
        return not (is_cut or one.is_asleep or other.is_asleep)

    def update_links(self) -> None:
        pairs = combinations(self.nodes, 2)
        self.cut_links(
            {frozenset((one.peer, other.peer)) for one, other in pairs if not self.are_linked(one, other)}
        )
