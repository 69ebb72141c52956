"""A laptop works while three of four founders sleep, and finality returns when they wake."""

import pytest

from noria.client.providers.network_access import FINALITY_LAG_MAX
from tests.lab.group import add_workstations, finish_job, miner_of, start_founding, start_job, wait_for_final
from tests.lab.machines import wait_for
from tests.lab.scenario_lab import lab as lab
from tests.lab.wiring import Lab


@pytest.mark.soak
@pytest.mark.timeout(1_200)
def test_a_job_finishes_while_three_of_four_founders_are_suspended(lab: Lab) -> None:
    awake, ws2, ws3, ws4 = founders = add_workstations(lab, 4)
    laptop = lab.add("laptop", "10.77.0.20")
    line, commands = start_founding(founders)
    for command in commands:
        command.finish()
    laptop.noria(f"network use {line}").finish()
    wait_for_final(founders, 1)

    with ws2.suspended(), ws3.suspended(), ws4.suspended():
        # The first job starts before anybody has noticed the stall.
        finish_job(start_job(laptop))
        wait_for("the stall", lambda: awake.ask("noria_finality")["lagEpochs"] > FINALITY_LAG_MAX, 1)
        final = awake.ask("noria_finality")["finalised"]
        finish_job(start_job(laptop))
        assert awake.ask("noria_finality")["finalised"] == final

    wait_for_final(founders, awake.ask("noria_epoch"))
    finish_job(start_job(laptop))
    assert not any(awake.ask("noria_miner", miner_of(founder))["slashedEpoch"] for founder in founders)
