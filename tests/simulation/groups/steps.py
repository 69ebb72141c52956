"""What happens in a group's life. Members have numbers, the founders first.

A step does nothing to a member that does not exist, and sends nothing through one that is not awake.
"""

import shutil
from dataclasses import dataclass

from noria.node.sync.checkpoint.start import StartOptions
from tests.node.virtual_group import COVERED_FUEL
from tests.simulation.groups import errands
from tests.simulation.groups.invariants import LAPTOP, check_finality
from tests.simulation.groups.machines import Machine, SimulatedGroup
from tests.simulation.kernel.trace import say


@dataclass(frozen=True)
class Founders:
    """The genesis, at which all founders run."""

    grants: tuple[int, ...] = (10, 10)
    """In tenths of the usual grant. A minimum bond covers work for four tenths."""
    pruning: tuple[int, ...] = ()
    """The members that delete each state as soon as they may."""
    quiet_ratio: int = 64
    """With a smaller one, even these short days reach the idle pace."""


@dataclass(frozen=True)
class Wait:
    epochs: float

    async def play(self, group: SimulatedGroup) -> None:
        await group.epochs(self.epochs)
        say(group)


@dataclass(frozen=True)
class Start:
    """Wake machines, or switch them on."""

    members: tuple[int, ...]

    async def play(self, group: SimulatedGroup) -> None:
        for node in group.machines(*self.members):
            await node.start()


@dataclass(frozen=True)
class Sleep:
    """Freeze processes, which lose their connections."""

    members: tuple[int, ...]

    async def play(self, group: SimulatedGroup) -> None:
        for node in group.machines(*self.members):
            node.sleep()


@dataclass(frozen=True)
class ShutDown:
    members: tuple[int, ...]

    async def play(self, group: SimulatedGroup) -> None:
        for node in group.machines(*self.members):
            await node.stop()


@dataclass(frozen=True)
class PowerCut:
    members: tuple[int, ...]

    async def play(self, group: SimulatedGroup) -> None:
        for node in group.machines(*self.members):
            node.lose_power()


@dataclass(frozen=True)
class Partition:
    """Cut each of two sets of members off from all others, and mend all other links."""

    side: tuple[int, ...] = ()
    other_side: tuple[int, ...] = ()

    async def play(self, group: SimulatedGroup) -> None:
        group.sides = self.side, self.other_side
        group.update_links()


@dataclass(frozen=True)
class Join:
    """Start a later member, which registers with a multiple of the minimum bond."""

    member: int
    bonds: int = 1
    at_checkpoint: bool = False

    async def play(self, group: SimulatedGroup) -> None:
        if group.machines(self.member):
            return
        node = Machine(group, self.member)
        node.bond_wei *= self.bonds
        node.options = StartOptions(replays=not self.at_checkpoint)
        group.update_links()
        await node.start()
        say(node.peer, "starts at block", node.engine.start_block, node.lines)


@dataclass(frozen=True)
class Leave:
    """Unbond a member. Its machine stays in the story, because finality may still need its votes."""

    member: int

    async def play(self, group: SimulatedGroup) -> None:
        for node in group.awake(self.member):
            node.process.serve(errands.leave(node))


@dataclass(frozen=True)
class Work:
    """Pay a member for as much work as so many minimum bonds cover. It counts as weight for a day."""

    member: int
    bonds: int = 1

    async def play(self, group: SimulatedGroup) -> None:
        for node in group.awake(self.member):
            node.process.serve(errands.earn(node, self.bonds * COVERED_FUEL))


@dataclass(frozen=True)
class Laptop:
    """Open a job from a light client on a member's side of the partition, if an active founder is there."""

    beside: int
    name: str = "laptop"
    """A laptop remembers the checkpoint of its last job."""
    reaches_all: bool = False
    """Whether it also reaches the other sides, whose branches differ."""

    async def play(self, group: SimulatedGroup) -> None:
        for host in group.awake(self.beside):
            awake = [node for node in group.nodes if node.is_awake]
            reached = [node for node in awake if self.reaches_all or group.are_linked(host, node)]
            # A founder that unbonds keeps its weight for only two more epochs.
            if any(node.is_founder and node.weight() and not node.wants_to_leave for node in reached):
                await self._open_job(group, reached)

    async def _open_job(self, group: SimulatedGroup, reached: list[Machine]) -> None:
        group.light.cut = {
            frozenset((self.name, node.light_id)) for node in group.nodes if node not in reached
        }
        group.warnings.clear()
        result = await group.new_process(self.name).run(group.laptop_job(self.name))
        say("the laptop's job:", result, group.warnings)
        group.world.require(result == "opened", LAPTOP, result)


@dataclass(frozen=True)
class BackUp:
    """Shut a machine down, and copy its folder."""

    member: int

    async def play(self, group: SimulatedGroup) -> None:
        for node in group.machines(self.member):
            await node.stop()
            shutil.rmtree(node.backup, ignore_errors=True)
            shutil.copytree(node.folder, node.backup)


@dataclass(frozen=True)
class Restore:
    """Shut a machine down, and replace its folder with its backup. Without one, only its keys remain."""

    member: int
    from_keys: bool = False
    at_checkpoint: bool = False
    """How a machine without a folder gets the chain."""

    async def play(self, group: SimulatedGroup) -> None:
        for node in group.machines(self.member):
            await node.stop()
            shutil.rmtree(node.folder)
            if node.backup.exists() and not self.from_keys:
                shutil.copytree(node.backup, node.folder)
            else:
                node.options = StartOptions(replays=not self.at_checkpoint)
            node.restored_epoch = group.epoch


@dataclass(frozen=True)
class GuidedRestore(Restore):
    """Restore a machine and start it, within the limits that the guide sets."""

    async def play(self, group: SimulatedGroup) -> None:
        for node in group.machines(self.member):
            if waiting := [each.peer for each in group.nodes if each is not node and each.awaits_first_vote]:
                say("one at a time:", waiting, "has not voted since its restore")
                return
            # Such a witness would vouch for a source below a forgotten one, which costs the bond.
            has_false_witness = any(each.has_missed_justification for each in group.nodes if each is not node)
            needs_everybody = has_false_witness or node.address in group.majority_holders
            if needs_everybody:
                say("witnesses would not suffice, so all machines meet")
                await _gather(group)
            await super().play(group)
            await node.start()
            say(node.peer, "is restored")
            if needs_everybody:
                await _gather(group)


async def _gather(group: SimulatedGroup) -> None:
    await Partition().play(group)
    await Start(tuple(node.number for node in group.nodes)).play(group)
    await check_finality(group)
