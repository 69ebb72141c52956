"""The user's computer. Its programs are ordinary functions that create Noria's real executors.

::

    laptop = Laptop(world)

    def script():
        with Executor(wallet=WALLET) as executor:
            return executor.submit(compute, argument(0, 5)).result()

    await laptop.run(laptop.new_process(), script)
"""

import io
import sys
import threading
import warnings
from collections.abc import Callable
from dataclasses import replace

from noria.account.wallet import Wallet
from noria.client.job import setup, thread
from noria.client.job.programs import RUNTIME
from noria.client.resume import folder, program
from noria.functions.capture.analysis import changes
from noria.market.protocol import work_protocol
from noria.native.detached import collecting
from tests.hosting.chain import OWNER
from tests.simulation.jobs import functions
from tests.simulation.jobs.miners import PYTHON
from tests.simulation.kernel.chain import ChainView
from tests.simulation.kernel.network import SimulatedTransport
from tests.simulation.kernel.processes import Process, current
from tests.simulation.kernel.threads import allow_threads, run_program
from tests.simulation.kernel.trace import say
from tests.simulation.kernel.world import World

WALLET = Wallet(OWNER)


class Laptop(io.TextIOBase):
    """Connects its programs to the simulated node and miners. It is also their standard error.

    A job's guard is a real process, so a story must model it or switch it off.

    Attributes
    ----------
    listeners
        Each gets all that a program prints there, and its warnings.
    """

    def __init__(self, world: World) -> None:
        self.computer = world.computer("laptop")
        self.listeners: list[Callable[[str], None]] = []
        self._world = world
        self._processes = 0
        self._transports = 0
        allow_threads(world.dice("threads"))
        setup.open_requester_access = self._open_access
        setup.requester_transport = self._open_transport
        # Without the runtime, the client repeats no unit itself.
        thread.local_executions = lambda *_: (None, None)
        # Simulated workers run no timing units, and `tests/simulation/collusion` has the measurement.
        thread.GroupSpeeds._known = lambda _, awake: dict.fromkeys(awake, 1)
        collecting.open_wallet = lambda **_: WALLET
        # Each run would otherwise parse all loaded modules of the simulation, as parts of the user's script.
        changes._own_modules = lambda: [functions]
        sys.stderr = self
        warnings.simplefilter("always")
        warnings.showwarning = lambda message, kind, *_, **__: self.write(f"{kind.__name__}: {message}")

    def new_process(self, name: str = "script") -> Process:
        self._processes += 1
        return Process(f"{name}{self._processes}", self.computer)

    async def run(self, process: Process, main: Callable[[], object], if_killed: object = None) -> object:
        """Run a program. All programs share Noria's modules, so only one at a time may use ``resume``."""
        folder._OPEN.clear()
        folder._OPENING = threading.RLock()
        program._RUNNING.clear()
        program._counts_by_folder.cache_clear()
        return await run_program(process, main, if_killed)

    def write(self, text: str) -> int:
        if text.strip() and not current().is_dead:
            say("prints:", text)
            for listener in self.listeners:
                listener(text)
        return len(text)

    async def _open_access(self, *_: object) -> ChainView:
        transport = SimulatedTransport(self._world.network, f"{current().name} to its node", [])
        access = ChainView(self._world.chain, transport, is_remote=True)
        access.facts = replace(access.facts, programs={RUNTIME: PYTHON})
        await access.head()
        return access

    async def _open_transport(self, access: ChainView) -> SimulatedTransport:
        self._transports += 1
        protocol = work_protocol(access.genesis_root)
        return SimulatedTransport(self._world.network, f"laptop {self._transports}", [protocol])
