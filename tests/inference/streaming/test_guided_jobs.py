"""A model's guided program: offers, hiring, installation and receipts."""

import asyncio

import pytest

from noria.client.receipt_files import JobReceipt, verify_receipt_file
from noria.inference.gateway.hiring import fetch_model
from noria.inference.models import offers
from noria.inference.models.store import ModelStore, is_intact
from noria.market.messages import ModelList, Models
from noria.operate.receipt_rerun import CannotRerun, rerun
from noria.oracle.observer_sandbox import FunctionSandbox, SandboxUnavailable
from tests.contracts.network import up_to_wages, without_wages
from tests.inference.streaming.world import PROMPT, ask, new_answer
from tests.inference.tiny_model import install_tiny


@pytest.mark.long
async def test_the_remedy_of_a_guided_receipt_installs_its_model(world, tmp_path, monkeypatch):
    await world.miner()
    (job, notes), answer = await world.hire(guided=True), new_answer(world.model, 10, presence_penalty=1)
    assert (job.is_guided, notes) == (True, [])
    stream, path = ask(job, await job.choose(0, wait_seconds=60), answer), tmp_path / "receipt.json"
    JobReceipt("tiny", await stream.result(), input=stream.order.input).save(path)
    checked = verify_receipt_file(path)

    monkeypatch.setenv("NORIA_MODELS", str(tmp_path / "reader"))
    with pytest.raises(CannotRerun, match=f"noria model install 0x{world.installed.guided_id.hex()}"):
        rerun(path, checked)
    copy = await fetch_model(world.chain, checked.program, ModelStore())
    assert (copy.program_id, is_intact(copy)) == (world.installed.program_id, True)
    again = await asyncio.to_thread(rerun, path, checked)
    assert (again.prompt, again.answer) == (PROMPT, answer.text)
    assert ModelStore().installed() == [copy]
    assert len(list(copy.folder.iterdir())) == 4


@pytest.mark.long
async def test_a_job_is_guided_unless_that_costs_it_miners(world):
    guided, plain = await world.miner(), await world.miner()

    async def list_plain(request, answer):
        return ModelList([world.installed.program_id]) if isinstance(answer, ModelList) else answer

    plain.tamper = list_plain
    job, [note] = await world.hire(guided=True)
    assert not job.is_guided
    assert "1 of 2 miners lack it" in note
    result = await ask(job, await job.choose(0, wait_seconds=60), new_answer(world.model, 1)).result()
    assert result.program == world.installed.program_id
    job, notes = await world.hire(guided=True, miners=1)
    assert (job.is_guided, await job.choose(0, wait_seconds=60), notes) == (True, guided.address, [])


@pytest.mark.long
@pytest.mark.parametrize(
    ("world", "is_guided"), [([up_to_wages], True), ([without_wages], False)], indirect=["world"]
)
async def test_a_stranger_earns_no_royalty_from_the_guided_id(world, is_guided):
    await world.miner()
    world.chain.market.publish(50, world.installed.guided_id)
    job, notes = await world.hire(guided=True)
    assert (job.is_guided, "royalty" not in "".join(notes)) == (is_guided, is_guided)
    assert (await job.lifecycle.chain.job(job.number)).royalty == 0


@pytest.mark.parametrize("world", [[without_wages]], indirect=True)
async def test_a_models_developer_keeps_the_royalty(world):
    await world.miner()
    world.chain.market.publish(50, world.installed.program_id)
    job, _ = await world.hire(guided=True)
    assert not job.is_guided
    assert (await job.lifecycle.chain.job(job.number)).royalty > 0


async def test_a_full_list_keeps_every_plain_id(tmp_path, monkeypatch):
    monkeypatch.setattr(offers, "MODELS_MAX", 3)
    store = ModelStore(tmp_path)
    first, second = install_tiny(store, "a"), install_tiny(store, "b", 1)
    offered = offers.OfferedModels(store, 1 << 30)
    plain = [first.program_id, second.program_id]
    assert (await offered.answer(Models(), "peer")).models == [*plain, first.guided_id]
    first.program_path.unlink()
    assert (await offered.answer(Models(), "peer")).models == [*plain, second.guided_id]


def test_a_reporter_takes_no_guided_id(tiny_model):
    with FunctionSandbox() as sandbox:
        for find in (sandbox.find, sandbox.model):
            with pytest.raises(SandboxUnavailable, match=tiny_model.program_id.hex()):
                find(tiny_model.guided_id)
