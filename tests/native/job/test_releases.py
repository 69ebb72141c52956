"""A native job with miners of the previous release, and with older ones. All tests run in virtual time."""

import asyncio
from importlib.metadata import version
from types import SimpleNamespace

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from noria.market.messages import Collect, Hello, Native, decode_request
from noria.market.requester.errors import NoMachine
from noria.native.files.mirror import LACKS_MIRROR
from noria.native.matchmaking.search import NativeSearch, NoNativeOffer
from noria.native.matchmaking.software import SoftwareSurvey, software_lack
from noria.primitives.addresses import checksum_address
from noria.primitives.releases import OLDEST_PEER, PEER_TOO_OLD, release_of
from tests.market.requester.fakes import PREVIOUS, ROOT, TODAY, TOO_OLD, key_of
from tests.market.requester.old_miners import named  # noqa: F401
from tests.native.fake_miners import Chain, Miner, Network, call_of, native_job
from tests.native.releases import abilities_of
from tests.native.virtual_jobs import calls, miner_of, restart, virtual
from tests.virtual_time import run_virtually


class RecordingMiner(Miner):
    def __init__(self, *arguments, **attributes):
        super().__init__(*arguments, requests_seen=[], **attributes)

    async def handle(self, data, *session):
        self.requests_seen.append(decode_request(data))
        return await super().handle(data, *session)

    async def respond(self, request, *session):
        return self.machine if isinstance(request, Native) else await super().respond(request, *session)


def test_the_fake_miners_move_with_each_release():
    assert (release_of(TODAY), release_of(PREVIOUS)) == (
        release_of(version("noria")),
        release_of(OLDEST_PEER),
    )
    assert [abilities_of(each).is_too_old for each in (TODAY, PREVIOUS, TOO_OLD)] == [False, False, True]


def test_a_miner_of_the_previous_release_gets_the_same_requests_without_the_forecast(tmp_path):
    some_calls = [call_of(2), *calls(8, 0.02)]

    async def requests_to(release):
        miner = RecordingMiner(1, release=release, content=b"a file")
        async with native_job(miner, spool=tmp_path) as world:
            assert all(unit.result() for unit in await world.run(*some_calls))
        return miner.requests_seen

    requests = run_virtually(requests_to(TODAY))
    older = [replace(each, forecast=UNSET) if isinstance(each, Collect) else each for each in requests]
    assert requests != older == run_virtually(requests_to(PREVIOUS))
    assert any(isinstance(each, Collect) and each.gather_milliseconds for each in requests)


@virtual
async def test_an_old_miner_is_named_and_gets_nothing_but_a_greeting(named):  # noqa: F811
    old, other = RecordingMiner(1, cores=4, release=TOO_OLD), Miner(2)
    async with native_job(old, other) as world:
        assert {miner_of(unit) for unit in await world.run(*calls(3))} == {other.address}
    assert [type(each) for each in old.requests_seen] == [Hello]
    assert named() == [checksum_address(old.address)]


@virtual
async def test_a_job_with_only_an_old_miner_says_so_and_closes():
    async with native_job(Miner(1, release=TOO_OLD)) as world:
        (unit,) = await world.run(call_of())
    assert isinstance(unit.error, NoMachine)
    assert PEER_TOO_OLD in str(unit.error)
    assert (world.job.view().spent, world.job.is_closed_on_chain) == ("0", True)


@virtual
async def test_a_miner_that_comes_back_as_an_old_one_keeps_only_what_it_has_earned():
    miner, other = Miner(1, cores=2), Miner(2)
    async with native_job(miner, other) as world:
        (first,) = await world.run(call_of(20, cores=2))
        (second,) = world.submit(call_of(20))
        await asyncio.sleep(5)
        miner.release = TOO_OLD
        await restart(miner)
        await second
    assert miner_of(second) == other.address
    assert miner.side.allowed == miner.side.earned == first.result().cost


@pytest.mark.parametrize("release", [TODAY, PREVIOUS, TOO_OLD])
@virtual
async def test_a_search_takes_no_offer_from_an_old_miner(release, named):  # noqa: F811
    miner = RecordingMiner(1, release=release)
    access = SimpleNamespace(genesis_root=ROOT, contact=Chain([miner]).contact)
    survey = SoftwareSurvey()

    def note(address, _, software):
        survey.note(address, software)

    search = NativeSearch(access, Network([miner], key_of(9).address), key_of(1), (), note)
    offers = [await search.offer_of(miner.address, "") for _ in range(2)]
    assert offers == [NoNativeOffer(PEER_TOO_OLD) if release == TOO_OLD else miner.machine] * 2
    assert len(named()) == (release == TOO_OLD)
    if release != TOO_OLD:
        software = survey.of(miner.address)
        assert software_lack(software, call_of(folder="/study")) == ("" if release == TODAY else LACKS_MIRROR)
        assert not software_lack(software, call_of())


@virtual
async def test_calls_with_mirror_avoid_a_hired_miner_that_refuses_the_option():
    old = Miner(1, cores=4, failure="invalid native call: Object contains unknown field `folder`")
    async with native_job(old, other := Miner(2)) as world:
        for _ in range(2):
            old.orders.clear()
            units = await world.run(*calls(3, folder="/home/ada/study"))
            assert set(map(miner_of, units)) == {other.address}
        assert not old.orders
    async with native_job(Miner(3, failure=old.failure)) as world:
        [unit] = await world.run(call_of(folder="/home/ada/study"))
    assert isinstance(unit.error, NoMachine)
    assert LACKS_MIRROR in str(unit.error)
