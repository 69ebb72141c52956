"""Small folders travel in their calls' orders."""

from noria.market.inline_folders import pack_inline, unpack_inline
from noria.market.messages import INLINE_FILES_BYTES_MAX
from noria.native.assignment.attempts import NativeUnit
from noria.work.files.manifest import Entry, Folder
from noria.work.files.source import FolderSource
from noria.work.units.ids import blob_id
from tests.native.fake_miners import Miner, Submitted, call_of, native_job
from tests.native.virtual_jobs import virtual


def source_of(path, content, names=("file",)):
    path.write_bytes(content)
    chunk = blob_id(content)
    return FolderSource(Folder([Entry(name, len(content), (chunk,)) for name in names]), {chunk: (path, 0)})


def test_only_a_small_and_unchanged_folder_is_packed(tmp_path):
    path = tmp_path / "file"
    source = source_of(path, b"twice", "ab")
    assert unpack_inline(pack_inline(source), source.folder.id).read(blob_id(b"twice")) == b"twice"
    assert pack_inline(source_of(path, bytes(INLINE_FILES_BYTES_MAX))) is not None
    assert pack_inline(source_of(path, bytes(INLINE_FILES_BYTES_MAX + 1))) is None
    assert pack_inline(source_of(path, b"other", map(str, range(20)))) is None
    assert pack_inline(source) is None


@virtual
async def test_only_a_repeated_folder_is_uploaded(tmp_path):
    async with native_job(Miner(1)) as world:
        await world.run(call_of())
        (assignment,) = world.job.lifecycle.roster.current
        for name, is_uploaded in zip("abb", [False, False, True], strict=True):
            unit = Submitted(call_of(), source_of(tmp_path / name, name.encode()))
            assignment.start(NativeUnit(unit.unit, unit.call))
            attempt = assignment.attempts[assignment.started]
            assert assignment.outbox.needs_upload(attempt) is is_uploaded
            assignment.cancel(attempt)
