"""Large outputs of an assignment that is evicted or reactivated while its units end in other threads."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from noria.market.miner.storage.outputs import BLOCK_BYTES, OutputStore
from noria.work.blobs.errors import BlobCorrupt, BlobStoreError
from noria.work.blobs.store import BlobStore
from noria.work.units.ids import ProgramId, blob_id, program_id
from noria.work.workers import WorkerPool
from tests.market.miner.working_units import COPIES, ENOUGH, LONG, LONG_TURNS, copying
from tests.market.miner.world import a_miner

DATA = b"output" * 1_000
NAME = blob_id(DATA)


@pytest.fixture
def store(tmp_path: Path) -> Iterator[BlobStore]:
    with BlobStore(tmp_path / "blobs", quota_bytes=1 << 20, durable=False) as made:
        yield made


@pytest.fixture
def outputs(store: BlobStore) -> OutputStore:
    return OutputStore(store)


def before_it_is_stored(monkeypatch: pytest.MonkeyPatch, store: BlobStore, event: Callable[[], Any]) -> None:
    """Call `event` after an output is counted and before it is stored."""
    put = store.put_all

    def late(blobs: Any, **options: Any) -> None:
        monkeypatch.undo()
        event()
        put(blobs, **options)

    monkeypatch.setattr(store, "put_all", late)


def test_an_output_that_comes_when_its_assignment_is_over_is_not_held(
    monkeypatch: pytest.MonkeyPatch, store: BlobStore, outputs: OutputStore
) -> None:
    generation = outputs.begin(1)
    before_it_is_stored(monkeypatch, store, lambda: outputs.release(1))
    outputs.keep(1, generation, NAME, DATA)
    outputs.drop(1, generation, NAME)
    assert (store.holders(NAME), outputs.total(1)) == ([], 0)
    outputs.keep(1, generation, NAME, DATA)
    assert (store.holders(NAME), outputs.total(1)) == ([], 0)


@pytest.mark.parametrize("untaken", [0, 1])
def test_an_output_of_an_earlier_generation_is_ignored(
    monkeypatch: pytest.MonkeyPatch, store: BlobStore, outputs: OutputStore, untaken: int
) -> None:
    store.put(DATA)
    generation = outputs.begin(1)
    turns: list[int] = []

    def activate() -> None:
        turns.append(outputs.begin(1))
        outputs.resume(1, turns[0], [(NAME, len(DATA))] * untaken)

    before_it_is_stored(monkeypatch, store, activate)
    outputs.keep(1, generation, NAME, DATA)
    expected = (["output/1"] * untaken, len(DATA) * untaken)
    assert (store.holders(NAME), outputs.total(1)) == expected
    outputs.drop(1, generation, NAME)
    assert (store.holders(NAME), outputs.total(1)) == expected
    outputs.drop(1, turns[0], NAME)
    assert (store.holders(NAME), outputs.total(1)) == ([], 0)


def test_a_late_drop_does_not_affect_the_next_generation(store: BlobStore, outputs: OutputStore) -> None:
    first = outputs.begin(1)
    for _ in range(2):
        outputs.keep(1, first, NAME, DATA)
    second = outputs.begin(1)
    outputs.resume(1, second, [(NAME, len(DATA))])
    outputs.drop(1, first, NAME)
    assert store.holders(NAME) == ["output/1"]
    # A unit of the current generation has the same output.
    outputs.keep(1, second, NAME, DATA)
    outputs.drop(1, first, NAME)
    outputs.drop(1, second, NAME)
    assert store.holders(NAME) == ["output/1"]
    outputs.drop(1, second, NAME)
    assert store.holders(NAME) == []


async def test_reactivation_pins_only_the_outputs_of_released_results(
    tmp_path: Path, pool: WorkerPool, pinned: dict[ProgramId, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    program, path = program_id(COPIES), tmp_path / "copies.wasm"
    path.write_bytes(COPIES)
    entered, go_on = threading.Event(), threading.Event()
    async with a_miner(tmp_path / "m", pool, {**pinned, program: path}) as miner:
        requester = await copying(miner, program)
        await requester.order(requester.unit(0, LONG), voucher=ENOUGH)
        await requester.collect_all(1, taken=[])
        store, assignments = miner.uploads._store, miner.service._assignments

        def wait() -> None:
            entered.set()
            assert go_on.wait(20)

        before_it_is_stored(monkeypatch, store, wait)
        await requester.order(requester.unit(1, LONG))
        try:
            await asyncio.to_thread(entered.wait, 20)
            active = assignments.at(1, 0)
            assert active is not None
            await assignments._evict(active)
            await requester.hello()
        finally:
            go_on.set()
        # Run another unit to let the clean-up of the previous one finish.
        await requester.order(requester.unit(2, LONG + b"2"))
        await requester.collect_all(2, taken=[])
        await miner.wait_until(lambda: len(assignments._tasks) == len(list(assignments)))
        name = blob_id(LONG * LONG_TURNS)
        assert store.holders(name) == ["output/1"]
        assert await requester.read(0, 0)
        await requester.collect(0, taken=[0, 2])
        await miner.wait_until(lambda: not store.usage().pinned_bytes)


def test_an_output_is_read_whole_only_once_after_a_restart(
    monkeypatch: pytest.MonkeyPatch, store: BlobStore, outputs: OutputStore
) -> None:
    output = blob_id(b"abcde")
    outputs.keep(1, outputs.begin(1), output, b"abcde")
    monkeypatch.setattr(store, "get", Mock(wraps=store.get))
    for restarts in range(2):
        assert [outputs.read(1, output, at, 2) for at in (2, 0, 4, 2**53)] == [b"cd", b"ab", b"e", b""]
        assert store.get.call_count == restarts
        outputs.resume(1, outputs.begin(1), [(output, 5)])
    store.path(output).unlink()
    store.path(output).write_bytes(b"abcdX")
    with pytest.raises(BlobCorrupt):
        outputs.read(1, output, 0, 2)


@pytest.mark.parametrize("ending", [b"", b"en", b"enD", b"end!"])
def test_no_byte_leaves_that_was_damaged_while_the_miner_runs(
    store: BlobStore, outputs: OutputStore, ending: bytes
) -> None:
    blocks = b"a" * BLOCK_BYTES + b"b" * BLOCK_BYTES
    output = blob_id(blocks + b"end")
    outputs.keep(1, outputs.begin(1), output, blocks + b"end")
    assert outputs.read(1, output, len(blocks) - 1, 9) == b"bend"
    store.path(output).unlink()
    store.path(output).write_bytes(blocks + ending)
    assert outputs.read(1, output, BLOCK_BYTES - 1, 2) == b"ab"
    for error in (BlobCorrupt, BlobStoreError):
        with pytest.raises(error):
            outputs.read(1, output, len(blocks) - 1, 9)
