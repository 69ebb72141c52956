"""Storms of a native service: its owner's commands meet the faults of hosts, the network and the chain."""

import random

from tests.simulation.kernel.storms import Scenario
from tests.simulation.services import commands as c
from tests.simulation.services import faults as f
from tests.simulation.services.story import play
from tests.simulation.services.variants import VARIANTS

SECONDS = 1, 4, 12, 25
"""Around the 10 s after which hosts drop a member, and after which a command takes a host for silent."""
HOSTS = "leader", "leader", "second", "third"
HOST_STEPS = "write", "write", "request", "response", "transaction"
MOMENTS = {
    c.Deploy: ("GetStatus", "Offer", "Install", "GetService"),
    c.Rollback: ("GetStatus", "Install"),
    c.Exec: ("GetStatus", "Exec", "Exec"),
    c.Backup: ("GetStatus", "TakeCopy", "GetChunks", "write"),
    c.Restore: ("GetStatus", "TakeCopy", "GetChunks", "write", "transaction", "receipt", "Install"),
    c.Close: (
        "GetStatus",
        "TakeCopy",
        "TakeCopy",
        "GetChunks",
        "write",
        "transaction",
        "transaction",
        "receipt",
    ),
    c.TopUp: ("transaction", "receipt"),
    c.Status: ("GetStatus", "GetService"),
}
"""The kinds of step in each command, at which faults are aimed."""


class Storm:
    """Draws one story. It enables only a few kinds of command and fault, so that these meet often."""

    def __init__(self, dice: random.Random) -> None:
        self.dice = dice
        self.victim = dice.choice(HOSTS)
        commands = [self.deploy] * 3 + [
            self.broken_deploy,
            c.Rollback,
            c.Exec,
            c.Exec,
            c.Backup,
            c.TopUp,
            c.Status,
        ]
        self.commands = dice.sample(commands, dice.randint(1, 3))
        self.host_faults = dice.sample(self.all_host_faults(), dice.randint(1, 2))
        self.other_faults = dice.sample(self.all_other_faults(), dice.randint(1, 2))

    def story(self) -> list:
        dice = self.dice
        commands = [dice.choice(self.commands)() for _ in range(dice.choice((0, 0, 1, 2, 3)))]
        force = dice.random() < 0.2
        if (ending := dice.random()) < 0.5:
            commands.append(c.Close(force))
        elif ending < 0.7:
            commands.insert(dice.randint(0, len(commands)), c.Backup())
            commands.append(c.Restore(force))
        if not commands or dice.random() < 0.15:
            commands.append(dice.choice((self.deploy, c.Restore, c.Close))())
        return [f.Pause(3), *(step for command in commands for step in self.episode(command))]

    def episode(self, command) -> list:
        """Return a command, after the faults that precede it and those that wait for its steps."""
        dice = self.dice
        steps = []
        if dice.random() < 0.5:
            fault = dice.choice(self.host_faults)()
            if dice.random() < 0.3:
                fault = f.Before(self.host(), dice.choice(HOST_STEPS), dice.randrange(8), fault)
            steps += fault, f.Pause(dice.choice((0, 3, 9, 16)))
        elif dice.random() < 0.1:
            steps += f.SkipHours(2), f.Pause(3)
        kind = dice.choice(MOMENTS[type(command)])
        skipped = dice.choice((0, 0, 0, 1, 3, 7)) if kind.startswith("Get") else dice.choice((0, 0, 1))
        for faults, share in ((self.host_faults, 0.4), (self.other_faults, 0.7)):
            if dice.random() < share:
                steps.append(f.Before("laptop", kind, skipped, dice.choice(faults)()))
        return [*steps, command]

    def deploy(self) -> c.Deploy:
        return c.Deploy(self.dice.choice((None, None, "owner", "owner", "members", "public")))

    def broken_deploy(self) -> c.Deploy:
        return c.Deploy(self.deploy().visitors, is_broken=True)

    def host(self) -> str:
        return self.victim if self.dice.random() < 0.7 else self.dice.choice(HOSTS)

    def seconds(self) -> int:
        return self.dice.choice(SECONDS)

    def all_host_faults(self) -> list:
        dice = self.dice
        return [
            lambda: f.Restart(self.host(), 0),
            lambda: f.Restart(self.host(), self.seconds(), is_clean=dice.random() < 0.3),
            lambda: f.Stall(self.host(), self.seconds()),
            lambda: f.Cut(self.host(), self.seconds()),
            lambda: f.Isolate(self.host(), dice.choice((6, 15, 60, 60)), sees_chain=dice.random() < 0.6),
            lambda: f.LoseAnswers(self.host(), dice.choice((0.2, 1)), self.seconds()),
            lambda: f.FillDisk(self.host(), self.seconds()),
            lambda: f.SetClock(self.host(), dice.choice((-14, 14))),
            lambda: f.LoseHost(self.host(), "dead"),
            lambda: f.LoseHost(
                self.host(), dice.choice(("full", "full", "expelled", "expelled", "unwilling"))
            ),
            lambda: dice.choice((f.CrashServer(), f.Load(8))),
        ]

    def all_other_faults(self) -> list:
        dice = self.dice
        return [
            lambda: f.Abort(is_clean=dice.random() < 0.4),
            lambda: dice.choice((f.Cut, f.Stall, f.FillDisk))("laptop", self.seconds()),
            lambda: f.ReachOnly(dice.choice((None, "third", "third", self.host())), self.seconds()),
            lambda: f.Delay("laptop", dice.choice((2, 11, 11)), dice.choice((1, 1, 12))),
            lambda: f.LoseAnswers("laptop", dice.choice((0.2, 1)), dice.choice((1, 2, 12))),
            lambda: f.Reorganise(dice.randint(1, 5)),
            lambda: dice.choice((f.Congest, f.Congest, f.StallFinality))(self.seconds()),
        ]


SCENARIO = Scenario(lambda dice: Storm(dice).story(), play, VARIANTS)
