"""Invented registers with planted rare values: small, German, with several rows a person, and a workbook."""

import numpy as np
import pandas as pd


def tumours(folder):
    chance = np.random.default_rng(101)
    n = 300
    table = pd.DataFrame(
        {
            "patient_no": [f"ON-{x}" for x in chance.choice(np.arange(10000, 99999), n, replace=False)],
            "surname": [
                "".join(
                    chance.choice(list("bdklmnrst")) + chance.choice(list("aeiou")) for _ in range(3)
                ).title()
                for _ in range(n)
            ],
            "sex": chance.choice(["female", "male"], n),
            "age": chance.integers(40, 80, n),
            "stage": chance.choice(["I", "II", "III", "IV"], n),
            "site": chance.choice(["Lung", "Breast", "Colon", "Prostate"], n).astype(object),
            "bmi": chance.normal(26, 3.5, n).round(1),
            "crp": chance.lognormal(1.5, 0.7, n).round(2).astype(object),
            "admitted": (
                pd.Timestamp("2021-01-01") + pd.to_timedelta(chance.integers(0, 1095, n), "D")
            ).strftime("%Y-%m-%d"),
            "died": (chance.random(n) < 0.35).astype(int),
        }
    )
    table.loc[17, ["site", "age", "bmi"]] = ["Merkel cell", 97, 51.3]
    table.loc[[40, 41, 42], "site"] = "Thymus"
    table.loc[chance.choice(n, 25, replace=False), "crp"] = None
    table.loc[77, "crp"] = 311.45
    table.to_csv(folder / "tumours.csv", index=False)
    return folder / "tumours.csv"


def kasse(folder):
    chance = np.random.default_rng(102)
    n = 50_000
    orte = {
        "01067": "Dresden",
        "50667": "Köln",
        "80331": "München",
        "20095": "Hamburg",
        "04109": "Leipzig",
        "40210": "Düsseldorf",
    }
    plz = chance.choice(list(orte), n)
    table = pd.DataFrame(
        {
            "Versnr": chance.choice(np.arange(100_000_000, 100_900_000), n, replace=False),
            "Geschlecht": chance.choice(["w", "m"], n),
            "Alter": chance.integers(18, 91, n),
            "PLZ": plz,
            "Ort": [orte[p] for p in plz],
            "Diagnose": chance.choice(
                [f"{a}{b}.{c}" for a in "EIJK" for b in (10, 21, 44, 50, 63) for c in (0, 9)], n
            ),
            "Kosten": chance.lognormal(7.5, 0.8, n).round(2),
            "Tage": chance.poisson(5, n).clip(1, 12),
            "Aufnahme": (
                pd.Timestamp("2022-01-01") + pd.to_timedelta(chance.integers(0, 730, n), "D")
            ).strftime("%d.%m.%Y"),
            "Beruf": chance.choice(["Angestellte", "Rentner", "Schüler", "Selbständig", "Beamte"], n),
        }
    )
    table.loc[31000, ["PLZ", "Ort", "Beruf", "Kosten", "Tage"]] = [
        "25869",
        "Gröde",
        "Bürgermeisterin",
        412345.67,
        213,
    ]
    table.loc[[5, 20005, 40005, 49000], "Geschlecht"] = "d"
    table.loc[[777, 44444], "Diagnose"] = "Q87.4"
    table.loc[123, "Alter"] = 109
    table.loc[9000, "Aufnahme"] = "17.03.1998"
    table.to_csv(folder / "kasse.csv", index=False, sep=";", decimal=",", encoding="cp1252")
    return folder / "kasse.csv"


def practice(folder):
    chance = np.random.default_rng(103)
    n = 1200
    m = 8000
    folder = folder / "practice"
    folder.mkdir(exist_ok=True)
    people = pd.DataFrame(
        {
            "pid": np.arange(5001, 5001 + n),
            "gender": chance.choice(["F", "M"], n),
            "birth_year": chance.integers(1940, 2000, n),
            "language": chance.choice(["English", "Spanish", "Polish"], n, p=[0.6, 0.25, 0.15]),
            "smoker": chance.choice(["yes", "no"], n, p=[0.3, 0.7]),
        }
    )
    people.loc[300, "language"] = "Faroese"
    people.loc[301, "birth_year"] = 1919
    visits = pd.DataFrame(
        {
            "pid": chance.choice(people.pid, m),
            "seen": (pd.Timestamp("2023-01-01") + pd.to_timedelta(chance.integers(0, 365, m), "D")).strftime(
                "%m/%d/%Y"
            ),
            "clinic": chance.choice(["North", "South", "Harbour"], m),
            "drug": chance.choice(["metformin", "ramipril", "atorvastatin", "none"], m),
            "systolic": chance.normal(132, 14, m).round().astype(int),
            "note": chance.choice(["routine check", "follow-up", "repeat prescription", ""], m),
        }
    )
    visits.loc[100:139, ["pid", "drug"]] = [5444, "nusinersen"]
    visits.loc[900, "note"] = "fell from a horse at the Ashby fair, wife Brenda informed"
    visits.loc[901, "systolic"] = 268
    people.to_csv(folder / "people.csv", index=False)
    visits.sample(frac=1, random_state=1).to_csv(folder / "visits.csv", index=False)
    return folder


def staff(folder):
    chance = np.random.default_rng(104)
    n = 900
    table = pd.DataFrame(
        {
            "Email": [f"user{x}@example.org" for x in chance.choice(99999, n, replace=False)],
            "Department": chance.choice(["Sales", "Care", "Kitchen", "IT"], n),
            "Grade": chance.integers(1, 6, n),
            "Salary": chance.normal(42000, 7000, n).round(-1),
            "Hired": pd.Timestamp("2010-01-01") + pd.to_timedelta(chance.integers(0, 5000, n), "D"),
            "Satisfaction": chance.integers(1, 6, n),
            "Sick days": chance.poisson(6, n).astype(object),
            "Union": chance.random(n) < 0.4,
        }
    )
    table.loc[10, ["Department", "Salary", "Grade"]] = ["Board", 287500, 9]
    table.loc[11, "Sick days"] = "long-term (cancer)"
    table.loc[12, "Hired"] = pd.Timestamp("1979-06-04")
    table.to_excel(folder / "staff.xlsx", index=False)
    return folder / "staff.xlsx"


READERS = {
    tumours: "t = pd.read_csv(PATH)",
    kasse: "t = pd.read_csv(PATH, sep=';', decimal=',', encoding='cp1252', dtype={'PLZ': str})",
    practice: "p = pd.read_csv(PATH / 'people.csv')\nv = pd.read_csv(PATH / 'visits.csv')\n"
    "t = v.merge(p, on='pid')",
    staff: "t = pd.read_excel(PATH)",
}
"""The first lines of the scripts about each register."""
