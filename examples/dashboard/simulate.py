"""Simulate epidemics on the miners, and save them in results.csv for the dashboard."""

import csv
import random
import sys
from pathlib import Path

from noria import Executor, LocalExecutor

PEOPLE = 500
DAYS = 60
CONTACTS = (0.1, 0.15, 0.2, 0.3, 0.4, 0.6)
"""How many people a patient infects a day, while nobody is immune."""
RECOVERY = 0.125
SEEDS = range(4)


def epidemic(contacts, seed):
    """Return the number of patients on each day."""
    chance = random.Random(seed).random
    healthy = PEOPLE - 5
    patients = [5]
    while len(patients) < DAYS:
        risk = 1 - (1 - contacts / PEOPLE) ** patients[-1]
        infected = sum(chance() < risk for _ in range(healthy))
        recovered = sum(chance() < RECOVERY for _ in range(patients[-1]))
        healthy -= infected
        patients.append(patients[-1] + infected - recovered)
    return patients


def main():
    runs = [(contacts, seed) for contacts in CONTACTS for seed in SEEDS]
    with LocalExecutor() if "--local" in sys.argv else Executor("5 NOR") as executor:
        curves = list(executor.map(epidemic, *zip(*runs, strict=True)))
    with Path("results.csv").open("w", newline="") as file:
        table = csv.writer(file)
        table.writerow(["contacts", "seed", "day", "patients"])
        for run, curve in zip(runs, curves, strict=True):
            table.writerows([*run, day, patients] for day, patients in enumerate(curve))
    print(f"{len(runs)} epidemics are in results.csv")


if __name__ == "__main__":
    main()
