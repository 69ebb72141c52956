"""Record a runtime's profile for the sandbox's optimiser: ``python scripts/train_optimiser.py NAME``.

The functions below are the training set. They share no code with the benchmarks.
"""

# ruff: noqa: D103

import subprocess
import sys
import tempfile
from pathlib import Path

from noria.functions.captured import SCIENCE, capture
from noria.hosting.worker import runtime_module
from noria.work.runtimes import installed

ROOT = Path(__file__).parents[1]
TRAIN = ROOT / "target/release/examples/train"


def numbers():
    import cmath
    import math
    import random
    import statistics
    from fractions import Fraction

    def collatz(n):
        return 0 if n == 1 else 1 + collatz(n // 2 if n % 2 == 0 else 3 * n + 1)

    def choose(n, k):
        return 1 if k in (0, n) else choose(n - 1, k - 1) + choose(n - 1, k)

    draw, x, speed, inside = random.Random(1), 1.0, 0.0, 0
    for step in range(40_000):
        speed -= 0.01 * math.sin(x) + speed / (step + 1000)
        x += speed * 0.01
        inside += draw.random() ** 2 + abs(x) * x < 1.0
    rows = [[draw.gauss(0, 1) for _ in range(40)] for _ in range(40)]
    product = [[sum(a * b for a, b in zip(row, other, strict=True)) for other in rows] for row in rows]
    for k in range(39):
        for i in range(k + 1, 40):
            factor = product[i][k] / product[k][k]
            for j in range(k, 40):
                product[i][j] -= factor * product[k][j]
    state = 1
    for _ in range(30_000):
        state = (state * 1103515245 + 12345 & 0x7FFFFFFF) ^ state >> 7
    turns = [cmath.exp(1j * k) * complex(k, 1) + 2 for k in range(10_000)]
    large = (
        pow(7, 3**300, 10**400 + 1),
        math.factorial(2000) // 10**900,
        sum(Fraction(1, k) for k in range(1, 900)),
    )
    return (
        sum(map(collatz, range(1, 900))),
        choose(19, 9),
        statistics.stdev(map(abs, turns)),
        large[0] % 9,
        inside,
    )


def containers():
    import bisect
    import collections
    import heapq
    import itertools

    edges = {node: [(node * k % 4001, k + node % 7) for k in (2, 3, 5, 7)] for node in range(4001)}
    queue, distance = [(0, 1)], {}
    while queue:
        cost, node = heapq.heappop(queue)
        if node not in distance:
            distance[node] = cost
            for other, length in edges[node]:
                heapq.heappush(queue, (cost + length, other))
    best = [0] * 900
    for weight in range(3, 90):
        for room in range(899, weight - 1, -1):
            best[room] = max(best[room], min(best[room - weight] + weight % 11, 10**6))
    groups, window, ordered = collections.defaultdict(list), collections.deque(maxlen=9), []
    for number, order in enumerate(itertools.islice(itertools.permutations(range(8)), 15_000)):
        cards = list(order)
        cards[:3], cards[3:] = cards[5:], cards[4::-1]
        cards.insert(number % 5, cards.pop())
        cards[0], cards[-1] = cards[-1], cards[0]
        groups[tuple(cards[:3])].append(number)
        window.append(len(set(cards[2:]) & {1, 2, 3}))
        bisect.insort(ordered, number * 7919 % 1000)
    flags = bytearray(200_000)
    for stride in range(2, 60):
        flags[::stride] = b"\1" * len(range(0, 200_000, stride))
    zeros = [place for place, flag in enumerate(flags) if not flag]
    return (
        sorted(groups.items(), key=lambda item: (-len(item[1]), item[0]))[0],
        best[-1],
        sum(zeros),
        any(window),
    )


def texts():
    import collections
    import csv
    import difflib
    import io
    import json
    import pickle
    import re
    import textwrap

    prose = " ".join(
        f"Line {n}: {n * 0.37:.2f} kg of item-{n % 97} to user{n % 13}@example.org." for n in range(3000)
    )
    found = [
        re.findall(pattern, prose) for pattern in (r"\d+\.\d+", r"(\w+)@([a-z.]+)", r"[A-Z][a-z]+|kg|of")
    ]
    cleaned = re.sub(r"\s+|-", "_", prose).replace("__", "_").lower().split("_")
    lengths = {}
    for word in cleaned * 2:
        key = word.strip(".:").upper()[:4] + str(len(word))
        lengths[key] = lengths.get(key, 0) + (word.startswith("u") or word[-1] == "g")
    records = [
        {"id": n, "name": word, "score": n / 7, "tags": [None, True]} for n, word in enumerate(cleaned[:6000])
    ]
    records = pickle.loads(pickle.dumps(json.loads(json.dumps(records))))
    table = io.StringIO()
    csv.writer(table).writerows(record.values() for record in records)
    total = sum(float(row[2]) + int(row[0]) for row in csv.reader(table.getvalue().splitlines()))
    likeness = difflib.SequenceMatcher(None, prose[:900], prose[5000:5900], autojunk=False).ratio()
    return (
        len(found),
        total,
        likeness,
        len(textwrap.wrap(prose[:40_000])),
        collections.Counter(cleaned).most_common(1),
    )


def classes():
    import contextlib
    import copy
    import dataclasses
    import datetime
    import functools

    @dataclasses.dataclass
    class Account:
        name: str
        balance: float = 0.0

        @property
        def is_empty(self):
            return self.balance <= 0

    class Tree:
        def __init__(self, key):
            self.key, self.left, self.right = key, None, None

        def add(self, key):
            if key < self.key:
                self.left = self.left.add(key) if self.left is not None else type(self)(key)
            else:
                self.right = self.right.add(key) if self.right else Tree(key)
            return self

        def __iter__(self):
            yield from self.left or ()
            yield self.key
            yield from self.right or ()

    class Money:
        __slots__ = ("cents",)

        def __init__(self, cents):
            self.cents = cents

        def __add__(self, other):
            return Money(self.cents + other.cents) if isinstance(other, Money) else NotImplemented

    @functools.cache
    def ways(amount, *, coin=9):
        return (
            int(amount == 0)
            if amount <= 0 or not coin
            else ways(amount - coin, coin=coin) + ways(amount, coin=coin - 1)
        )

    tree, accounts = Tree(2500), [Account(name=str(n), balance=n % 5) for n in range(15_000)]
    for n, account in enumerate(accounts):
        tree.add(n * 7919 % 5003) if n < 5000 else None
        with contextlib.suppress(ZeroDivisionError):
            account.balance = 1 / account.balance if not account.is_empty or n % 9 == 0 else 0.0
    days = {(datetime.date(2020, 1, 1) + datetime.timedelta(days=n)).isoformat() for n in range(4000)}
    total = sum(map(Money, range(30_000)), Money(0))
    return sum(tree), total.cents, ways(150), len(copy.deepcopy(accounts[:1500])), len(days)


def trivial():
    return 1


def arrays_and_tables():
    import io

    import numpy as np
    import pandas as pd
    from scipy import integrate, optimize, stats
    from sklearn import ensemble, linear_model, model_selection

    random = np.random.default_rng(1)
    table = pd.DataFrame(random.normal(size=(12_000, 4)), columns=list("abcd"))
    table = table.assign(
        kind=random.choice(["red", "green", "blue"], len(table)), n=random.integers(999, size=len(table))
    )
    text = table.to_csv()
    for _ in range(8):
        table = pd.read_csv(io.StringIO(text), index_col=0)
        table.merge(table.groupby(["kind", "n"]).mean().reset_index(), on=["kind", "n"]).sort_values(
            "a_x"
        ).describe()
    x, y = table[list("abcd")].to_numpy()[:1500], (table.a * table.b > 0).to_numpy()[:1500]
    for model in (ensemble.RandomForestClassifier(10), linear_model.LogisticRegression()):
        model_selection.cross_val_score(model, x, y, cv=3)
    small = sum(float(np.sqrt(np.abs(row)).mean() + row[row > 0].sum()) for row in x)
    optimize.minimize(optimize.rosen, x[0]), integrate.solve_ivp(lambda _, v: -v, (0, 90), x[0])
    return small, float(stats.ttest_ind(table.a, table.b).pvalue)


def support_vectors():
    import numpy as np
    from sklearn import svm

    x = np.random.default_rng(2).normal(size=(900, 24))
    y = x[:, 0] * x[:, 1] + x[:, 2]
    labels = np.digitize(y, [-1, 0, 1])
    scores = [svm.SVC(kernel=kernel).fit(x, labels).score(x, labels) for kernel in ("rbf", "linear", "poly")]
    return float(sum(scores) + svm.SVR().fit(x, y).score(x, y))


def main():
    name = sys.argv[1]
    units = [numbers, containers, texts, classes, *[trivial] * 30]
    if name == "python-science":
        units += [arrays_and_tables, support_vectors]
        archives = [capture(unit, SCIENCE).call().archive for unit in units]
    else:
        archives = [capture(unit).call().archive for unit in units]
    build = [
        "cargo",
        "build",
        "--release",
        "--locked",
        "-p",
        "noria-sandbox",
        "-p",
        "noria-python",
        "--examples",
    ]
    subprocess.run(build, cwd=ROOT, check=True)
    with tempfile.TemporaryDirectory() as folder:
        inputs = [Path(folder, str(number)) for number in range(len(archives))]
        for path, archive in zip(inputs, archives, strict=True):
            path.write_bytes(archive)
        profile = subprocess.check_output([TRAIN, installed(name).path, *inputs])
        if name == "python":
            # The copy for hosted applications has the same functions. Without inputs, this prints its hash.
            inputs[0].write_bytes(runtime_module())
            profile = subprocess.check_output([TRAIN, inputs[0]]) + profile
    (ROOT / f"crates/sandbox/src/optimise/{name}.profile").write_bytes(profile)


if __name__ == "__main__":
    main()
