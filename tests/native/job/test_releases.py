"""A native job with miners of another release. All tests run in virtual time."""

import asyncio
from types import SimpleNamespace

import pytest

from noria.market.messages import Native, decode_request
from noria.market.requester.errors import JobStalled
from noria.native.matchmaking.search import NativeSearch, NoNativeOffer
from noria.primitives.addresses import checksum_address
from tests.market.requester.fakes import ROOT, key_of
from tests.market.requester.old_miners import named  # noqa: F401
from tests.native.fake_miners import Chain, Miner, Network, call_of, native_job
from tests.native.virtual_jobs import calls, miner_of, restart, virtual
from tests.releases import NEW, OLD, OWN, UPDATE_HERE, UPDATE_THERE


class RecordingMiner(Miner):
    def __init__(self, *arguments, **attributes):
        super().__init__(*arguments, requests_seen=[], **attributes)

    async def handle(self, data, *session):
        self.requests_seen.append(decode_request(data))
        return await super().handle(data, *session)

    async def respond(self, request, *session):
        return self.machine if isinstance(request, Native) else await super().respond(request, *session)


@virtual
async def test_an_old_miner_is_named_and_gets_no_request(named):  # noqa: F811
    old, other = RecordingMiner(1, cores=4, release=OLD), Miner(2)
    async with native_job(old, other) as world:
        assert {miner_of(unit) for unit in await world.run(*calls(3))} == {other.address}
    assert old.requests_seen == []
    assert named() == [checksum_address(old.address)]


@virtual
async def test_a_job_whose_only_miner_is_never_updated_says_so_and_closes():
    async with native_job(Miner(1, release=OLD)) as world:
        (unit,) = await world.run(call_of())
    assert isinstance(unit.error, JobStalled)
    assert UPDATE_THERE in str(unit.error)
    assert (world.job.view().spent, world.job.is_closed_on_chain) == ("0", True)


@virtual
async def test_a_miner_that_comes_back_as_an_old_one_keeps_only_what_it_has_earned():
    miner, other = Miner(1, cores=2), Miner(2)
    async with native_job(miner, other) as world:
        (first,) = await world.run(call_of(20, cores=2))
        (second,) = world.submit(call_of(20))
        await asyncio.sleep(5)
        miner.release = OLD
        await restart(miner)
        await second
    assert miner_of(second) == other.address
    assert miner.side.allowed == miner.side.earned == first.result().cost


@pytest.mark.parametrize(("release", "problem"), [(OWN, ""), (OLD, UPDATE_THERE), (NEW, UPDATE_HERE)])
@virtual
async def test_a_search_takes_no_offer_from_another_release(release, problem, named):  # noqa: F811
    miner = RecordingMiner(1, release=release)
    access = SimpleNamespace(genesis_root=ROOT, contact=Chain([miner]).contact)
    search = NativeSearch(access, Network([miner], key_of(9).address), key_of(1))
    offers = [await search.offer_of(miner.address, "") for _ in range(2)]
    assert offers == [NoNativeOffer(problem) if problem else miner.machine] * 2
    assert len(named()) == bool(problem)
