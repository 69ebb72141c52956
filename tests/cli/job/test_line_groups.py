"""A script's short lines share units on miners, and keep the records that they have alone."""

import json
import warnings
from pathlib import Path

import pytest

from noria.batch.job.groups import LineGroups, may_share_units
from noria.batch.job.map import PaidLines
from noria.client.network_executor import Executor
from noria.client.network_futures import NetworkFuture
from noria.functions.capture.scripts import read_script
from noria.market.requester.errors import CallCancelled
from noria.primitives.types import Address
from tests.cli.command import noria_here
from tests.client.network_world import world
from tests.client.resume.bans import ban_until_now

pytestmark = pytest.mark.slow
COUNT = 60
MAP = ("script.py", "--map", "lines", "--seed", 1, "--fuel", "3e8", "--output")

SCRIPT = """
import decimal, fractions, math, random
import helper

seen = []

def depth(n):
    try:
        return depth(n + 1)
    except RecursionError:
        return n

def main(n, mode=""):
    seen.append(n)
    helper.seen.append(n)
    if mode == "print":
        print("line", n, "\\ud800")
    elif mode == "chatter":
        print("many words" * 9000)
    elif mode == "raise":
        raise KeyError(n)
    elif mode == "exit":
        raise SystemExit(0)
    elif mode == "precision":
        decimal.getcontext().prec = 5
    elif mode == "default":
        decimal.DefaultContext.prec = 5
    elif mode == "module":
        math.pi = 3
    elif mode == "class":
        fractions.Fraction.__str__ = lambda _: "changed"
    elif mode == "depth":
        return depth(0)
    while mode == "endless":
        pass
    return seen, helper.seen, random.gauss(), decimal.Decimal(1) / 3, math.pi, fractions.Fraction(1, 3)
"""
MODES = ("print", "raise", "exit", "precision", "depth", "module", "class", "default", "chatter", "endless")
SEEDED = "import random\nrng = random.Random(1)\ndef main(n):\n    return rng.random() if n == 40 else n\n"
POLLING = """
import time
def main(n):
    end = time.time() + 0.001
    while n % 20 == 19 and time.time() < end:
        pass
"""


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    """Return a function that maps a script here and on miners. It returns both records, and the units."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NORIA_WALLET", str(tmp_path / "wallet"))
    monkeypatch.setattr("noria.cli.job.running.configure_logging", lambda _: None)
    Path("helper.py").write_text("seen = []\n")
    units = {}
    submit = Executor.submit_archive

    def noting(*arguments, label):
        units[label] = submit(*arguments, label=label)
        return units[label]

    monkeypatch.setattr(Executor, "submit_archive", noting)

    def records(*words):
        with warnings.catch_warnings(action="default"):
            done = noria_here(capsys, *words, *MAP, words[0])
        assert "Traceback" not in done.stderr
        return [json.loads(line) for line in Path(words[0]).read_text().splitlines()]

    def both(script, lines, *options):
        Path("script.py").write_text(script)
        Path("lines").write_text("".join(f"{json.dumps(line)}\n" for line in lines))
        with world(monkeypatch, tmp_path):
            paid = records("job", "run", *options)
        return records("run", "-j1"), paid, units

    return both


def without_prices(records):
    return [{key: one[key] for key in one.keys() - {"fuel", "cost_wei", "miners"}} for one in records]


@pytest.mark.long
def test_grouped_lines_have_the_records_of_lines_that_run_alone(run):
    lines = [[n] for n in range(COUNT)]
    for mode in MODES:
        lines += [[0, mode], *([n] for n in range(7))]
    alone, grouped, units = run(SCRIPT, lines)
    assert without_prices(grouped) == without_prices(alone)
    assert len(units) < len(lines) / 2
    # A job's table of calls and its count of failures know only units.
    failed = {f"line {one['line']}" for one in grouped if "error" in one}
    assert len(failed) > 1
    assert failed <= {label.partition(":")[0] for label in units}


def test_the_shares_of_a_units_lines_add_up_to_its_fuel_and_price(run):
    alone, grouped, units = run("def main(n):\n    return sum(range(n * 100))\n", range(COUNT))
    assert without_prices(grouped) == without_prices(alone)
    assert sum(one["fuel"] for one in grouped) == sum(unit.fuel for unit in units.values())
    assert sum(int(one["cost_wei"]) for one in grouped) == sum(unit.cost for unit in units.values())
    assert len(units) < COUNT / 2


@pytest.mark.long
def test_a_cancelled_line_costs_its_group_no_other_line(run, monkeypatch):
    start = LineGroups.start
    cancelled = []

    def cancelling(groups, lines):
        if cancelled:
            return start(groups, lines)
        cancelled.append(lines[1].number)
        error = CallCancelled("cancelled")
        error.position = 1
        future = NetworkFuture("main", id)
        future.fail(error)
        return future

    monkeypatch.setattr(LineGroups, "start", cancelling)
    alone, grouped, _ = run("def main(n):\n    return n\n", range(20))
    del alone[cancelled[0] - 1]
    assert without_prices(grouped) == without_prices(alone)


@pytest.mark.long
def test_a_cancelled_line_halts_no_other(run, monkeypatch):
    start = PaidLines.start
    cancelled = NetworkFuture("main", id)
    cancelled.fail(CallCancelled("cancelled"))

    def cancelling(runner, line, archive):
        return cancelled if line.number == 1 else start(runner, line, archive)

    monkeypatch.setattr(PaidLines, "start", cancelling)
    paid = run("def main(n):\n    return n\n", range(3), "--halt", "now", "--jobs", "1")[1]
    assert [one["line"] for one in paid] == [2, 3]


@pytest.mark.long
@pytest.mark.parametrize(
    "script", [SEEDED, POLLING, "def main(n):\n    return n is 1\n"], ids=["draw", "clock", "syntax"]
)
def test_each_line_gets_its_own_findings_and_warnings(run, script):
    alone, grouped, units = run(script, range(COUNT))
    assert without_prices(grouped) == without_prices(alone)
    assert any(one.keys() & {"observed", "error", "log"} for one in grouped)
    assert any(label.startswith("lines ") for label in units)


@pytest.mark.long
@pytest.mark.parametrize("option", [("--receipts", "receipts"), ("--halt", "soon"), ("--output-dir", "out")])
def test_some_options_give_each_line_a_unit(run, option):
    Path("receipts").mkdir()
    assert len(run("def main(n):\n    return n\n", range(20), *option)[2]) == 20


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("import math, helper", True),
        ("if __name__ == '__main__':\n    import sys", True),
        ("import os", False),
        ("import untidy", False),
        ("text = open('data').read()", False),
    ],
)
def test_a_script_that_could_keep_state_shares_no_unit(tmp_path, text, expected):
    (tmp_path / "helper.py").write_text("import json\n")
    (tmp_path / "untidy.py").write_text("import logging\n")
    (tmp_path / "script.py").write_text(f"{text}\ndef main(): pass\n")
    script = read_script(tmp_path / "script.py")
    assert may_share_units(script, script.function("main")) is expected


def test_a_line_runs_again_if_its_miner_was_banned_since_even_if_that_has_expired(
    run, tmp_path, monkeypatch, capsys
):
    _, [record], units = run(SEEDED, [1])
    [unit] = units.values()
    with world(monkeypatch, tmp_path):
        ban_until_now(
            unit.receipt.replicas[0].receipt.genesis_root, Address(bytes.fromhex(record["miners"][0][2:]))
        )
        reports = [noria_here(capsys, "job", "run", *MAP, "job").stderr for _ in range(2)]
    assert ["1 done before" in report for report in reports] == [False, True]
