"""Which miners a native job hires, and the error that lists why none can run a call."""

from dataclasses import replace

from noria.market.messages import NativeOffer
from noria.native.matchmaking.search import MinerOffer, choose_miners, no_machine
from noria.native.thread import native_config
from noria.primitives.types import Address
from tests.market.requester.fakes import PRICE
from tests.native.fake_miners import GIB, Miner, Submitted, call_of, config_of


def test_the_miners_stay_apart_if_the_error_prints_as_one_line():
    error = no_machine({Address(bytes(20)): "has 1 of 2 cores", Address(b"\x11" * 20): "is unreachable"}, 1)
    assert " ".join(str(error).split()) == (
        f"no miner can run this call: 0x{'00' * 20} has 1 of 2 cores; 0x{'11' * 20} is unreachable"
    )


SIZES = {"small": (1, 2), "cheap": (2, 4), "plain": (2, 4), "deep": (1, 64), "wide": (8, 8)}
OFFERS = {
    name: MinerOffer(PRICE + rank, NativeOffer(cores, memory * GIB, GIB, [], True, []))
    for rank, (name, (cores, memory)) in enumerate(SIZES.items())
}


def hired(most, *calls):
    units = [Submitted(call).unit for call in calls]
    offers, first = choose_miners(OFFERS, {}, units, config_of([Miner(1)]).plan, most)
    return list(offers), units.index(first)


async def test_a_small_first_call_also_hires_the_largest_miners():
    assert hired(3, call_of()) == (["small", "deep", "wide"], 0)
    assert hired(1, call_of(cores=2)) == (["cheap"], 0)


async def test_a_large_first_call_also_hires_the_small_ones_but_gives_them_no_money():
    assert hired(16, call_of(cores=8)) == (["wide", "small", "cheap", "plain", "deep"], 0)
    assert (
        native_config(config_of([Miner(1)]), OFFERS, call_of(cores=8), SIZES.keys() - {"wide"}).plan.share
        == 0
    )


async def test_an_impossible_first_call_does_not_fail_the_others():
    assert hired(1, call_of(cores=9), call_of(limit=7_000_000), call_of()) == (["small"], 2)


async def test_machines_without_the_first_command_are_hired_too_but_last():
    call = call_of()
    offers = {**OFFERS, "wide": replace(OFFERS["wide"], software={call.command[0]: False})}
    for most, names in ((3, ["small", "cheap", "deep"]), (16, list(SIZES))):
        chosen, _ = choose_miners(offers, {}, [Submitted(call).unit], config_of([Miner(1)]).plan, most)
        assert list(chosen) == names
