"""Simulate a lab's month, and print how well it was shared: ``python -m tests.simulation.sharing.month``.

Five users run one sweep after another with default settings, apart from ``retries=1`` and time limits that
are two to ten times too long. About once a day, one of them wants a whole machine. The machines have unequal
software, and one fails every call. The seed decides the work and the nights, but not the order of
simultaneous events. The module `lab` says what is real, and `figures` what is counted.
"""

import argparse
import asyncio
import gc
import itertools
import math
import time
from collections.abc import Container, Mapping
from dataclasses import dataclass, replace
from random import Random

from tests.native.fake_miners import GIB, now
from tests.simulation.sharing.figures import Figures
from tests.simulation.sharing.lab import DAY, HOUR, QUICK, Pace, SharedLab, shared_lab
from tests.virtual_time import run_virtually

SOFTWARE = (
    ("sleep", ("sleep",)),
    ("matlab", ("sleep",)),
    ("sleep", ("sleep",) * 16 + ("blast",) * 3 + ("matlab",)),
    ("blast", ("blast",)),
)
"""The equally likely kinds of sweep: the first call's command, and those from which the others draw."""


@dataclass(frozen=True, slots=True)
class Story:
    """A lab and its work. Machines are known by their index, in which the servers come first.

    Attributes
    ----------
    servers, desktops
        The cores of the machines that stay on, and of those that are off at night.
    commands, failing
        The machines that have a command beside ``sleep``, and the one that fails every call.
    call_seconds
        The lengths of a user's calls are uniform on a logarithmic scale between these.
    """

    servers: tuple[int, ...]
    desktops: tuple[int, ...]
    owners: Mapping[int, str]
    commands: Mapping[str, Container[int]]
    failing: int
    call_seconds: Mapping[str, tuple[float, float]]
    sweep_core_hours: tuple[float, float]


MONTH = Story(
    servers=(16, 16, 8, 8, 6, 4, 4, 4, 2, 2),
    desktops=(8, 8, 6, 4, 4, 4, 4, 2, 2, 2),
    owners={2: "ada", 10: "ben", 12: "cleo"},
    commands={"blast": range(0, 20, 2), "matlab": (5, 8, 11)},
    failing=4,
    call_seconds={
        "ada": (1, DAY),
        "ben": (20 * 60, 4 * HOUR),
        "cleo": (HOUR, 8 * HOUR),
        "dev": (6 * HOUR, DAY),
        "eva": (60, 12 * HOUR),
    },
    sweep_core_hours=(200, 1_200),
)


async def nights(leave, come_back, dice: Random) -> None:
    """Be away for about twelve hours a day. The clock starts in the morning."""
    for day in itertools.count():
        await asyncio.sleep(day * DAY + dice.uniform(11, 13) * HOUR - now())
        await leave()
        await asyncio.sleep(dice.uniform(11, 13) * HOUR)
        await come_back()


def limit_for(seconds: float, dice: Random) -> int:
    return math.ceil(seconds * dice.uniform(2, 10))


async def sweeps(lab: SharedLab, story: Story, user: str, dice: Random) -> None:
    shortest, longest = story.call_seconds[user]
    while True:
        await asyncio.sleep(dice.uniform(0, 16 * HOUR))
        job = lab.job(user, retries=1)
        command, later = dice.choice(SOFTWARE)
        left = dice.uniform(*story.sweep_core_hours) * HOUR
        while left > 0:
            seconds = math.exp(dice.uniform(math.log(shortest), math.log(longest)))
            job.submit(seconds, limit=limit_for(seconds, dice), command=command)
            command = dice.choice(later)
            left -= seconds
        await job.finish()


async def large_calls(lab: SharedLab, story: Story, dice: Random) -> None:
    while True:
        await asyncio.sleep(dice.uniform(0.5, 1.5) * DAY)
        job = lab.job(dice.choice(list(story.call_seconds)), retries=1)
        seconds = dice.uniform(0.5, 3) * HOUR
        job.submit(seconds, cores=max(story.servers), limit=limit_for(seconds, dice))
        await job.finish()


async def begin(lab: SharedLab, story: Story, seed: int) -> Figures:
    """Start the machines and the users, who go on until the lab closes."""
    for index, cores in enumerate(story.servers + story.desktops):
        dice = Random(f"{seed} {index}")
        machine = await lab.machine(
            cores,
            memory=cores * dice.choice((2, 4, 8)) * GIB,
            owner=story.owners.get(index),
            commands={name for name, places in story.commands.items() if index in places},
            fails=index == story.failing,
        )
        habits = (
            (machine.stop, machine.start),
            (machine.suspend, machine.resume),
            (machine.rest, machine.work),
        )
        if index >= len(story.servers):
            lab.spawn(nights(*habits[index % len(habits)], dice))
    for user in story.call_seconds:
        lab.spawn(sweeps(lab, story, user, Random(f"{seed} {user}")))
    lab.spawn(large_calls(lab, story, Random(seed)))
    return Figures(lab)


async def simulate(days: float, seed: int, pace: Pace = QUICK) -> list[str]:
    async with shared_lab(pace, days * DAY + HOUR) as lab:
        figures = await begin(lab, MONTH, seed)
        await asyncio.sleep(days * DAY)
        return figures.lines()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--days", type=float, default=30)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--tick", type=float, default=QUICK.tick_seconds, help="a job's tick in seconds")
    options = parser.parse_args()
    pace = replace(QUICK, tick_seconds=options.tick, client_head_seconds=options.tick)
    gc.set_threshold(100_000)
    print(*run_virtually(simulate(options.days, options.seed, pace)), sep="\n")
    print(f"{options.days:g} days took {time.process_time():.0f} s of processor time")


if __name__ == "__main__":
    main()
