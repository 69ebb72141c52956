"""The share of patients from a given age on who had a heart attack."""

import csv
from pathlib import Path

SMALLEST_GROUP = 20  # A figure about fewer people could identify one of them.


def main(min_age):
    with Path("patients.csv").open(newline="", encoding="utf-8") as file:
        group = [int(row["heart_attack"]) for row in csv.DictReader(file) if int(row["age"]) >= min_age]
    if len(group) < SMALLEST_GROUP:
        return "too few patients"
    return {"patients": len(group), "percent": round(100 * sum(group) / len(group), 1)}
