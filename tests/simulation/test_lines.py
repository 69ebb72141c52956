"""A simulated line has the speed, the queues and the time limits of a real one."""

import asyncio

import pytest

from noria.network.config import ProtocolSpec
from noria.network.errors import PeerNotConnected, RequestTimeout
from tests.simulation.kernel.client import simulate
from tests.simulation.kernel.network import SimulatedTransport
from tests.simulation.kernel.processes import Process
from tests.simulation.kernel.trace import now

pytestmark = pytest.mark.slow
MEGABYTE = 1_000_000
PLAIN = ProtocolSpec("/plain", MEGABYTE, MEGABYTE, timeout_seconds=1)
BULK = ProtocolSpec("/bulk", MEGABYTE, MEGABYTE, timeout_seconds=1, is_bulk=True)


async def start_echo(world, name):
    async def echo(request):
        return request.data

    async def listen():
        transport = SimulatedTransport(world.network, name, [PLAIN, BULK])
        transport.serve(PLAIN.name, echo)
        transport.serve(BULK.name, echo)
        return transport

    return await Process(name, world.computer(name)).spawn(listen())


async def on_a_laptop(world, story):
    """Run a story on a line that sends a megabyte in 8 s, and receives it in 1 s."""
    laptop, *_ = [await start_echo(world, name) for name in ("laptop", "one", "two")]
    line = world.network.shape(world.computer("laptop"), 1, 8)

    def ask(peer, protocol, size):
        return laptop.process.spawn(laptop.request(peer, protocol.name, bytes(size)))

    await story(world, ask, line)


async def connections_share_a_line(world, ask, line):
    answers = await asyncio.gather(ask("one", BULK, MEGABYTE), ask("two", BULK, MEGABYTE))
    assert answers == [bytes(MEGABYTE)] * 2
    assert now() == pytest.approx(18, abs=0.2)
    assert line.up.bytes == line.down.bytes == 2 * MEGABYTE
    assert world.network.line(world.computer("one")).down.bytes == MEGABYTE


async def the_slower_of_two_lines_decides(world, ask, line):
    world.network.shape(world.computer("one"), 2, 2)
    await ask("one", BULK, MEGABYTE)
    assert now() == pytest.approx(8 + 4, abs=0.2)


async def a_plain_request_ends_although_its_bytes_move(world, ask, line):
    with pytest.raises(RequestTimeout):
        await ask("one", PLAIN, MEGABYTE)
    assert now() == 1
    await asyncio.sleep(20)
    assert 300_000 < line.up.bytes < 400_000


async def only_a_bulk_request_outlasts_the_data_before_it(world, ask, line):
    ask("one", BULK, MEGABYTE)
    await asyncio.sleep(1)
    plain, bulk = ask("one", PLAIN, 1), ask("one", BULK, 1)
    assert await ask("two", PLAIN, 1) == bytes(1)
    with pytest.raises(RequestTimeout):
        await plain
    assert await bulk == bytes(1)
    assert 3 < now() < 4


async def a_trickle_ends_a_bulk_request(world, ask, line):
    asking = ask("one", BULK, MEGABYTE)
    await asyncio.sleep(1)
    world.network.shape(world.computer("laptop"), 0.03, 8)
    with pytest.raises(RequestTimeout):
        await asking
    assert 16 < now() < 40


async def silence_ends_a_bulk_request_however_much_has_moved(world, ask, line):
    world.network.transports["one"].process.stall(1_000)
    with pytest.raises(RequestTimeout):
        await ask("one", BULK, MEGABYTE)
    assert now() == pytest.approx(8 + 1 + 32, abs=0.2)


async def a_cut_ends_a_transfer_and_frees_the_line(world, ask, line):
    asking = ask("one", BULK, MEGABYTE)
    await asyncio.sleep(4)
    world.network.cut(world.computer("laptop"), 1)
    with pytest.raises(PeerNotConnected):
        await asking
    await asyncio.sleep(20)
    assert line.up.bytes == pytest.approx(MEGABYTE / 2, rel=0.05)
    assert await ask("one", PLAIN, 1) == bytes(1)


@pytest.mark.parametrize(
    "story",
    [
        connections_share_a_line,
        the_slower_of_two_lines_decides,
        a_plain_request_ends_although_its_bytes_move,
        only_a_bulk_request_outlasts_the_data_before_it,
        a_trickle_ends_a_bulk_request,
        silence_ends_a_bulk_request_however_much_has_moved,
        a_cut_ends_a_transfer_and_frees_the_line,
    ],
)
def test_that(story):
    outcome = simulate(on_a_laptop, story)
    assert not outcome.invariant, str(outcome)
