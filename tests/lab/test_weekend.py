"""A laptop works while three of four founders sleep, and finality returns when they wake."""

import sys
from contextlib import ExitStack

import pytest

from noria.account.providers.network_access import FINALITY_LAG_MAX
from tests.cli.command import unwrapped
from tests.lab.group import add_workstations, finish_job, miner_of, start_founding, start_job, wait_for_final
from tests.lab.machines import wait_for
from tests.lab.scenario_lab import lab as lab
from tests.lab.wiring import Lab


@pytest.mark.soak
@pytest.mark.timeout(1_200)
def test_a_job_finishes_while_three_of_four_founders_are_suspended(lab: Lab) -> None:
    issuer, awake, ws3, ws4 = founders = add_workstations(lab, 4)
    laptop = lab.add("laptop", "10.77.0.20")
    line, commands = start_founding(founders)
    for command in commands:
        command.finish()
    laptop.noria(f"network use {line}").finish()
    wait_for_final(founders, 1)

    with issuer.suspended(), ws3.suspended(), ws4.suspended():
        # The first job starts before anybody has noticed the stall.
        finish_job(start_job(laptop))
        wait_for("the stall", lambda: awake.ask("noria_finality")["lagEpochs"] > FINALITY_LAG_MAX, 1)
        final = awake.ask("noria_finality")["finalised"]
        finish_job(start_job(laptop))
        assert awake.ask("noria_finality")["finalised"] == final
        assert "(10.77.0.11" in laptop.noria("status").finish()

    wait_for_final(founders, awake.ask("noria_epoch"))
    finish_job(start_job(laptop))
    assert not any(awake.ask("noria_miner", miner_of(founder))["slashedEpoch"] for founder in founders)


LONG_JOB = """
import os, time, noria
with noria.Executor() as executor:
    assert executor.submit(pow, 3, 2).result() == 9
    print("begun", flush=True)
    number = 0
    while not os.path.exists("end"):
        number += 1
        assert executor.submit(pow, number, 2).result() == number**2
        time.sleep(3)
    assert list(executor.map(abs, [-1, -2])) == [1, 2]
"""


@pytest.mark.soak
@pytest.mark.timeout(1_200)
def test_a_laptops_job_outlives_the_branch_of_a_founder_that_woke_first(lab: Lab) -> None:
    early, ws2, ws3, ws4 = founders = add_workstations(lab, 4)
    laptop = lab.add("laptop", "10.77.0.20")
    line, commands = start_founding(founders)
    for command in commands:
        command.finish()
    laptop.noria(f"network use {line}").finish()
    wait_for_final(founders, 1)

    with ExitStack() as night:
        with early.suspended():
            finish_job(start_job(laptop))
            wait_for_final([ws2], ws2.ask("noria_epoch"))
            laptop.noria("wallet balance").finish()
            epoch = ws2.ask("noria_epoch")
            for founder in (ws2, ws3, ws4):
                night.enter_context(founder.suspended())
        wait_for("the stall", lambda: early.ask("noria_epoch") > epoch + FINALITY_LAG_MAX, 1, 300)
        assert "missed blocks" in laptop.noria("wallet balance").finish()
        finish_job(start_job(laptop))
        (laptop.home / "long.py").write_text(LONG_JOB)
        job = laptop.start("the long job", sys.executable, "long.py")
        job.line_with("begun")

    wait_for_final(founders, early.ask("noria_epoch") + 1)
    (laptop.home / "end").touch()
    job.finish()
    assert "its charges do not count here" in unwrapped(laptop.noria("job list").finish())
