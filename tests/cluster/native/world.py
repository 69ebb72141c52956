"""A `FleetMachine` with agents on loopback that have real jails."""

import asyncio
import io
import sys
import zipfile
from contextlib import AsyncExitStack, asynccontextmanager, closing
from itertools import count
from types import SimpleNamespace

from noria.cluster.messages import Offer
from noria.cluster.native.machine import FleetMachine
from noria.cluster.native.messages import NATIVE
from noria.cluster.native.offers import place_of
from noria.cluster.native.outcomes import pack
from noria.cluster.native.roster import MachineRoster
from noria.cluster.native.runner import NativeRunner
from noria.cluster.origins import ResultProvenance
from noria.jail.machine import Ended, MachineSettings
from noria.jail.packages import Packages
from noria.jail.protocol.calls import Call
from noria.jail.protocol.outputs import split_result, spooled
from noria.primitives.concurrency.background import stop_tasks
from noria.work.units.logs import LogBuffer
from noria.work.units.receipts import Status
from tests.cluster.harness import cluster, result_of
from tests.jail.connections.servers import LoopbackServer
from tests.native.jails import KIT_SOURCE, require_jail

GIB = 1 << 30
PYTHON = f"3.{sys.version_info.minor}"
FEATURES = frozenset({"command:sh", f"python:{PYTHON}"})


def a_call(script="", **fields):
    command = () if "python" in fields else ("sh", "-c", script)
    return Call(
        **{"cores": 1, "memory_bytes": GIB, "seconds": 120, "nonce": b"", "command": command} | fields
    )


class Scripted:
    """A runner that logs, sends `file`, and then reports `output` or waits for ever."""

    def __init__(self, output=None, file=b""):
        self.output = output
        self.file = file
        self.tasks = []

    async def run(self, task):
        if self.file:
            await task.put(self.file)
        task.log(0, b"scripted")
        self.tasks.append(task)
        if self.output is None:
            await asyncio.Future()
        return pack(Ended(Status.OK, self.output, b"", 0), None)[0]


def an_agent(name="desk", cores=4, seconds_left=None, kind=NATIVE, features=FEATURES):
    offer = Offer(name, cores, GIB, frozenset({kind}), features=features)
    return SimpleNamespace(name=name, ticket=name, offer=offer, seconds_left=seconds_left)


def places(roster, *agents):
    snapshot = SimpleNamespace(own=None, agents=agents)
    roster.update(snapshot)
    return [place_of(each.offer, each.seconds, each.count) for each in roster.candidates(snapshot)]


def greeter(line):
    """Return a server on loopback that sends a line to each visitor."""
    return LoopbackServer(lambda link: link.sendall(line + b"\n"))


class World:
    def __init__(self, made, stack, local, allowed, channels):
        self.cluster = made
        self.folder = made.folder
        self._stack = stack
        self._numbers = count()
        packages = Packages(self.folder / "wheels", GIB)
        roster = MachineRoster(self.folder / "roster", {})
        self.machine = FleetMachine(
            made.fleet, ResultProvenance(made.tickets), local, roster, packages, GIB, allowed, channels
        )

    async def add_agent(self, runner=None, devices=(), **fields):
        if runner is None:
            require_jail()
            settings = MachineSettings(
                self.folder / f"jails-{next(self._numbers)}", 2, 4 * GIB, GIB, gpus=devices, niceness=0
            )
            runner = self._stack.enter_context(closing(NativeRunner(settings, GIB)))
        agent = await self.cluster.add_agent(runners={NATIVE: runner}, **{"features": FEATURES} | fields)
        self._stack.push_async_callback(agent.stop)
        return agent

    def start(self, script="", *, files=None, owner=0, is_wanted=lambda: True, **fields):
        """Start a shell script, or with ``python`` a source that sets ``result``."""
        payload = b""
        if "python" in fields:
            kit = io.BytesIO()
            with zipfile.ZipFile(kit, "w") as archive:
                archive.writestr(zipfile.ZipInfo("noria_kit.py"), KIT_SOURCE)
            payload = len(kit.getvalue()).to_bytes(4, "little") + kit.getvalue() + script.encode()
        log = LogBuffer()
        spool = self.folder / f"spool-{next(self._numbers)}"
        call = a_call(script, **fields)
        run = self.machine.start(
            owner, call, memoryview(payload), files, spool, log.write, b"boss", is_wanted
        )
        run.spool = spool
        run.log = lambda: log.read(0)[1]
        return run


async def returned(run):
    """Return a call's stdout or reason, and its files."""
    ended = await result_of(run)
    text, folder = split_result(ended.status, ended.output)
    source = spooled(folder, run.spool)
    return text, {entry.path: b"".join(map(source.read, entry.chunks)) for entry in folder.entries}


@asynccontextmanager
async def a_world(folder, own=None, local=None, allowed=None, channels=None):
    async with cluster(folder, own) as made, AsyncExitStack() as stack:
        world = World(made, stack, local, allowed, channels)
        stack.callback(world.machine.close)
        stack.push_async_callback(stop_tasks, [asyncio.create_task(world.machine.watch())])
        yield world
