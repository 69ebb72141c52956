"""A real client leaves a sweep with a miner, which restarts and finishes it alone."""

import pytest

from noria.client.files.inputs.details import with_details
from noria.work.files.manifest import Entry, Folder
from noria.work.files.source import FolderSource
from noria.work.units.ids import blob_id
from tests.market.miner.conftest import echo, modules, pinned, pool, spin  # noqa: F401
from tests.market.requester.fakes import content_of
from tests.native.detached.detached_group import group as group
from tests.native.detached.world import until

pytestmark = pytest.mark.long
DATA = b"data" * 100_000


@pytest.mark.parametrize("is_clean", [True, False])
async def test_a_sweep_with_files_finishes_without_its_script_and_its_cancelled_call(
    group, tmp_path, is_clean
):
    (tmp_path / "data").write_bytes(DATA)
    chunk = blob_id(DATA)
    source = FolderSource(Folder([Entry("data", len(DATA), (chunk,))]), {chunk: (tmp_path / "data", 0)})
    await group.start(1)
    (machine,), (miner,) = group.machines, group.miners
    machine.file = b"picture"
    async with group.client(range(6), folder=with_details(source, b'{"data":[1,false]}', 1 << 20)) as client:
        await client.can_leave()
        client.runner.stop(client.units[4])
        client.runner.withdraw(b"4")
        await client.until(lambda: client.held.can_leave and client.held.calls == 5)
    (tmp_path / "data").unlink()
    machine.finish(2)
    await group.released(2)
    await until(lambda: len(machine.runs) == 3)
    if is_clean:
        await miner.service.commit_before_stop()
    else:
        miner.service._context.journal._apply = lambda statements: None
    await miner.stop()
    await miner.start()
    await until(lambda: len(machine.runs) == 4)
    assert machine.runs[3].folder.read(chunk) == DATA
    group.finish()
    await group.released(5)
    assert machine.finished == [b"0", b"1", b"2", b"3", b"5"]
    results = await group.collect([0, 1, 2, 3, 5])
    assert {content_of(result.files) for result in results.values()} == {b"picture"}
    assert (await group.charged(), len(machine.runs), group.warnings) == (5, 6, [])
