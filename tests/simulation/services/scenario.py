"""Storms of a native service: its owner's commands meet the faults of hosts, the network and the chain."""

import random
from collections.abc import Callable

from tests.simulation.kernel.storms import Scenario
from tests.simulation.services import commands as c
from tests.simulation.services import faults as f
from tests.simulation.services.story import InSandbox, play
from tests.simulation.services.variants import VARIANTS

SANDBOX_SHARE = 0.1
SECONDS = 1, 4, 12, 25
"""Around the 10 s after which hosts drop a member, and after which a command takes a host for silent."""
HOSTS = "leader", "leader", "leader", "second", "third"
HOST_STEPS = "write", "write", "request", "response", "transaction"
ENDING = "GetStatus", "TakeCopy", "TakeCopy", "GetChunks", "write", "transaction", "transaction", "receipt"
MOMENTS = {
    c.Deploy: ("GetStatus", "Offer", "Install", "GetService"),
    c.Rollback: ("GetStatus", "Install"),
    c.Exec: ("GetStatus", "Exec", "Exec"),
    c.Backup: ("GetStatus", "TakeCopy", "GetChunks", "write"),
    c.Restore: (*ENDING, "Install"),
    c.Close: ENDING,
    c.TopUp: ("transaction", "receipt"),
    c.Status: ("GetStatus", "GetService"),
}
"""The kinds of step in each command, at which faults are aimed."""


class Storm:
    """Draws one story. It enables only a few kinds of command and fault, so that these meet often.

    Independent draws would hardly ever bring three things together, so a story has one of three shapes.
    """

    def __init__(self, dice: random.Random) -> None:
        self._dice = dice
        self._victim = dice.choice(HOSTS)
        commands = [self._deploy] * 3 + [c.Exec] * 2 + [self._break, c.Rollback, c.Backup, c.TopUp, c.Status]
        self._commands = dice.sample(commands, dice.randint(1, 3))
        self._host_faults = dice.sample(self._all_host_faults(), dice.randint(1, 2))
        self._other_faults = dice.sample(self._all_other_faults(), dice.randint(1, 2))

    def story(self) -> list:
        [shape] = self._dice.choices((self._mixture, self._race, self._split), weights=(5, 4, 1))
        # Visitors first write something that has no copy.
        steps = [f.Pause(3), *shape()]
        return [InSandbox(), *steps] if self._dice.random() < SANDBOX_SHARE else steps

    # ------------------------------------------------------------ shapes

    def _mixture(self) -> list:
        """Some commands, each after a fault and with others between its steps."""
        dice = self._dice
        commands = [dice.choice(self._commands)() for _ in range(dice.choice((0, 1, 1, 2, 3)))]
        if not commands or dice.random() < 0.5:
            commands += self._ending()
            if dice.random() < 0.2:
                commands.append(dice.choice((self._deploy, c.Restore, c.Close))())
        steps = []
        for command in commands:
            steps += self._prelude()
            moment = self._moment(command)
            for faults, share in ((self._host_faults, 0.3), (self._other_faults, 0.8)):
                if dice.random() < share:
                    steps.append(f.Before("laptop", *moment, dice.choice(faults)()))
            steps.append(command)
        return steps

    def _race(self) -> list:
        """A host fails at one step of a command, which is held up there until the failure has its effects."""
        dice = self._dice
        *steps, command = self._ending() if dice.random() < 0.75 else [dice.choice(self._commands)()]
        kind, skipped = self._moment(command)
        seconds = dice.choice(SECONDS[1:])
        holds = [f.Stall("laptop", seconds), dice.choice(self._other_faults)()]
        if kind == "transaction":
            holds += [f.Congest(seconds)] * 2
        failure, hold = dice.choice(self._host_faults)(), dice.choice(holds)
        if dice.random() < 0.3:
            # Of all failures, a restart has its effects soonest.
            failure = f.Restart(self._host(), 0)
        return [*steps, *(f.Before("laptop", kind, skipped, each) for each in (failure, hold)), command]

    def _split(self) -> list:
        """One host falls behind while the owner changes the service. Then only that one answers."""
        dice = self._dice
        isolation = f.Isolate(self._host(), 120, sees_chain=dice.random() < 0.6)
        change = dice.choice((c.Deploy("owner"), c.Deploy("owner"), c.Exec()))
        *steps, command = dice.choice(
            ([c.Deploy()], [c.Deploy()], [c.Rollback()], [c.Backup()], self._ending())
        )
        moment = ("GetStatus", 0) if dice.random() < 0.6 else self._moment(command)
        lone = f.Before("laptop", *moment, f.ReachOnly("third", self._seconds()))
        return [*steps, isolation, f.Pause(12), change, lone, command]

    # ------------------------------------------------------------ parts

    def _ending(self) -> list:
        force = self._dice.random() < 0.2
        return [c.Close(force)] if self._dice.random() < 0.7 else [c.Backup(), c.Restore(force)]

    def _prelude(self) -> list:
        dice = self._dice
        if dice.random() < 0.4:
            return [f.SkipHours(2), f.Pause(3)] if dice.random() < 0.1 else []
        fault = dice.choice(self._host_faults)()
        if dice.random() < 0.3:
            fault = f.Before(self._host(), dice.choice(HOST_STEPS), dice.randrange(8), fault)
        return [fault, f.Pause(dice.choice((0, 3, 9, 16)))]

    def _moment(self, command) -> tuple[str, int]:
        """Return a kind of step, and how many to skip. A question goes to each host, and is repeated."""
        kind = self._dice.choice(MOMENTS[type(command)])
        return kind, self._dice.choice((0, 0, 0, 1, 3, 7) if kind.startswith("Get") else (0, 0, 0, 1))

    def _deploy(self) -> c.Deploy:
        return c.Deploy(self._dice.choice((None, None, "owner", "owner", "members", "public")))

    def _break(self) -> c.Deploy:
        return c.Deploy(self._deploy().visitors, is_broken=True)

    def _host(self) -> str:
        return self._victim if self._dice.random() < 0.7 else self._dice.choice(HOSTS)

    def _seconds(self) -> int:
        return self._dice.choice(SECONDS)

    def _all_host_faults(self) -> list[Callable[[], f.Fault]]:
        dice = self._dice
        return [
            lambda: f.Restart(self._host(), 0),
            lambda: f.Restart(self._host(), 1),
            lambda: f.Restart(self._host(), self._seconds(), is_clean=dice.random() < 0.4),
            lambda: f.Stall(self._host(), self._seconds()),
            lambda: f.Cut(self._host(), self._seconds()),
            lambda: f.Isolate(self._host(), dice.choice((6, 15, 60)), sees_chain=dice.random() < 0.6),
            lambda: f.LoseAnswers(self._host(), dice.choice((0.2, 1)), self._seconds()),
            lambda: f.FillDisk(self._host(), self._seconds()),
            lambda: f.LoseHost(self._host(), "dead"),
            lambda: f.LoseHost(self._host(), "full"),
            lambda: f.LoseHost(self._host(), dice.choice(("expelled", "expelled", "unwilling"))),
            lambda: dice.choice(
                (f.CrashServer(), f.Load(8), f.SetClock(self._host(), dice.choice((-14, 14))))
            ),
        ]

    def _all_other_faults(self) -> list[Callable[[], f.Fault]]:
        dice = self._dice
        return [
            lambda: f.Abort(is_clean=dice.random() < 0.4),
            lambda: dice.choice((f.Cut, f.Stall, f.FillDisk))("laptop", self._seconds()),
            lambda: f.ReachOnly(dice.choice((None, None, self._host())), self._seconds()),
            lambda: f.Delay("laptop", dice.choice((2, 11, 11)), dice.choice((1, 1, 12))),
            lambda: f.LoseAnswers("laptop", dice.choice((0.2, 1, 1)), dice.choice((1, 2, 12))),
            lambda: f.Reorganise(dice.randint(1, 5)),
            lambda: dice.choice((f.Congest, f.StallFinality))(self._seconds()),
        ]


SCENARIO = Scenario(lambda dice: Storm(dice).story(), play, VARIANTS)
