"""Write the invented records of three hospitals, and the public sample that they share."""

import csv
import math
import random
from pathlib import Path

COLUMNS = ("record", "age", "sex", "smoker", "pressure", "heart_attack")
TABLES = {  # The rows and the share of smokers
    "north/patients.csv": (3000, 0.3),
    "south/patients.csv": (4500, 0.4),
    "west/patients.csv": (2500, 0.5),
    "sample.csv": (2500, 0.4),
}


def invent(name: str, rows: int, smokers: float) -> None:
    """Write a table in which age, male sex and smoking raise the risk."""
    chance = random.Random(name)
    site = Path(name).parent.name or "sample"
    Path(name).parent.mkdir(exist_ok=True)
    with Path(name).open("w", newline="") as file:
        table = csv.writer(file, lineterminator="\n")
        table.writerow(COLUMNS)
        for number in range(1, rows + 1):
            age = chance.randint(30, 89)
            sex = chance.choice("FM")
            smoker = int(chance.random() < smokers)
            pressure = round(chance.gauss(110 + age / 3, 15))
            score = -3.2 + 0.03 * age + 0.4 * (sex == "M") + 0.7 * smoker
            heart_attack = int(chance.random() < 1 / (1 + math.exp(-score)))
            table.writerow((f"{site}-{number}", age, sex, smoker, pressure, heart_attack))


def main() -> None:
    for name, (rows, smokers) in TABLES.items():
        invent(name, rows, smokers)
        print(f"{name}: {rows} invented records")


if __name__ == "__main__":
    main()
