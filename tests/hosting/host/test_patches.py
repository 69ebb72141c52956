"""Patches between chunks, and the copies of states that use them."""

import asyncio
import random
import struct
from contextlib import closing
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.hosting import messages as wire
from noria.hosting.host import content
from noria.hosting.host.content import InvalidPatch, apply_patch, make_patch
from noria.hosting.host.store import AppStore
from noria.hosting.services.attributes import PathAttributes, attribute_files
from noria.hosting.state import state_of
from noria.network.errors import RequestRefused
from noria.work.files.manifest import Entry
from noria.work.units.ids import blob_id

NOISE = random.Random(0).randbytes(20_000)
EDITS = st.lists(st.tuples(st.integers(0, 20_000), st.integers(0, 50), st.binary(max_size=50)), max_size=5)


def edited(data, edits):
    result = bytearray(data)
    for at, length, new in edits:
        start = at % (len(result) + 1)
        result[start : start + length] = new
    return bytes(result)


def step(new_bytes, offset, length):
    return struct.pack("<III", new_bytes, offset, length)


@given(st.sampled_from([NOISE, bytes(5_000), NOISE[:70] * 50]) | st.binary(), EDITS)
def test_a_patch_gives_its_chunk_and_costs_what_has_changed(base, edits):
    chunk = edited(base, edits)
    patch = make_patch(base, chunk)
    assert apply_patch(base, patch, len(chunk)) == chunk
    assert len(patch) <= (24 + 1_100 * len(edits) if base == NOISE else len(chunk) + 12)


@given(EDITS, EDITS)
def test_a_damaged_patch_is_refused_or_stays_within_its_size(edits, damage):
    patch = edited(make_patch(NOISE, edited(NOISE, edits)), damage)
    try:
        chunk = apply_patch(NOISE, patch, len(NOISE))
    except InvalidPatch:
        return
    assert len(chunk) <= len(NOISE)


def test_each_limit_of_a_patch_is_named():
    for patch, problem in {
        b"": "truncated",
        step(2**32 - 1, 0, 0): "beyond",
        step(0, 1, len(NOISE)): "beyond",
        step(0, 0, len(NOISE)) * 8_000: "more than 1,000,000 bytes",
        step(0, 0, 0) * (content.STEPS_MAX + 1): "too many steps",
    }.items():
        with pytest.raises(InvalidPatch, match=problem):
            apply_patch(NOISE, patch, 1_000_000)


def test_a_chunk_with_more_changes_than_steps_still_arrives(monkeypatch):
    monkeypatch.setattr(content, "STEPS_MAX", 3)
    chunk = edited(NOISE, [(at, 1, b"new") for at in range(0, 20_000, 2_000)])
    assert apply_patch(NOISE, make_patch(NOISE, chunk), len(chunk)) == chunk


def save_state(files, *stores):
    def entries(files):
        return [Entry(path, len(data), (blob_id(data),) if data else ()) for path, data in files.items()]

    times = {path: PathAttributes("file", None, len(data)) for path, data in files.items()}
    files = files | attribute_files(times, entries(files))
    state = state_of(entries(files), b"salt")
    for store in stores:
        store.save({blob_id(data): data for data in (state.manifest, *files.values())})
    return state


@pytest.fixture
def stores(tmp_path, monkeypatch):
    monkeypatch.setattr(content, "RETRY_SECONDS", 0.01)
    with closing(AppStore(tmp_path / "leader")) as leader, closing(AppStore(tmp_path / "own")) as own:
        yield leader, own


async def copy(stores, old, new, *hosts):
    """Fetch a state from hosts that each alter the leader's patches, and return the bytes received."""
    leader, own = stores
    giver, answers = content.Content(leader, list, None), []

    async def ask(host, body):
        if isinstance(body, wire.GetPatches):
            chunks = host(await giver.give_patches(body))
        else:
            chunks = await giver.give(body.ids, pins=True)
        answers.append(wire.encode(wire.Chunks(chunks)))
        return answers[-1]

    async with asyncio.timeout(60):
        assert await content.Content(own, lambda: hosts, ask).fetch(new.id, old.id) == new
    assert all(own.read(chunk) == leader.read(chunk) for chunk in new.chunks)
    return sum(map(len, answers))


@pytest.mark.parametrize("count", [50, 5_000])
async def test_a_small_write_costs_little_with_any_number_of_files(stores, count):
    files = {f"app/uploads/of/this/year/and/month/{n}.txt": b"%d" % (n % 7) for n in range(count)}
    old = save_state(files | {"app/db": NOISE, "app/gone": b"x"}, *stores)
    new = save_state(files | {"app/db": edited(NOISE, [(900, 2, b"row")]), "app/z": b"new"}, stores[0])
    assert await copy(stores, old, new, lambda _: (), tuple) < 6_000


@pytest.mark.parametrize(
    "host",
    [
        Mock(side_effect=RequestRefused("too many open requests")),
        lambda _: (step(1, 0, 0) + b"x",),
        lambda _: (step(0, 0, 10) * 100_000,) * 2,
    ],
    ids=["a refusal", "another chunk", "endless"],
)
async def test_a_host_without_usable_patches_is_asked_for_whole_chunks(stores, host):
    old = save_state({"app/db": NOISE}, *stores)
    assert await copy(stores, old, save_state({"app/db": NOISE + b"row"}, stores[0]), host) > len(NOISE)


@pytest.mark.parametrize("holder", [0, 1])
async def test_a_copy_succeeds_if_one_side_lacks_the_base(stores, holder):
    old = save_state({"app/db": NOISE}, stores[holder])
    assert await copy(stores, old, save_state({"app/db": NOISE + b"row"}, stores[0]), tuple) > len(NOISE)


async def test_one_request_makes_a_host_search_a_bounded_amount(stores, monkeypatch):
    monkeypatch.setattr(content, "CHUNKS_BYTES_MAX", 2 * len(NOISE))
    small = {blob_id(NOISE[:n]): NOISE[:n] for n in range(100, 164)}
    stores[0].save(small | {blob_id(NOISE): NOISE})
    giver = content.Content(stores[0], list, None)
    assert len(await giver.give_patches(wire.GetPatches(tuple(small), (blob_id(NOISE),) * 64))) == 2
    assert await giver.give_patches(wire.GetPatches((bytes(32),), (None,))) == ()
