"""A job's list decides which miners it hires, before it locks money."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from noria.jail.protocol.calls import PROGRAM, Call, pack_header
from noria.market.messages import NativeOffer
from noria.market.requester.errors import NoMachine
from noria.market.requester.units import WorkUnit, make_part
from noria.native.matchmaking.search import MinerOffer
from noria.native.matchmaking.software import SoftwareSurvey
from noria.native.thread import NativeJobThread

HUB = ("hub.noria.test:443",)
LARGE = NativeOffer(64, 1 << 40, 1 << 30, [], True, [])
OLD, REFUSING, CONSENTING = (bytes([number]) * 20 for number in range(3))
OFFERS = {
    OLD: MinerOffer(1, LARGE),
    REFUSING: MinerOffer(1, replace(LARGE, connect=HUB, missing=HUB)),
    CONSENTING: MinerOffer(9, replace(LARGE, cores=1, connect=HUB)),
}


async def hired(miners, jobs_list, calls_list):
    async def ask(*_):
        return {miner: OFFERS[miner] for miner in miners}, {}

    async def members():
        return miners

    call = Call(1, 1 << 30, 60, b"", ("true",), connect=calls_list)
    unit = WorkUnit(PROGRAM, (make_part(pack_header(call)),), call.fuel_limit, on_result=id, on_error=id)
    settings = SimpleNamespace(named=(), miners=8)
    thread = object.__new__(NativeJobThread)
    vars(thread).update(settings=settings, _connect=jobs_list, _ask_miners=ask, _members=members)
    vars(thread).update(_software=SoftwareSurvey(), _sleepers=None)
    offers, _ = await thread._hire(SimpleNamespace(replicas=1, budget=10**24), [unit])
    return list(offers)


async def test_a_job_without_a_list_hires_every_miner():
    assert await hired(list(OFFERS), (), ()) == list(OFFERS)


@pytest.mark.parametrize("lists", [(HUB, HUB), (HUB, ()), ((), HUB)])
async def test_a_job_with_a_list_passes_over_cheaper_and_larger_miners(lists):
    assert await hired(list(OFFERS), *lists) == [CONSENTING]
    with pytest.raises(NoMachine, match=rf"(?s)has not agreed to {HUB[0]}.*does not allow {HUB[0]}"):
        await hired([OLD, REFUSING], *lists)
