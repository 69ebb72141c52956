"""Acknowledged blocks survive a kill, a full disk and a restart."""

from __future__ import annotations

from pathlib import Path

import pytest

from noria._core import StoreLocked
from noria.node.dev.node import DevConfig, DevNode
from noria.node.storage.data_dir import store_path
from tests.chain.crashes.killed_mining import Mined, acknowledged, check_chain, mining, read_line


@pytest.mark.long
@pytest.mark.parametrize("rounds", [5])
async def test_a_killed_node_loses_nothing_that_it_acknowledged(tmp_path: Path, rounds: int) -> None:
    mined: Mined = []
    data_dir = tmp_path / "chain"
    for turn in range(rounds):
        async with mining(data_dir, 1_000_000) as process:
            words = await read_line(process)
            assert words[0] == "ready"
            assert int(words[1]) >= len(mined), "the node came back behind what it had acknowledged"
            # Interrupt the process at a different point each time.
            for _ in range(3 + 7 * turn):
                mined.append(acknowledged(await read_line(process)))
            process.kill()
            # Lines printed just before the kill count too.
            while words := await read_line(process):
                if len(words) == 4 and len(words[3].strip()) == 64:
                    mined.append(acknowledged(words))
        head = check_chain(data_dir, mined)
        assert head - len(mined) <= turn + 1, "at most the block in the making is there beside them"


@pytest.mark.long
async def test_a_full_disk_is_named_and_loses_nothing(tmp_path: Path) -> None:
    mined: Mined = []
    data_dir = tmp_path / "chain"
    async with mining(data_dir, 3) as process:
        assert (await read_line(process))[0] == "ready"
        mined += [acknowledged(await read_line(process)) for _ in range(3)]
        assert await read_line(process) == ["done"]
    size = max(path.stat().st_size for path in store_path(data_dir).rglob("*") if path.is_file())
    async with mining(data_dir, 1_000, size + 1_000_000) as process:
        assert await read_line(process) == ["ready", "3"]
        while (words := await read_line(process))[0] == "mined":
            mined.append(acknowledged(words))
        assert words[:2] == ["error", "StoreFull"]
        assert await process.wait() == 0
    assert 3 < len(mined) < 1_000
    assert check_chain(data_dir, mined) == len(mined)
    # Once space is available, the node resumes its chain.
    async with mining(data_dir, 2) as process:
        assert await read_line(process) == ["ready", str(len(mined))]
        mined += [acknowledged(await read_line(process)) for _ in range(2)]
        assert await read_line(process) == ["done"]
    assert check_chain(data_dir, mined) == len(mined)


@pytest.mark.long
async def test_two_nodes_cannot_share_a_folder(tmp_path: Path) -> None:
    async with mining(tmp_path / "chain", 1_000_000) as process:
        assert (await read_line(process))[0] == "ready"
        with pytest.raises(StoreLocked) as caught:
            await DevNode(DevConfig(data_dir=tmp_path / "chain")).start()
        assert "\n" not in str(caught.value)
        acknowledged(await read_line(process))  # the first one is not troubled
    async with DevNode(DevConfig(data_dir=tmp_path / "chain")) as node:
        assert node.chain.head.number >= 1
