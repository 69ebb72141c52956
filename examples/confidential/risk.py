"""Score patient records in enclaves, hidden from the machines' owners. Records and formula are invented."""

import csv
from pathlib import Path


def score(age: int, pressure: int, smoker: int) -> int:
    """Return a risk score. It uses arithmetic instead of `if`, so every record takes the same path."""
    return age // 10 + 3 * (pressure >= 140) + 4 * smoker


if __name__ == "__main__":
    from noria import EnclaveRule, Executor

    here = Path(__file__).parent
    patients = csv.DictReader((here / "patients.csv").read_text().splitlines())
    with Executor(confidential=EnclaveRule.from_file(here / "rule.toml")) as executor:
        futures = [executor.submit(score, *map(int, patient.values())) for patient in patients]
        for future in futures:
            print(f"score {future.result():2}, on platform 0x{future.receipt.enclaves[0].platform.hex()}")
