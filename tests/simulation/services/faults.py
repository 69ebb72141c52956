"""What can go wrong, as steps of a story. A fault takes no time: it begins, and ends by itself.

`who` is ``laptop`` or one of the hosts' `ROLES`.
"""

import asyncio
from dataclasses import dataclass

from noria.hosting.hub.money import HOUR
from tests.simulation.kernel.processes import PROCESSES, Computer
from tests.simulation.kernel.trace import say
from tests.simulation.services.stage import Stage


class Fault:
    async def play(self, stage: Stage) -> None:
        stage.is_calm = False
        self.strike(stage)

    def strike(self, stage: Stage) -> None:
        raise NotImplementedError


@dataclass(frozen=True)
class Pause:
    seconds: float

    async def play(self, stage: Stage) -> None:
        await asyncio.sleep(self.seconds)


@dataclass(frozen=True)
class Before(Fault):
    """Strikes before a step of a host or of the next command: the one of this `kind` after `skipped` others.

    `Process.before_step` lists the kinds. A command's request also has its message's name as a kind.
    """

    who: str
    kind: str
    skipped: int
    fault: Fault

    def strike(self, stage: Stage) -> None:
        stage.process(self.who).before_step(self.skipped, lambda: self.fault.strike(stage), self.kind)


# ------------------------------------------------------------ processes


@dataclass(frozen=True)
class Restart(Fault):
    """A host's node is killed or shuts down, and starts again after some seconds."""

    who: str
    seconds: float
    is_clean: bool = False

    def strike(self, stage: Stage) -> None:
        group = stage.group
        number = group.number_of(self.who)

        async def restart() -> None:
            if self.is_clean:
                await group.shut_down(number)
            await asyncio.sleep(self.seconds)
            group.start(number)

        if not self.is_clean:
            group.miners[number].process.kill()
        group.process.serve(restart())


@dataclass(frozen=True)
class Stall(Fault):
    who: str
    seconds: float

    def strike(self, stage: Stage) -> None:
        stage.process(self.who).stall(self.seconds)


@dataclass(frozen=True)
class Abort(Fault):
    """The running command is killed, or gets Ctrl-C."""

    is_clean: bool = False

    def strike(self, stage: Stage) -> None:
        if self.is_clean:
            stage.laptop.interrupt()
        else:
            stage.laptop.kill()


@dataclass(frozen=True)
class CrashServer(Fault):
    def strike(self, stage: Stage) -> None:
        for jail in stage.group.jails:
            if jail.has_server:
                jail.server.end(1)


@dataclass(frozen=True)
class Load(Fault):
    """From now on, the server keeps this many cores busy."""

    cores: float

    def strike(self, stage: Stage) -> None:
        stage.group.load(self.cores)


# ------------------------------------------------------------ the network


@dataclass(frozen=True)
class Cut(Fault):
    """A computer loses all its connections."""

    who: str
    seconds: float

    def strike(self, stage: Stage) -> None:
        stage.world.network.cut(stage.computer(self.who), self.seconds)


@dataclass(frozen=True)
class Isolate(Fault):
    """A host reaches no other host. The owner and the visitors still reach it, and perhaps the chain."""

    who: str
    seconds: float
    sees_chain: bool = True

    def strike(self, stage: Stage) -> None:
        others = _other_hosts(stage, self.who) + ([] if self.sees_chain else [None])
        stage.world.network.cut(stage.computer(self.who), self.seconds, others)


@dataclass(frozen=True)
class ReachOnly(Fault):
    """The laptop reaches the chain, but only this host, or none."""

    who: str | None
    seconds: float

    def strike(self, stage: Stage) -> None:
        stage.world.network.cut(stage.laptop.computer, self.seconds, _other_hosts(stage, self.who))


@dataclass(frozen=True)
class Delay(Fault):
    """For some seconds, each answer between a computer and the hosts is late `by` some more."""

    who: str
    by: float
    seconds: float

    def strike(self, stage: Stage) -> None:
        stage.world.network.delay(stage.computer(self.who), self.by, self.seconds, _other_hosts(stage, None))


@dataclass(frozen=True)
class LoseAnswers(Fault):
    who: str
    share: float
    seconds: float

    def strike(self, stage: Stage) -> None:
        stage.world.network.lose(stage.computer(self.who), self.share, self.seconds)


def _other_hosts(stage: Stage, spared: str | None) -> list[Computer]:
    computers = [miner.computer for miner in stage.group.miners]
    return [each for each in computers if spared is None or each is not stage.computer(spared)]


# ------------------------------------------------------------ the chain


@dataclass(frozen=True)
class Reorganise(Fault):
    depth: int

    def strike(self, stage: Stage) -> None:
        stage.world.chain.reorganise(self.depth)


@dataclass(frozen=True)
class Congest(Fault):
    seconds: float

    def strike(self, stage: Stage) -> None:
        stage.world.chain.congest(self.seconds)


@dataclass(frozen=True)
class StallFinality(Fault):
    seconds: float

    def strike(self, stage: Stage) -> None:
        stage.world.chain.stall_finality(self.seconds)


# ------------------------------------------------------------ disks and clocks


@dataclass(frozen=True)
class FillDisk(Fault):
    """For some seconds, each write fails."""

    who: str
    seconds: float

    def strike(self, stage: Stage) -> None:
        computer = stage.computer(self.who)
        say(computer.name, "has a full disk for", self.seconds, "s")
        computer.free_bytes = 0
        asyncio.get_running_loop().call_later(self.seconds, stage.group.free_disk, computer)


@dataclass(frozen=True)
class SetClock(Fault):
    """A computer's clock is wrong by some seconds. Hosting allows 30 between any two."""

    who: str
    seconds: float

    def strike(self, stage: Stage) -> None:
        computer = stage.computer(self.who)
        say(f"the clock of {computer.name} is wrong by {self.seconds} s")
        computer.clock_offset = Computer.clock_offset + self.seconds


@dataclass(frozen=True)
class SkipHours(Fault):
    """All clocks jump ahead, also that of the chain, so that hosts collect their rent."""

    hours: int

    def strike(self, stage: Stage) -> None:
        say(self.hours, "hours pass")
        for computer in {process.computer for process in PROCESSES.values()}:
            computer.clock_offset += self.hours * HOUR
        # This is the right time, to which the calm sets each clock.
        Computer.clock_offset += self.hours * HOUR


# ------------------------------------------------------------ the loss of a host


@dataclass(frozen=True)
class LoseHost(Fault):
    """A host suffers a `Loss`. A service need not outlast a second one."""

    who: str
    how: str

    def strike(self, stage: Stage) -> None:
        if stage.group.loss is None:
            stage.group.lose(stage.group.number_of(self.who), self.how)
