"""Pool the hospitals' answers: the mean blood pressure, and a logistic regression for a heart attack."""

import math

from sklearn.linear_model import LogisticRegression

from noria import ask_data

HOSPITALS = ("north.dataset", "south.dataset", "west.dataset")
FACTORS = ("50 to 69", "70 and over", "M", "smoker")


def mean_pressure(results: list[dict]) -> float:
    return sum(each["pressure_sum"] for each in results) / sum(each["patients"] for each in results)


def coefficients(results: list[dict]) -> dict[str, float]:
    """Fit one weighted row for each group and outcome. That has the likelihood of all the patients' rows."""
    rows = []
    outcomes = []
    weights = []
    for result in results:
        for group, counts in result["groups"].items():
            for outcome, count in enumerate(counts):
                rows.append([factor in group.split(", ") for factor in FACTORS])
                outcomes.append(outcome)
                weights.append(count)
    model = LogisticRegression(C=math.inf, solver="newton-cholesky", tol=1e-10)
    model.fit(rows, outcomes, sample_weight=weights)
    return {"intercept": model.intercept_[0], **dict(zip(FACTORS, model.coef_[0], strict=True))}


def main() -> None:
    answers = ask_data(HOSPITALS, "totals.py")  # Raises an error unless all three have answered.
    for name, answer in answers.items():
        if isinstance(answer.result, str):
            raise SystemExit(f"{name}: {answer.result}: merge groups, and have the new script approved")
    results = [answer.result for answer in answers.values()]
    print(f"mean pressure {mean_pressure(results):.4f}")
    for name, value in coefficients(results).items():
        print(f"{name:<12}{value:9.6f}")


if __name__ == "__main__":
    main()
