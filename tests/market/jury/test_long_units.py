"""A group's jury and the longest unit that its court accepts."""

import asyncio
from dataclasses import asdict

import pytest

from noria.bindings.court import views
from noria.bindings.court.values import DRAW_GAS, SEATS, Stage
from noria.bindings.market.job_on_chain import block_seconds
from noria.execution.spec.court_parameters import court_fuel_max
from noria.functions.captured import capture
from noria.market.jury import engines
from noria.node.group.genesis import PARAMETERS
from noria.work.folders import compiled_folder
from noria.work.units.receipts import Status
from tests.client import tasks
from tests.client.runtime import python_runtime
from tests.contracts.court import Court, court_spec
from tests.contracts.market import key_of
from tests.contracts.network import up_to_wages
from tests.market.jury.machines import juror

U_COURT = court_fuel_max(PARAMETERS)
SPARE_BLOCKS = 4
"""The part of a phase in which the juror notices the case and its seal is included."""


@pytest.mark.soak
async def test_a_groups_jury_decides_a_python_unit_of_the_highest_limit_within_one_phase(
    tmp_path, monkeypatch
):
    runtime = python_runtime()
    court = Court.start(tmp_path / "engine", court_spec(1, (runtime.program_id,), parameters=PARAMETERS))
    blocks = court.read(views.read_court_rules).phase_blocks - SPARE_BLOCKS
    # Processor time, unlike the clock, does not depend on other tests. The two runs share the phase.
    seconds = blocks * block_seconds(asdict(PARAMETERS))
    monkeypatch.setattr(engines, "run_seconds_max", lambda _: seconds / 2)
    workers = engines.WorkerEngines({runtime.program_id: runtime.path}, compiled_folder(), is_local=False)
    service = juror(court.access, court.network.spec, key_of(0), workers, tmp_path)
    unit = court.ask(capture(tasks.endless).call().archive, fuel_limit=U_COURT, program=runtime.program_id)
    court.draw(unit)
    try:
        await service.step(await court.access.head())
        await service.duty._runs.wait()
        court.market.pass_blocks(blocks)
        while court.case(unit).stage < Stage.OVER:
            await service.step(await court.access.head())
            await asyncio.gather(*service.duty._sends._tasks)
            court.network.extend()
    finally:
        await service.duty.close()
        await workers.close()
    answer, case = court.read(views.read_result, unit), court.case(unit)
    assert (answer.status, answer.fuel) == (Status.OUT_OF_FUEL, U_COURT)
    assert SEATS * case.seat_fee(0) + DRAW_GAS * case.gas_price == case.deposit
    court.close()


def test_only_a_case_from_after_the_fork_pays_for_more_than_the_fuel_used(tmp_path):
    court = Court.start(tmp_path, up_to_wages(court_spec(1), slot=5))
    old = court.ask(b"old", fuel_limit=1_000)
    assert court.case(old).paid_fuel == 0
    court.market.pass_blocks(5)
    new = court.ask(b"new", fuel_limit=1_000)
    assert [court.case(unit).paid_fuel for unit in (old, new)] == [0, PARAMETERS.unit_fuel_max]
    court.close()
