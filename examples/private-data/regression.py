"""A logistic regression: how much each factor multiplies the odds of a heart attack."""

import math

import pandas as pd
from sklearn.linear_model import LogisticRegression

FACTORS = ["age", "pressure", "cholesterol", "smoker"]


def main():
    table = pd.read_csv("patients.csv", usecols=[*FACTORS, "heart_attack"])
    factors = table[FACTORS].to_numpy(dtype=float)
    spread = factors.std(axis=0)
    model = LogisticRegression().fit((factors - factors.mean(axis=0)) / spread, table["heart_attack"])
    weights = model.coef_[0] / spread
    return {name: round(math.exp(weight), 3) for name, weight in zip(FACTORS, weights, strict=True)}
