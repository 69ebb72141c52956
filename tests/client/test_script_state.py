"""Executors leave the script's state alone. `tests/native/job/test_job_thread.py` adds a network."""

import asyncio
import random

import pytest
from websockets.asyncio.server import ServerConnection, serve
from websockets.frames import Opcode

from noria.account.providers.node_socket import NodeSocket
from tests.client.runtime import python_runtime
from tests.client.state_script import SCRIPT, SECONDS, run_script
from tests.native.jails import require_jail

SEEDING_MODULE = """
import random
import numpy

random.seed(0)
numpy.random.seed(0)

def triple(x):
    return 3 * x
"""
IMPORTING_SCRIPT = """
import random
import numpy
import noria

def plain(x):
    from seeding import triple
    return triple(x)

def guarded(x):
    try:
        import also_seeding
    except ImportError:
        return None
    return also_seeding.triple(x)

random.seed(1)
numpy.random.seed(1)
with noria.LocalExecutor(1) as executor:
    assert [executor.submit(function, 2).result() for function in (plain, guarded)] == [6, 6]
assert random.random() == random.Random(1).random()
assert numpy.random.random() == numpy.random.RandomState(1).random()
"""


@pytest.mark.long
@pytest.mark.timeout(SECONDS + 10)
def test_local_executors_change_nothing(tmp_path):
    python_runtime()
    require_jail()
    names = "LocalExecutor", "Executor.local", "NativeExecutor.local", "Pool.local", "joblib.local"
    run_script(tmp_path, "-P", SCRIPT, *names)


@pytest.mark.long
def test_the_first_log_message_changes_nothing(tmp_path):
    run_script(tmp_path, "-P", SCRIPT, "log")


@pytest.mark.long
def test_a_module_that_only_a_call_imports_does_not_seed_the_script(tmp_path):
    python_runtime()
    for name in ("seeding.py", "also_seeding.py"):
        (tmp_path / name).write_text(SEEDING_MODULE)
    (tmp_path / "script.py").write_text(IMPORTING_SCRIPT)
    run_script(tmp_path, "script.py")


async def test_the_pings_to_a_node_draw_no_number():
    pinged = asyncio.Event()

    class Node(ServerConnection):
        def process_event(self, event):
            if getattr(event, "opcode", None) is Opcode.PING:
                pinged.set()
            super().process_event(event)

    async with serve(Node.wait_closed, "127.0.0.1", 0, create_connection=Node, ping_interval=None) as server:
        before = random.getstate()
        socket = await NodeSocket.open(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", 0.01)
        await asyncio.wait_for(pinged.wait(), SECONDS)
        await socket.close()
    assert random.getstate() == before
