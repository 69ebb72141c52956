"""A miner offers and runs only what its owner's list covers, and keeps that list to itself."""

import pytest

from noria.jail.connections.destinations import AllowList
from noria.jail.miner.places import MachineProfile, places_for
from noria.market.messages import Native, Order, encode_message, native_digest
from tests.market.miner.conftest import echo, modules, pinned, pool, spin  # noqa: F401
from tests.market.miner.fake_chain import BOSS, ROOT
from tests.market.miner.world import STRANGER, a_miner, declined
from tests.native.miner_world import GIB, World, call

pytestmark = pytest.mark.slow

OWNERS_LIST = "*.hub.noria.test,db.noria.test:5432=127.0.0.9,private.noria.test"
DATABASE = "db.noria.test:5432"


@pytest.fixture
async def world(tmp_path, pool, pinned):  # noqa: F811
    made = World(allowed=AllowList.parse(OWNERS_LIST))
    async with a_miner(tmp_path, pool, pinned, workers=2, start_native=made.host) as made.miner:
        yield made


async def offer_for(world, *connect, key=BOSS):
    return await world.miner.ask(Native(key.sign(native_digest(ROOT, "boss")), "", connect), "boss")


async def refusals(world, *lists):
    """Order one call for each list, and return the miner's refusals."""
    boss = await world.hire()
    units = [call(boss, number, connect=connect) for number, connect in enumerate(lists)]
    return (await world.miner.ask(Order(boss.job, boss.k, units, None), boss.peer)).refused


async def test_an_offer_names_the_missing_entries_and_nothing_else_of_the_list(world):
    covered = ("*.eu.hub.noria.test:443", "a.b.hub.noria.test:443", DATABASE)
    missing = ("*.noria.test:443", "db.noria.test:443", "evilhub.noria.test:443", "hub.noria.test:443")
    assert (await offer_for(world, *covered)).missing == ()
    offer = await offer_for(world, *sorted(covered + missing))
    assert (offer.missing, set(offer.connect)) == (missing, {*covered, *missing})
    assert not any(word in encode_message(offer) for word in (b"private", b"127.0.0.9", b"*.hub"))
    assert await declined(offer_for(world, DATABASE, key=STRANGER)) == "not-member"


async def test_a_malformed_list_gets_no_offer(world):
    too_many = tuple(f"n{number:02}.noria.test:443" for number in range(65))
    for entries in [("*",), ("db.noria.test",), (f"{DATABASE}=127.0.0.1",), (DATABASE, DATABASE), too_many]:
        assert await declined(offer_for(world, *entries)) == "malformed", entries


async def test_a_machine_whose_jail_cannot_connect_allows_nothing(world):
    world.allowed = AllowList()
    assert (await offer_for(world, DATABASE)).missing == (DATABASE,)
    [refused] = await refusals(world, (DATABASE,))
    assert DATABASE in refused.message


async def test_each_order_is_checked_again(world):
    [refused] = await refusals(world, (DATABASE, "other.noria.test:443"), (DATABASE,))
    assert refused.number == 0
    assert "does not allow other.noria.test:443" in refused.message
    assert "--native-connect" in refused.message
    assert (await world.run(0)).call.connect == (DATABASE,)
    assert [run.requester for run in world.runs] == [f"0x{BOSS.address.hex()}"]


async def test_the_miners_own_list_binds_a_machine_that_allows_more(world):
    world.allowed = AllowList.parse("other.noria.test")
    assert (await offer_for(world, "other.noria.test:443")).missing == ("other.noria.test:443",)
    [refused] = await refusals(world, ("other.noria.test:443",))
    assert "does not allow other.noria.test:443" in refused.message


def test_one_machine_must_allow_the_whole_list():
    def place(cores, entries):
        return MachineProfile(cores, GIB, [], bool, allowed=AllowList.parse(entries))

    first, second = "a.noria.test:443", "b.noria.test:443"
    everything = AllowList.parse("*.noria.test")
    halves = [place(8, first), place(4, second)]
    small = place(1, "*.noria.test")
    assert places_for(halves, everything, (first, second)) == (halves, (second,))
    assert places_for([*halves, small], everything, (first, second)) == ([small], ())
    assert places_for([small], AllowList.parse(second), (first, second)) == ([small], (first,))
    assert places_for([], everything, (first,)) == ([], (first,))
