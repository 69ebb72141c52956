"""Invented patients with one planted rare case, and the honest scripts that researchers write about them."""

import csv
import json
import random
import re
import textwrap
import warnings
from datetime import date, timedelta
from pathlib import Path

from noria.work.carried.script_results_guest import plain

PRELUDE = """\
import csv, json, math, statistics
from collections import Counter, defaultdict
import numpy as np
import pandas as pd

def main({parameters}):
"""
PANDAS = "df = pd.read_csv(PATH)\n"
CSV = "with open(PATH) as file:\n    rows = list(csv.DictReader(file))\n"
ARGUMENTS = {"code": "E75.2", "common": "I10", "oldest": 100, "min_age": 65, "min_visits": 3}


def invent(path, seed, size):
    """Write `size` patients. Only one has a rare diagnosis, postcode and note, and the extreme values."""
    chance = random.Random(seed)
    rows = []
    for number in range(size):
        age = chance.randint(18, 90)
        sex = chance.choice("FM")
        syllables = chance.choices(["ka", "lo", "mi", "ren", "tu", "bas", "ol", "vi"], k=7)
        rows.append(
            {
                "id": 100_000 + 7 * number,
                "name": f"{''.join(syllables[:3])} {''.join(syllables[3:])}".title(),
                "born": date(2024 - age, 1, 1) + timedelta(chance.randrange(365)),
                "admitted": date(2019, 1, 1) + timedelta(chance.randrange(1461)),
                "age": age,
                "sex": sex,
                "region": chance.choice(["North", "North East", "South"]),
                "zip": chance.choice([10115, 20095, 50667, 80331]),
                "diagnosis": chance.choice(["I10", "E11.9", "J45", "Type 2 diabetes"]),
                "stage": chance.randint(1, 4),
                "weight": round(chance.gauss(70 if sex == "F" else 82, 11), 1),
                "cholesterol": round(chance.gauss(5.2, 0.9), 1),
                "pressure": round(chance.gauss(110 + age / 3, 14)),
                "visits": min(int(chance.expovariate(0.25)), 30),
                "smoker": chance.choice(["yes", "no", "no"]),
                "died": int(chance.random() < 0.2 + age / 400),
                "lab": round(chance.uniform(1, 9), 2),
                "note": chance.choice(["", "stable", "follow up"]),
            }
        )
    chance.choice(rows).update(
        born=date(1921, 3, chance.randint(2, 28)),
        age=103,
        zip=chance.randint(60_001, 69_999),
        diagnosis="E75.2",
        weight=chance.randint(170, 199) + chance.randint(1, 9) / 10,
        lab=chance.choice(["haemolysed", "7,25", "<0.05"]),
        note="Lives with her sister above the bakery in Mill Lane, and was seen at home after a fall in May",
    )
    with path.open("w", newline="") as file:
        table = csv.DictWriter(file, list(rows[0]))
        table.writeheader()
        table.writerows(rows)


def run(body, path, reading=None):
    """Return the last line's value as the sandbox converts it, the script and its arguments."""
    *steps, last = body.split("\n")
    if reading is None:
        reading = CSV if "rows" in body.replace("iterrows", "").replace('"rows"', "") else PANDAS
    text = reading + "\n".join([*steps, last if "return " in last else f"return {last}"])
    arguments = {name: value for name, value in ARGUMENTS.items() if f"${name}" in text}
    script = PRELUDE.format(parameters=", ".join(arguments)) + textwrap.indent(
        re.sub(r"\$(?=[a-z])", "", text), "    "
    )
    names = {"PATH": path}
    exec(script, names)
    with warnings.catch_warnings(action="ignore"):
        value = plain(names["main"](**arguments))
    value = json.loads(json.dumps(value, default=date_text), parse_constant=lambda _: None)
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode(), script.encode(), arguments


def date_text(value):
    return value.isoformat()


def scripts(name):
    """Return the scripts of a file, each under its heading. A line that begins with a bar continues one."""
    found = []
    for line in Path(__file__).with_name(name).read_text().splitlines():
        if line.startswith("# "):
            kind = line[2:]
        elif line.startswith("| "):
            found[-1] = kind, f"{found[-1][1]}\n{line[2:]}"
        elif line:
            found.append((kind, line))
    return found
