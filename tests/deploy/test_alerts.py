"""Prometheus' own promtool evaluates the alerts about a miner."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from noria.market.standing import FAULTS, StandingState

RULES = Path(__file__).parents[2] / "deploy/monitoring/alerts.yml"
VOTES, BOND = "noria_miner_votes_total", "noria_miner_bond_nor"


def case(name, alert, series, *, fires):
    """Expect an alert, or none, after five hours with a sample every five minutes."""
    check = {
        "expr": f'count(ALERTS{{alertname="{alert}", alertstate="firing"}})',
        "eval_time": "5h",
        "exp_samples": [{"labels": "{}", "value": 1}] if fires else [],
    }
    inputs = [{"series": each, "values": values} for each, values in series.items()]
    return {"name": name, "interval": "5m", "input_series": inputs, "promql_expr_test": [check]}


@pytest.mark.skipif(not shutil.which("promtool"), reason="needs promtool (Debian: apt install prometheus)")
def test_only_a_miner_in_trouble_raises_an_alert(tmp_path):
    cases = [
        case(name, "NoriaMinerNotVoting", {VOTES: votes, BOND: bond}, fires=fires)
        for name, votes, bond, fires in (
            ("votes", "0+1x60", "9x60", False),
            ("stops voting", "0+1x20 20x40", "9x60", True),
            ("stops at a restart", "0+1x20 0x40", "9x60", True),
            ("votes after a restart", "0+1x50 0+1x10", "9x60", False),
            ("has just started", "_x50 0x10", "_x50 9x10", False),
            ("has just bonded", "0x60", "0x50 9x10", False),
            ("leaves", "0+1x20 20x40", "9x20 0x40", False),
        )
    ]
    for state in StandingState:
        series = {f'noria_miner_standing{{state="{state.name.lower()}"}}': "1x60"}
        cases.append(case(state, "NoriaMinerStanding", series, fires=state in FAULTS))
    file = tmp_path / "cases.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "5m", "tests": cases}))
    subprocess.run(["promtool", "test", "rules", file], check=True, timeout=60)
