"""What the owner has said once holds through every command that makes a version or a lease."""

import dataclasses
from pathlib import Path

import pytest

from noria.cli.app import deploy, status
from noria.cli.app.deploy import TermsOptions
from noria.cli.app.native import NativeServiceOptions
from noria.hosting.client import backups
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from tests.hosting.chain import OWNER
from tests.simulation.kernel.client import simulate
from tests.simulation.services.commands import Backup, Close, Deploy, Rollback
from tests.simulation.services.faults import Abort, Before, Pause
from tests.simulation.services.jail import DATABASE
from tests.simulation.services.money import BUDGET, USE
from tests.simulation.services.story import begin
from tests.simulation.services.takeover_steps import next_answer


async def succeed(stage, command, **options):
    stage.history.expect_code(None)
    said = await stage.laptop.run(command, **options)
    assert said.exit_code == 0, said.lines
    return said


async def update(stage, offer=None, **options):
    service = NativeServiceOptions(native=True, connect=[DATABASE], **options)
    return await succeed(
        stage, deploy.deploy, target=["app.py"], service=service, offer=offer or TermsOptions()
    )


async def shown(stage):
    settings = (await succeed(stage, status.status)).fields["settings"]
    is_fast = bool(stage.group.jails[-1].supervisor.readiness.program.settings.fast_writes)
    sizes = settings["cores"], settings["memory_bytes"] >> 20
    return *sizes, settings["node_modules"], settings["visitors"], is_fast


async def a_service_keeps_its_options(world):
    stage = await begin(world)
    await stage.play(Pause(2), Backup(), Deploy("owner"), Pause(2))
    use = stage.group.app.use
    same = TermsOptions(exact_amount(BUDGET), exact_amount(USE))
    assert not (await update(stage, same, memory="1.5GiB", without_modules=True, fast_writes=True)).warnings
    wanted = (8, 1536, False, "owner", True)
    await stage.play(Rollback())
    assert await shown(stage) == wanted
    await succeed(stage, deploy.restore, file=stage.laptop.last_backup, offer=TermsOptions())
    assert await shown(stage) == wanted
    await stage.play(Close())
    said = await update(stage, TermsOptions(exact_amount(BUDGET)))
    assert "--hosts" not in "".join(said.lines)
    assert (await shown(stage), stage.group.app.use) == (wanted, use)
    [warning] = (
        await update(stage, TermsOptions(use="7 NOR", reset=["memory,node-modules,fast-writes"]))
    ).warnings
    assert "keeps its --use" in warning
    assert await shown(stage) == (8, 1024, None, "owner", False)

    before = await next_answer(stage)
    assert (await succeed(stage, deploy.restart)).fields["version"] == 2
    after = await next_answer(stage)
    assert after.jail is not before.jail
    assert after.rows >= before.rows

    await update(stage, memory="1.5GiB")
    said = await succeed(stage, deploy.rollback)
    assert "undoes nothing" in "".join(said.lines)
    assert "--memory stays at 1536MiB: `noria deploy --memory 1GiB`" in "".join(said.lines)
    assert said.fields["version"] == 3


async def a_lease_keeps_its_terms(world):
    stage = await begin(world, is_native=False)
    stage.is_calm = False
    miners = sorted(stage.group.addresses[:3])
    use = stage.group.app.use

    async def restore(file, **terms):
        said = await succeed(stage, deploy.restore, file=file, offer=TermsOptions(**terms))
        return "".join(said.warnings)

    await stage.play(Backup())
    await restore(stage.laptop.last_backup, miners=",".join(map(checksum_address, miners)))
    await stage.play(Backup())
    file = stage.laptop.last_backup
    await restore(file, reset=["hosts"])
    assert stage.group.app.allowed == []
    await restore(file)
    assert stage.group.app.allowed == miners

    await stage.play(Close())
    dataclasses.replace(backups.Backup.load(file, OWNER.address), terms=None).save(Path("old.tar"), OWNER)
    assert "lacks the terms" in await restore(Path("old.tar"), budget=exact_amount(BUDGET))
    assert (stage.group.app.allowed, stage.group.app.use) == (miners, use)

    said = await stage.play(Close(), Before("laptop", "transaction", 1, Abort(is_clean=True)), Deploy())
    assert said.lines[-1].startswith(f"{exact_amount(BUDGET)} is locked")


@pytest.mark.long
@pytest.mark.parametrize("story", [a_service_keeps_its_options, a_lease_keeps_its_terms])
def test_that(story):
    outcome = simulate(story)
    assert not outcome.invariant, str(outcome)
