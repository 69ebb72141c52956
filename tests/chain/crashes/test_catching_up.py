"""Deferred disk flushes during catch-up, and recovery from a crash while they are deferred."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest

from noria._core import Engine, StoreUnsettled
from noria.chain.recovery import open_engine
from noria.node.storage.data_dir import store_path
from tests.chain.crashes.killed_mining import Mined, acknowledged, check_chain, mining, read_line
from tests.chain.harness import agree, fast_network, final_roots, heads, running
from tests.node.networked import Networked, NetworkedNode
from tests.virtual_time import run_virtually

MARK = "noria.unsettled"


@pytest.mark.long
async def test_killed_while_it_does_not_wait_for_the_disk_an_engine_has_every_block(tmp_path: Path) -> None:
    mined: Mined = []
    data_dir = tmp_path / "chain"
    for turn in range(3):
        async with mining(data_dir, 1_000_000, 0, 1) as process:
            words = await read_line(process)
            assert words[0] == "ready"
            assert int(words[1]) >= len(mined)
            assert (store_path(data_dir) / MARK).exists()
            for _ in range(3 + 11 * turn):
                mined.append(acknowledged(await read_line(process)))
            process.kill()
            while words := await read_line(process):
                if len(words) == 4 and len(words[3].strip()) == 64:
                    mined.append(acknowledged(words))
        assert check_chain(data_dir, mined) - len(mined) <= turn + 1
        # Opening the store flushes it.
        assert not (store_path(data_dir) / MARK).exists()


@pytest.mark.long
def test_after_a_power_cut_the_engine_is_made_again_from_the_blocks(tmp_path: Path) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path))
        await network.run_to(44)
        node = network.nodes[0]
        head, final = node.chain.head.root, final_roots(node)
        assert final
        await node.stop()
        # Simulate a power cut while flushes were deferred.
        path = node.folder / "engine"
        (path / MARK).write_text("another run of the system\n")
        with pytest.raises(StoreUnsettled, match="delete the directory to sync again"):
            Engine(str(path), network.spec.engine_json())
        engine = open_engine(path, network.spec)
        assert engine.head.number == 0
        engine.close()
        await node.start()
        assert node.chain.head.root == head
        await network.run_to(80)
        assert len(heads(network)) == 1
        assert final_roots(node)[: len(final)] == final
        assert agree(network)
        await network.stop()

    run_virtually(story())


def test_an_engine_that_was_settled_is_opened_as_it_is(tmp_path: Path) -> None:
    spec = fast_network(tmp_path, 1).spec
    for sync in (True, False):
        engine = open_engine(tmp_path / "engine", spec)
        engine.defer_sync()
        assert (tmp_path / "engine" / MARK).exists()
        if sync:
            engine.sync()
            assert not (tmp_path / "engine" / MARK).exists()
        engine.close()
    open_engine(tmp_path / "engine", spec).close()
    assert not (tmp_path / "engine" / MARK).exists()
    shutil.rmtree(tmp_path / "engine")


class Watched:
    """An engine that records when flushes are deferred."""

    def __init__(self, engine: Engine, said: list[str]) -> None:
        self._engine, self._said = engine, said

    def __getattr__(self, name: str) -> Any:
        if name in ("defer_sync", "sync"):
            self._said.append(name)
        return getattr(self._engine, name)


@pytest.mark.long
def test_only_a_node_that_is_far_behind_does_not_wait_for_the_disk(tmp_path: Path) -> None:
    async def story() -> None:
        network = Networked(tmp_path)
        said: dict[str, list[str]] = {}

        async def join(number: int, name: str = "", *, mines: bool = True) -> NetworkedNode:
            node = NetworkedNode(network, number, mines, name)
            notes = said.setdefault(name or str(number), [])
            node.wrap = lambda engine: Watched(engine, notes)
            network.nodes.append(node)
            network.speakers.append(node)
            await node.start()
            return node

        for number in range(4):
            await join(number)
        await network.run_to(110)
        late = await join(0, "late", mines=False)
        await network.run_to(116)
        assert late.chain.head.node.height >= network.speakers[0].chain.head.node.height - 1
        await network.stop()
        assert said["late"] == ["defer_sync", "sync"]
        assert [said[str(number)] for number in range(4)] == [[]] * 4

    run_virtually(story())
