"""The script that each hospital approves: a sum for the mean, and counts for the regression.

It takes no arguments, so an approval lets exactly one result leave.
"""

import csv
from collections import Counter
from itertools import product
from pathlib import Path

SMALLEST_GROUP = 10
GROUPS = list(product(("under 50", "50 to 69", "70 and over"), ("F", "M"), ("smoker", "non-smoker")))


def group_of(row):
    age = int(row["age"])
    band = "under 50" if age < 50 else "50 to 69" if age < 70 else "70 and over"
    return band, row["sex"], {"1": "smoker", "0": "non-smoker"}[row["smoker"]]


def main():
    with Path("patients.csv").open(newline="", encoding="utf-8") as file:
        rows = list(csv.DictReader(file))
    counts = Counter((group_of(row), row["heart_attack"]) for row in rows)
    table = {", ".join(group): [counts[group, "0"], counts[group, "1"]] for group in GROUPS}
    if sum(map(sum, table.values())) != len(rows):
        raise ValueError("a record has a missing or unknown code")
    # Hiding only the small count would not do: the total would give it away.
    if min(map(min, table.values())) < SMALLEST_GROUP:
        return "a group is too small"
    return {"patients": len(rows), "pressure_sum": sum(int(row["pressure"]) for row in rows), "groups": table}
