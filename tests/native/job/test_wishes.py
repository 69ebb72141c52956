"""A call runs only on the machines, and with the labels, that it asks for."""

from contextlib import closing
from functools import partial

import msgspec
import pytest

from noria.market.messages import (
    LABELS_MAX,
    MalformedWorkMessage,
    Native,
    decode_answer,
    encode_message,
    native_digest,
)
from noria.market.miner import replay
from noria.market.miner.context import MinerContext
from noria.market.requester.errors import NoMachine
from noria.market.requester.machine_wish import MachineWish
from noria.native.detached.book import OrderBook
from tests.market.miner.conftest import echo, modules, pinned, pool, spin  # noqa: F401
from tests.market.miner.fake_chain import BOSS
from tests.market.miner.fake_chain import ROOT as MINERS_ROOT
from tests.market.miner.world import a_miner
from tests.native.detached.detached_group import group as group
from tests.native.detached.world import until
from tests.native.fake_miners import Miner, Submitted, call_of, ended, native_job
from tests.native.miner_world import World
from tests.native.virtual_jobs import miner_of, virtual

GPU = MachineWish(labels=frozenset(["gpu"]))


def labelled(number, *labels, cores=1):
    miner = Miner(number, cores)
    miner.machine = msgspec.structs.replace(miner.machine, labels=labels)
    return miner


def submit(world, wish, count=1, seconds=1):
    units = [Submitted(call_of(seconds)) for _ in range(count)]
    for each in units:
        each.unit.wish = wish
        world.job.add(each.unit)
    return units


@pytest.mark.parametrize("seconds", [0.02, 3])
@virtual
async def test_calls_wait_for_their_machines_although_others_are_idle(seconds):
    large, chosen, with_gpu = labelled(1, cores=8), labelled(2), labelled(3, "ssd", "gpu")
    async with native_job(large, chosen, with_gpu) as world:
        by_address = submit(world, MachineWish(frozenset([chosen.address])), 12, seconds)
        by_label = submit(world, GPU, 12, seconds)
        (other,) = submit(world, MachineWish())
        await ended([*by_address, *by_label, other])
    assert set(map(miner_of, by_address)) == {chosen.address}
    assert set(map(miner_of, by_label)) == {with_gpu.address}
    assert miner_of(other) == large.address


@virtual
async def test_a_call_whose_label_no_miner_has_fails_and_lists_the_labels():
    async with native_job(labelled(1, "big", "ssd"), labelled(2)) as world:
        (unit,) = await ended(submit(world, GPU))
    assert isinstance(unit.error, NoMachine)
    assert "lacks the label gpu (it has big, ssd)" in str(unit.error)


@pytest.mark.parametrize("labels", [("\x1b[2J",), ("gpu\n",), ("x" * 65,), ("x",) * (LABELS_MAX + 1)])
def test_an_offer_with_hostile_labels_is_malformed(labels):
    with pytest.raises(MalformedWorkMessage):
        decode_answer(encode_message(labelled(1, *labels).machine))


@pytest.mark.slow
async def test_a_miner_offers_its_labels(tmp_path, pool, pinned):  # noqa: F811
    signature = BOSS.sign(native_digest(MINERS_ROOT, "boss"))
    async with a_miner(tmp_path, pool, pinned, start_native=World().host) as miner:
        miner.service._handler._labels = ("gpu",)
        assert (await miner.ask(Native(signature), "boss")).labels == ("gpu",)


@pytest.mark.long
async def test_a_detached_call_keeps_its_machine_without_its_script(group):
    await group.start(2, 1)
    wish = MachineWish(frozenset([group.miners[1].address]))
    await group.detach(range(3), wish=wish)
    with closing(OrderBook(group.folder)) as book:
        assert {(order.miner, order.unit.work.wish) for order in book.orders()} == {(*wish.miners, wish)}


@pytest.mark.long
async def test_a_stored_call_does_not_start_where_its_label_was_withdrawn(group, monkeypatch):
    def give_labels(*labels):
        monkeypatch.setattr(
            "tests.inference.streaming.world.MinerContext", partial(MinerContext, labels=labels)
        )

    monkeypatch.setattr(replay, "LOOK_SECONDS", 0.01)
    monkeypatch.setattr(replay, "ALONE_SECONDS", 0)
    wishes = {0: MachineWish(), 1: GPU, 2: MachineWish(labels=frozenset(["ssd"]))}
    give_labels("gpu", "ssd")
    await group.start(1)
    async with group.client() as client:
        for name, wish in wishes.items():
            client.submit([name], wish=wish)
        await client.can_leave()
    await group.stop(0)
    give_labels("ssd")
    (machine,) = group.machines
    machine.runs.clear()
    await group.miners[0].start()
    group.finish()
    await until(lambda: b"2" in machine.finished)
    async with group.client() as client:
        for name, wish in wishes.items():
            client.submit([name], wish=wish)
        await client.ended()
    assert sorted(machine.finished) == [b"0", b"2"]
    assert set(client.results) == {0, 2}
    assert "lacks the label gpu" in str(client.errors[1])
