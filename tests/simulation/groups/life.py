"""Draws a group's life: a few nights, weekends and accidents, with its people's business in between."""

import random

from tests.simulation.groups.machines import DAY, MEMBERS_MAX
from tests.simulation.groups.steps import (
    BackUp,
    Founders,
    GuidedRestore,
    Join,
    Laptop,
    Leave,
    Partition,
    PowerCut,
    ShutDown,
    Sleep,
    Start,
    Wait,
    Work,
)

LONG = DAY + 5
"""Epochs after which a part of the group could finalise alone, if time replaced the voters."""


def draw(dice: random.Random) -> list:
    return _Calendar(dice).fill()


class _Calendar:
    def __init__(self, dice: random.Random) -> None:
        self._dice = dice
        # Small groups are cheap, and most faults need no large one.
        self._size = dice.choice((2, 2, 2, 3, 3, 3, 3, 3, 4, 4, 4, 5, MEMBERS_MAX))
        founders = max(1, self._size - dice.choice((0, 0, 1, 1, 2)))
        self._members = tuple(range(founders))
        # Equal grants give exact halves, and a large one gives a quorum.
        choices = dice.choice(((10,), (10,), (10, 11, 12, 13, 14), (10, 14, 30)))
        grants = tuple(dice.choice(choices) for _ in self._members)
        pruning = tuple(number for number in range(self._size) if dice.random() < 0.7)
        self._steps = [Founders(grants, pruning, dice.choice((2, 4, 64)))]

    def fill(self) -> list:
        self._spend(self._dice.uniform(2, 4), self._members)
        events = self._night, self._weekend, self._partition, self._partition, self._power_cut
        chosen = self._dice.choices(events, k=self._dice.choice((1, 1, 2)))
        chosen.insert(self._dice.randint(0, len(chosen)), self._lost_disk)
        for event in chosen:
            event()
        while len(self._members) < self._size:
            self._join()
        return self._steps

    # ------------------------------------------------------------ events

    def _night(self) -> None:
        """All go home, except perhaps for a server. Office hours take a third of a day."""
        servers = self._some(0, 1)
        for _ in range(self._dice.randint(1, 2)):
            self._go_home(servers)
            self._spend(DAY * 2 / 3, servers)
            self._arrive()
            self._spend(DAY / 3, self._members)

    def _weekend(self) -> None:
        servers = self._some(0 if self._dice.random() < 0.3 else 1, 2)
        self._go_home(servers)
        self._spend(self._dice.uniform(LONG, 2.7 * DAY), servers)
        if self._dice.random() < 0.5:
            # The others return before their link to the servers does.
            self._steps.append(Partition(servers))
        self._arrive()
        self._spend(self._dice.uniform(0, 5), self._members)
        self._perhaps_heal()

    def _partition(self) -> None:
        other_side = self._some(1, 1) if self._dice.random() < 0.2 else ()
        self._steps.append(Partition(self._some(1, len(self._members) // 2), other_side))
        self._spend(self._dice.choice((1, 3, DAY, LONG, LONG)) + self._dice.random(), self._members)
        self._perhaps_heal()

    def _power_cut(self) -> None:
        struck = self._dice.choice((self._members, self._some(1, MEMBERS_MAX)))
        spared = tuple(number for number in self._members if number not in struck)
        self._steps.append(PowerCut(struck))
        self._spend(self._dice.uniform(0, DAY if spared else 3 * DAY), spared)
        self._arrive()
        self._spend(self._dice.uniform(0, 3), self._members)

    def _lost_disk(self) -> None:
        """A member is restored after some others were away. Mostly, it then meets just those."""
        dice = self._dice
        # Only other members can remember what a lost disk held.
        if len(self._members) == 1:
            self._join()
            self._wait(3)
        member = dice.choice(self._members)
        others = [number for number in self._members if number != member]
        count = dice.randint(1, len(self._members) // 2)
        away = tuple(sorted(dice.sample(others, count)))
        stayed = tuple(number for number in others if number not in away)
        from_keys = dice.random() < 0.5
        if not from_keys:
            self._steps += [BackUp(member), Start((member,))]
            self._wait(dice.choice((0, 0, 3)) + dice.random())
        self._steps.append(dice.choice((Sleep, ShutDown, Partition))(away))
        self._spend(dice.choice((3, LONG, LONG + 3, LONG + 3)), (member, *stayed))
        if dice.random() < 0.8:
            self._steps += [
                ShutDown((member,)),
                dice.choice((Sleep, ShutDown))(stayed),
                Partition(),
                Start(away),
            ]
        self._steps.append(GuidedRestore(member, from_keys, at_checkpoint=dice.random() < 0.5))
        self._wait(dice.choice((2, LONG, LONG + 3, LONG + 3)))
        self._arrive()
        self._wait(dice.uniform(0, 3))

    # ------------------------------------------------------------ their parts

    def _some(self, least: int, most: int) -> tuple[int, ...]:
        """Return some members, and not all unless `least` demands it."""
        count = self._dice.randint(least, max(least, min(most, len(self._members) - 1)))
        return tuple(sorted(self._dice.sample(self._members, count)))

    def _go_home(self, servers: tuple[int, ...]) -> None:
        for number in self._members:
            if number not in servers:
                self._steps.append(self._dice.choice((Sleep, Sleep, ShutDown))((number,)))

    def _arrive(self) -> None:
        """Start the machines at two different times. The late ones sometimes stay away."""
        self._steps.append(Start(self._some(1, MEMBERS_MAX)))
        self._wait(self._dice.random())
        if self._dice.random() < 0.8:
            self._steps.append(Start(self._members))

    def _perhaps_heal(self) -> None:
        if self._dice.random() < 0.6:
            self._steps.append(Partition())
            self._wait(self._dice.uniform(0, 3))

    def _spend(self, epochs: float, present: tuple[int, ...]) -> None:
        """Let time pass, with some business of the members that are present."""
        dice = self._dice
        before = dice.uniform(0, epochs)
        self._wait(before)
        if present and dice.random() < 0.35:
            self._steps.append(Work(dice.choice(present), dice.choice((1, 8))))
        if present and dice.random() < 0.06:
            self._steps.append(Leave(dice.choice(present)))
        self._wait(epochs - before)
        if present and len(self._members) < self._size and dice.random() < 0.6:
            self._join()
        if present and dice.random() < 0.3:
            beside = dice.choice(present)
            laptops = Laptop(beside), Laptop(beside, reaches_all=True), Laptop(beside, "other")
            self._steps.append(dice.choice(laptops))

    def _join(self) -> None:
        number = len(self._members)
        self._members += (number,)
        bonds = self._dice.choice((1, 3, 8))
        self._steps.append(Join(number, bonds, at_checkpoint=self._dice.random() < 0.6))
        if self._dice.random() < 0.6:
            self._steps.append(Work(number, bonds))
        self._wait(self._dice.uniform(0, 3))

    def _wait(self, epochs: float) -> None:
        if isinstance(self._steps[-1], Wait):
            epochs += self._steps.pop().epochs
        self._steps.append(Wait(round(epochs, 2)))
