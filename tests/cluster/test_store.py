"""An agent's files are checked, bounded and its own."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from noria.cluster.agent.link import LeaseEnded
from noria.cluster.agent.sandbox import agent_cache
from noria.cluster.agent.store import AgentFileStore, private_folder
from noria.work.folders import compiled_folder
from noria.work.units.ids import BLOB_TAG, blob_id
from noria.work.workers import MachineFailure

SIZE = 5000


async def fetch(store, letter, sent=None):
    async def get(name, offset):
        return (sent or letter) * SIZE

    name = blob_id(letter * SIZE)
    await store.pin({name: SIZE})
    await store.fill(name, SIZE, BLOB_TAG, get)
    return name


async def test_files_in_use_stay_and_others_make_room(tmp_path):
    store = AgentFileStore(tmp_path, 2 * SIZE)
    await fetch(store, b"a")
    second = await fetch(store, b"b")
    third = asyncio.create_task(fetch(store, b"c"))
    await asyncio.sleep(0)
    assert len(list(tmp_path.iterdir())) == 2
    store.unpin([second])
    await third
    assert {path.read_bytes()[:1] for path in tmp_path.iterdir()} == {b"a", b"c"}
    with pytest.raises(MachineFailure, match="no room for 15,000"):
        await store.pin({bytes(32): 3 * SIZE})


async def test_the_next_task_continues_an_interrupted_file(tmp_path):
    store = AgentFileStore(tmp_path, SIZE)
    get = AsyncMock(side_effect=[b"a" * 2000, LeaseEnded(), b"a" * 2000, LeaseEnded()])
    name = blob_id(b"a" * SIZE)
    for _ in range(2):
        await store.pin({name: SIZE})
        with pytest.raises(LeaseEnded):
            await store.fill(name, SIZE, BLOB_TAG, get)
        store.unpin([name])
    assert [call.args[1] for call in get.mock_calls] == [0, 2000, 2000, 4000]
    other = await fetch(store, b"b")
    assert list(tmp_path.iterdir()) == [store.path(other)]


async def test_a_damaged_file_is_not_kept_and_is_fetched_again(tmp_path):
    store = AgentFileStore(tmp_path, SIZE)
    with pytest.raises(MachineFailure, match="damaged"):
        await fetch(store, b"a", sent=b"b")
    assert list(tmp_path.iterdir()) == []
    name = await fetch(store, b"a")
    store.path(name).unlink()
    store.distrust([name])
    assert store.path(await fetch(store, b"a")).read_bytes() == b"a" * SIZE


def test_an_agent_deletes_the_stores_of_killed_agents_only(tmp_path):
    with private_folder(tmp_path) as live:
        dead = live.with_name(f"{live.name}-dead")
        dead.mkdir()
        (dead / "lock").touch()
        with private_folder(tmp_path) as new:
            assert set(tmp_path.iterdir()) == {live, new}
            assert new.stat().st_mode & 0o077 == 0


def test_agents_do_not_write_the_nodes_compiled_code():
    assert not agent_cache().is_relative_to(compiled_folder())
