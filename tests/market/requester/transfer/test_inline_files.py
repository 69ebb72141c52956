"""Small folders that travel inside the orders of a verified job. In virtual time."""

import asyncio

import pytest

from noria.market.messages import Order, PutChunks
from noria.market.requester.assignment.folders import UPLOADS_MAX
from noria.work.files.source import ChunkUnavailable
from tests.market.requester.fakes import Behaviour
from tests.market.requester.job_inputs import right
from tests.market.requester.jobs import running_job
from tests.market.requester.transfer.lines import Line, LineMiner
from tests.market.requester.verification.audited_jobs import virtually
from tests.work.files.folders import source_of


class InlineMiner(LineMiner):
    def __init__(self, **behaviour):
        super().__init__(0, Line())
        self.behaviour = Behaviour(**behaviour)
        self.inline = 0

    async def respond(self, request, *session):
        if isinstance(request, Order):
            self.inline += sum(unit.files is not None for unit in request.units)
        return await super().respond(request, *session)


def folders(tmp_path, names):
    return [source_of(tmp_path, {name: name.encode()}) for name in names]


async def run(miner, sources, meanwhile=bool):
    async with running_job([miner], replicas=1) as job:
        job.chain.block_seconds = 0.25
        units = [job.order(b"%d" % number, folder=each)[0] for number, each in enumerate(sources)]
        meanwhile()
        await asyncio.wait([unit.future for unit in units], timeout=250)
    return units


@pytest.mark.parametrize(("names", "inline"), [("abc", 3), ("aaa", 1)])
@virtually
async def test_only_a_new_folder_travels_inline(tmp_path, names, inline):
    miner = InlineMiner()
    right(await run(miner, folders(tmp_path, names)))
    assert (miner.inline, miner.received.count(PutChunks)) == (inline, 0)


@virtually
async def test_a_changed_file_fails_only_its_own_unit(tmp_path):
    sources = folders(tmp_path, "abc")
    first, changed, last = await run(InlineMiner(), sources, lambda: (tmp_path / "b").write_text("?"))
    right([first, last])
    assert isinstance(changed.future.exception(), ChunkUnavailable)


@virtually
async def test_a_miner_cannot_ask_for_the_same_files_for_ever(tmp_path):
    miner = InlineMiner(loses=lambda: True)
    units = await run(miner, folders(tmp_path, "ab"))
    assert all("lost the same files" in str(unit.future.exception()) for unit in units)
    assert miner.inline <= len(units) * UPLOADS_MAX
