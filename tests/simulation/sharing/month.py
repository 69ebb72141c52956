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
from dataclasses import replace
from random import Random

from tests.native.fake_miners import GIB, now
from tests.simulation.sharing.figures import Figures
from tests.simulation.sharing.lab import DAY, HOUR, QUICK, Pace, SharedLab, shared_lab
from tests.virtual_time import run_virtually

SERVERS = (16, 16, 8, 8, 6, 4, 4, 4, 2, 2)
DESKTOPS = (8, 8, 6, 4, 4, 4, 4, 2, 2, 2)
"""The cores of the machines that stay on, and of those that are off at night."""
OWNERS = {2: "ada", 10: "ben", 12: "cleo"}
COMMANDS = {"blast": range(0, 20, 2), "matlab": (5, 8, 11)}
"""The machines that have a command, by their index. All have ``sleep``."""
FAILING = 4
"""The index of the machine that fails every call: a server that has ``blast``."""
SOFTWARE = (
    ("sleep", ("sleep",)),
    ("matlab", ("sleep",)),
    ("sleep", ("sleep",) * 16 + ("blast",) * 3 + ("matlab",)),
    ("blast", ("blast",)),
)
"""The equally likely kinds of sweep: the first call's command, and those from which the others draw."""
CALL_SECONDS = {
    "ada": (1, DAY),
    "ben": (20 * 60, 4 * HOUR),
    "cleo": (HOUR, 8 * HOUR),
    "dev": (6 * HOUR, DAY),
    "eva": (60, 12 * HOUR),
}
"""The lengths of a user's calls are uniform on a logarithmic scale between these."""
SWEEP_CORE_HOURS = (200, 1_200)


async def nights(leave, come_back, dice: Random) -> None:
    """Be away for about twelve hours a day. The clock starts in the morning."""
    for day in itertools.count():
        await asyncio.sleep(day * DAY + dice.uniform(11, 13) * HOUR - now())
        await leave()
        await asyncio.sleep(dice.uniform(11, 13) * HOUR)
        await come_back()


def limit_for(seconds: float, dice: Random) -> int:
    return math.ceil(seconds * dice.uniform(2, 10))


async def sweeps(lab: SharedLab, user: str, dice: Random) -> None:
    shortest, longest = CALL_SECONDS[user]
    while True:
        await asyncio.sleep(dice.uniform(0, 16 * HOUR))
        job = lab.job(user, retries=1)
        command, later = dice.choice(SOFTWARE)
        left = dice.uniform(*SWEEP_CORE_HOURS) * HOUR
        while left > 0:
            seconds = math.exp(dice.uniform(math.log(shortest), math.log(longest)))
            job.submit(seconds, limit=limit_for(seconds, dice), command=command)
            command = dice.choice(later)
            left -= seconds
        await job.finish()


async def large_calls(lab: SharedLab, dice: Random) -> None:
    while True:
        await asyncio.sleep(dice.uniform(0.5, 1.5) * DAY)
        job = lab.job(dice.choice(list(CALL_SECONDS)), retries=1)
        seconds = dice.uniform(0.5, 3) * HOUR
        job.submit(seconds, cores=max(SERVERS), limit=limit_for(seconds, dice))
        await job.finish()


async def simulate(days: float, seed: int, pace: Pace = QUICK) -> list[str]:
    async with shared_lab(pace, days * DAY + HOUR) as lab:
        for index, cores in enumerate(SERVERS + DESKTOPS):
            dice = Random(f"{seed} {index}")
            memory = cores * dice.choice((2, 4, 8)) * GIB
            commands = {name for name, places in COMMANDS.items() if index in places}
            machine = await lab.machine(
                cores, memory=memory, owner=OWNERS.get(index), commands=commands, fails=index == FAILING
            )
            habits = (
                (machine.stop, machine.start),
                (machine.suspend, machine.resume),
                (machine.rest, machine.work),
            )
            if index >= len(SERVERS):
                lab.spawn(nights(*habits[index % len(habits)], dice))
        for user in CALL_SECONDS:
            lab.spawn(sweeps(lab, user, Random(f"{seed} {user}")))
        lab.spawn(large_calls(lab, Random(seed)))
        figures = Figures(lab)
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
