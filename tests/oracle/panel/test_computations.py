"""What computations change for the rounds and the seat."""

import asyncio

import pytest

from noria.oracle.hub import views
from noria.oracle.hub.events import Answered
from noria.oracle.observer_sandbox import Declined
from noria.oracle.sources.document import build_source
from tests.oracle.events import Dropped, Enlisted
from tests.oracle.panel.network import panel_network, virtual
from tests.work.modules import ECHO

pytestmark = pytest.mark.slow
MODULE = build_source({"noria": "source/2", "title": "Echo", "runtime": "wasm", "fuel": 9}, ECHO)


@virtual
async def test_a_slow_computation_delays_no_page_and_is_never_signed(tmp_path, monkeypatch):
    times = set()

    async def too_slow(source, data, sandbox, time):
        times.add(time)
        await asyncio.sleep(30)
        raise Declined("the computation needs more time")

    monkeypatch.setattr("noria.oracle.observer.observe_computation", too_slow)
    async with panel_network(tmp_path, 4) as net:
        await net.chain.publish(MODULE.terms, MODULE.data)
        slow, page = await net.ask(MODULE), await net.ask()
        assert (await net.next(Answered, blocks=3)).id == page.id
        await net.blocks(50)
        assert not [key for key in net.signed if key[1] == slow.question]
        seen = await net.run(net.view.observations(slow.question, slow.time + 60))
        assert ["needs more time" in each["problem"] for each in seen] == [True] * 4
        assert times == {slow.time}, "all tries need one time to share a run"


@pytest.mark.long
@virtual
async def test_a_reporter_that_lacks_a_program_loses_its_seat_until_it_has_it(tmp_path):
    async with panel_network(tmp_path, 5) as net:
        member = net.members[0]
        member.lacks = "install the model"
        for _ in range(3):
            await net.skip_terms()
            await net.blocks(12)
        assert await net.events(Dropped) == [Dropped(member.account.address)]
        assert (await views.read_seat(net.access, member.account.address)).is_idle
        assert member.status["reason"] == "the seat is not renewed: install the model"
        member.lacks = None
        assert (await net.next(Enlisted)).miner == member.account.address
