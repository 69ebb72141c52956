"""A miner's metrics, and the files that name them."""

import asyncio
import json
import re
import time
from dataclasses import replace
from pathlib import Path

import pytest

from noria.execution.accounts import Keystore, dev_accounts
from tests.chain.harness import PARAMETERS
from tests.node.monitored import get, metrics, specified
from tests.node.served import PASSWORD, served
from tests.primitives.machine.mock_logind import logind  # noqa: F401

ROOT = Path(__file__).parents[3]
NAME = r"\b(?:noria|process)_[a-z_]+"
RESTS = 'noria_miner_paused{cause="rest"}'


@pytest.fixture
def config(tmp_path):
    Keystore(tmp_path / "keys", scrypt_n=2).import_key(dev_accounts()[0].private_key, PASSWORD)
    # A new miner first votes in the next epoch.
    made = specified(tmp_path / "miner", int(time.time()) - PARAMETERS.epoch_slots + 2)
    return replace(made, miner_account_keystore=tmp_path / "keys", job_workers=4, job_memory_mb=2048)


@pytest.mark.slow
async def test_a_node_exports_all_that_the_dashboard_the_alerts_and_the_reference_name(config):
    async with served(config) as (_, url):
        _, text = await get(f"{url}/metrics")
    exported = set(re.findall(r"# TYPE (\w+)", text))
    dashboard = str(json.loads((ROOT / "deploy/monitoring/dashboard.json").read_text()))
    alerts = (ROOT / "deploy/monitoring/alerts.yml").read_text()
    reference = (ROOT / "docs/operate/node.md").read_text()
    for source in (dashboard, alerts, reference):
        assert set() < set(re.findall(NAME, source)) <= exported
    assert {selector in text for selector in re.findall(NAME + r"\{[^~]*?\}", alerts)} == {True}
    assert "\nnoria_miner_cores 2.0\n" in text


@pytest.mark.long
async def test_a_miner_votes_while_it_rests_and_wakes_by_itself(config, logind):  # noqa: F811
    async with served(replace(config, when_idle=True)) as (_, url), asyncio.timeout(100):
        while not (found := await metrics(url))["noria_miner_votes_total"]:
            await asyncio.sleep(0.2)
        assert found[RESTS] == 1
        logind.write_text("b true")
        while (await metrics(url))[RESTS]:
            await asyncio.sleep(0.05)
