"""The kernel does to a process what the real fault would."""

import asyncio
import os
import random
import socket
import tempfile
import time
from pathlib import Path

import pytest

from noria.account.providers.node_errors import NodeUnreachable
from noria.bindings.sending import TransactionSender
from noria.network.config import ProtocolSpec
from noria.network.errors import PeerNotConnected, RequestTimeout
from noria.primitives.disk.databases import SharedDatabase
from noria.primitives.disk.file_lock import try_lock
from noria.primitives.disk.files import write_atomically
from noria.primitives.disk.storage_faults import is_disk_full
from noria.primitives.system.processes import ProcessLiveness, start_of, state_of
from tests.hosting.chain import OWNER, STRANGER
from tests.simulation.kernel.chain import ChainView
from tests.simulation.kernel.client import simulate
from tests.simulation.kernel.network import SimulatedTransport
from tests.simulation.kernel.processes import Process
from tests.simulation.kernel.storms import Scenario, assert_holds, shrink
from tests.simulation.kernel.trace import now, say

pytestmark = pytest.mark.slow
ECHO = ProtocolSpec("/echo", 100, 100, timeout_seconds=10)
MIGRATIONS = {1: "create table rows (number)"}


async def a_killed_process_cleans_nothing_up_but_loses_its_locks(world):
    process = Process("writer", world.computer("laptop"))
    start = start_of(process.pid)

    async def work():
        with Path("lock").open("w") as lock:
            assert try_lock(lock)
            try:
                await asyncio.sleep(10)
            finally:
                Path("cleaned").touch()

    process.serve(work())
    await asyncio.sleep(1)
    with Path("lock").open() as lock:
        assert not try_lock(lock)
        assert state_of(process.pid, start) is ProcessLiveness.ALIVE
        process.kill()
        await asyncio.sleep(20)
        assert try_lock(lock)
    assert state_of(process.pid, start) is ProcessLiveness.GONE
    assert not Path("cleaned").exists()


async def time_passes_while_a_stalled_process_leaves_its_socket_unread(world):
    near, far = socket.socketpair()
    near.setblocking(False)
    process = Process("reader", world.computer("laptop"))
    reading = process.spawn(asyncio.get_running_loop().sock_recv(near, 1))
    await asyncio.sleep(1)
    process.stall(5)
    far.send(b"!")
    assert await reading == b"!"
    assert now() == 6


async def a_death_falls_between_any_two_writes(world):
    async def work(folder):
        database = SharedDatabase(folder / "db", MIGRATIONS, synchronous="OFF")
        with database.transaction() as connection:
            connection.execute("insert into rows values (1)")
            connection.execute("insert into rows values (2)")
        write_atomically(folder / "file", b"whole", sync="file")

    ends = set()
    for number in range(8):
        process = Process("writer", world.computer(f"laptop {number}"))
        folder = process.computer.folder
        process.before_step(number, process.kill)
        await process.run(work(folder))
        rows = SharedDatabase(folder / "db", MIGRATIONS, synchronous="OFF").query("select * from rows")
        ends.add((len(rows), *(path.name for path in folder.glob("file*"))))
    assert ends == {(0,), (2,), (2, "file.partial"), (2, "file")}


async def a_full_disk_fails_files_and_databases(world):
    async def work(computer):
        database = SharedDatabase(computer.folder / "db", MIGRATIONS, synchronous="OFF")
        computer.free_bytes = 0
        for write in (lambda: database.query("insert into rows values (1)"), Path("file").touch):
            with pytest.raises(Exception, match=r"is full|No space") as raised:
                write()
            assert is_disk_full(raised.value)

    await Process("writer", world.computer("laptop")).run(work(world.computer("laptop")))


async def each_computer_has_its_own_wall_clock(world):
    async def read():
        return time.time()

    world.computer("early").clock_offset = 600
    assert await Process("reader", world.computer("early")).run(read()) == time.time() + 600


async def start_echo(world, heard):
    async def echo(request):
        heard.append(request.data)
        return request.data

    async def listen():
        SimulatedTransport(world.network, "server", [ECHO]).serve(ECHO.name, echo)

    server = Process("server", world.computer("server"))
    await server.spawn(listen())
    return server


def ask(world, data):
    async def request():
        return await SimulatedTransport(world.network, "client", [ECHO]).request("server", ECHO.name, data)

    return Process("client", world.computer("laptop")).run(request())


async def a_request_takes_effect_although_its_answer_is_lost_or_late(world):
    heard = []
    server = await start_echo(world, heard)
    world.network.lose(world.computer("laptop"), 1, seconds=1)
    with pytest.raises(PeerNotConnected):
        await ask(world, b"lost")
    server.stall(15)
    with pytest.raises(RequestTimeout):
        await ask(world, b"late")
    assert heard == [b"lost"]
    assert await ask(world, b"last") == b"last"
    assert heard == [b"lost", b"late", b"last"]


async def a_cut_ends_by_itself(world):
    heard = []
    server = await start_echo(world, heard)
    world.network.cut(world.computer("laptop"), 5, [server.computer])
    with pytest.raises(PeerNotConnected):
        await ask(world, b"never")
    await asyncio.sleep(5)
    assert await ask(world, b"later") == b"later"
    assert heard == [b"later"]


async def a_payment_survives_congestion_and_a_reorganisation(world):
    chain = await world.create_chain()
    await chain.start()
    before = await chain.direct.access.balance(STRANGER.address)

    async def pay():
        view = ChainView(chain, SimulatedTransport(world.network, "client", []), is_remote=True)
        await TransactionSender(view, OWNER).send_call(STRANGER.address, b"", 5)
        world.network.cut(world.computer("laptop"))
        with pytest.raises(NodeUnreachable):
            await view.balance(OWNER.address)

    began = now()
    chain.congest(7)
    await Process("client", world.computer("laptop")).run(pay())
    assert now() > began + 7
    old = chain.direct.chain.head
    chain.reorganise(3)
    await asyncio.sleep(6)
    assert (await chain.direct.access.block(old.number)).hash != old.hash
    assert await chain.direct.access.balance(STRANGER.address) == before + 5


@pytest.mark.parametrize(
    "story",
    [
        a_killed_process_cleans_nothing_up_but_loses_its_locks,
        time_passes_while_a_stalled_process_leaves_its_socket_unread,
        a_death_falls_between_any_two_writes,
        a_full_disk_fails_files_and_databases,
        each_computer_has_its_own_wall_clock,
        a_request_takes_effect_although_its_answer_is_lost_or_late,
        a_cut_ends_by_itself,
        a_payment_survives_congestion_and_a_reorganisation,
    ],
)
def test_that(story):
    outcome = simulate(story)
    assert not outcome.invariant, str(outcome)


async def draw_everything(world):
    await start_echo(world, [])
    await ask(world, b"")
    await asyncio.to_thread(int)
    say(os.urandom(4), random.Random().random(), tempfile.mkdtemp(), {"a", "b", "c"})


def test_a_seed_decides_the_whole_run():
    first, other, again = (simulate(draw_everything, seed=seed) for seed in (1, 2, 1))
    assert not first.invariant, str(first)
    assert first.trace == again.trace != other.trace


async def crash_in_the_background(world):
    async def divide():
        return 1 / 0

    Process("server", world.computer("server")).serve(divide())
    await asyncio.sleep(1)


def test_an_unhandled_error_ends_the_run():
    assert simulate(crash_in_the_background).invariant == "no ZeroDivisionError escapes"


async def play_digits(world, steps):
    world.require(not {3, 7} <= set(steps), "3 and 7 never meet")
    world.require(5 not in steps, "there is no 5")


def test_shrinking_keeps_the_steps_that_break_the_same_invariant():
    scenario = Scenario(lambda dice: dice.sample(range(10), 10), play_digits)
    assert shrink(scenario, 1, list(range(10)))[0] == [3, 7]
    with pytest.raises(AssertionError, match=r"3 and 7 never meet\nseed=4, steps=\[\n +\d,\n +\d,\n\]"):
        assert_holds(scenario, [4])
