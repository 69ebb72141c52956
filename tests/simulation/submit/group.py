"""A group whose members run submitted scripts, and the models of what lies between them and the script."""

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine, Iterator, MutableMapping
from concurrent.futures import CancelledError, Future
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

from noria.account.wallet import import_wallet
from noria.bindings.members import vouch
from noria.client.job import setup
from noria.client.job.guard import GUARD_VARIABLE
from noria.client.job.programs import RUNTIME
from noria.execution.spec.chain_spec import GenesisAccount
from noria.jail.driver import hosting, terms
from noria.jail.driver.support import DriverJail
from noria.jail.machine import Ended, Run
from noria.market.requester import inside, transport
from noria.native.driver import client
from noria.node.services import native
from noria.node.services.native import start_scripts
from noria.operate.submitted.collecting import CollectedScript, collect_script
from noria.operate.submitted.ending import review_scripts
from noria.operate.submitted.project import read_project
from noria.operate.submitted.sending import ORDER_SECONDS, ScriptOptions, Submission
from noria.primitives.system import identity
from noria.work.units.receipts import Status
from tests.simulation.jobs import calls
from tests.simulation.jobs.laptop import WALLET, Laptop
from tests.simulation.jobs.miners import PYTHON, Miner, start_chain
from tests.simulation.kernel.chain import ChainView
from tests.simulation.kernel.network import SimulatedTransport
from tests.simulation.kernel.processes import Process, current
from tests.simulation.kernel.threads import run_program
from tests.simulation.kernel.trace import RUNNING, now, say
from tests.simulation.kernel.world import World


class Variables(MutableMapping):
    """Stands for `os.environ`. A process starts with the story's variables, and changes only its own."""

    def __init__(self) -> None:
        self._by_process = {None: dict(os.environ)}

    def of(self, process: Process | None) -> dict[str, str]:
        if process not in self._by_process:
            self._by_process[process] = dict(self._by_process[None])
        return self._by_process[process]

    def give_home(self, process: Process, home: Path) -> None:
        self.of(process).update(dict.fromkeys(("HOME", "XDG_DATA_HOME", "XDG_STATE_HOME"), str(home)))

    def __getitem__(self, name: str) -> str:
        return self.of(RUNNING.get())[name]

    def __setitem__(self, name: str, value: str) -> None:
        self.of(RUNNING.get())[name] = value

    def __delitem__(self, name: str) -> None:
        del self.of(RUNNING.get())[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self.of(RUNNING.get()))

    def __len__(self) -> int:
        return len(self.of(RUNNING.get()))


class _Closing:
    async def __aenter__(self):
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class _ClientView(ChainView, _Closing):
    """Like a light client, it outlasts silence in a script."""

    async def _ask_node(self) -> None:
        await inside.while_granted(super()._ask_node, say)


class _ClientTransport(SimulatedTransport, _Closing):
    pass


class _Submission(Submission):
    """The order blocks its loop, which all simulated processes share. So it gets a thread."""

    async def _order(self, *arguments) -> None:
        ordering = super()._order(*arguments)
        ended = Future()

        def work() -> None:
            try:
                ordering.send(None)
            except StopIteration:
                ended.set_result(None)
            except Exception as error:
                ended.set_exception(error)

        threading.Thread(target=work).start()
        await asyncio.wrap_future(ended)

    async def _await_order(self, executor, size: int) -> None:
        executor.wait_to_leave(ORDER_SECONDS)


def _run_from_thread(work: Coroutine) -> object:
    """Stands for `asyncio.run`."""
    ended = threading.Event()
    task = Process.loop.create_task(work)
    task.add_done_callback(lambda _: ended.set())
    ended.wait()
    return task.result()


class MemberJails(calls.Jails):
    """Tells the group of each call, and runs each driver as processes of the node's computer."""

    view = SimpleNamespace(
        python_problem=str, is_free=lambda *_: True, versions=tuple, own=SimpleNamespace(version="3.12")
    )

    def __init__(self, group: "Group", settings, _packages) -> None:
        super().__init__()
        self.settings = settings
        self.storage = SimpleNamespace(free_bytes=lambda: settings.storage_bytes)
        self._group = group

    def start(self, owner, call, *arguments, driver: DriverJail | None = None, **options) -> Run:
        if driver is not None:
            return self._start_driver(call, driver)
        run = super().start(owner, call, *arguments, **options)
        self._group.on_call(calls.number_of(call.command[-1].encode()), run)
        return run

    def _start_driver(self, call, jail: DriverJail) -> Run:
        group = self._group
        node = current()
        began = now()
        wrapper = group.laptop.new_process("wrapper")
        steps = [group.laptop.new_process("script") for _ in group.steps]
        for process in wrapper, *steps:
            process.computer = node.computer
            node.on_death.append(process.kill)
            group.variables.of(process).update(call.env)
            group.variables.of(process)[terms.PROJECT_VARIABLE] = str(jail.folder.kept / terms.PROJECT)
            group.variables.give_home(process, jail.folder.kept / terms.HOME)
        run = Run()
        run.limit_ends_at = began + call.seconds

        def stop() -> None:
            if not run.done():
                for process in wrapper, *steps:
                    process.kill()
                run.stopping.set()
                run.settle(CancelledError())

        async def live() -> None:
            await run_program(wrapper, client.enter)
            if not run.done():
                mains = [partial(step, jail.folder.kept / terms.PROJECT) for step in group.steps]
                await asyncio.gather(*map(group.laptop.run, steps, mains))
            if not run.done():
                run.settle(Ended(Status.OK, b"", b"", round(1000 * (now() - began))))

        run.stop = stop
        node.serve(live())
        return run


class Member(Miner):
    """Serves the group's members. The first one also runs a script."""

    def _node(self) -> SimpleNamespace:
        node = super()._node()
        node.miner_address = self.key.address
        node.transport.config = None
        node.config = replace(node.config, native_for=(), native_scripts=int(not self.number))
        return node


class Group:
    """Members with these `cores`, and a laptop whose wallet is a member too.

    The script runs its `steps` in parallel processes, and each gets the project's folder on the host.
    `on_call` gets the number and the run of each call that a jail begins.
    """

    def __init__(
        self,
        world: World,
        cores: tuple[int, ...],
        steps: list[Callable[[Path], None]],
        on_call: Callable[[int, Run], None],
    ) -> None:
        self.world = world
        self.members = [Member(world, number, each) for number, each in enumerate(cores)]
        self.steps = steps
        self.on_call = on_call
        self.project = world.computer("laptop").folder / "project"
        self._transports = 0

    async def start(self, wallet_wei: int) -> None:
        world = self.world
        world.is_group = True
        os.environ[GUARD_VARIABLE] = "off"
        alloc = {WALLET.address: GenesisAccount(balance=wallet_wei)}
        self.chain = await start_chain(world, len(self.members), alloc=alloc)
        await vouch(self.chain.direct.sender(self.members[0].key), WALLET.address, True)
        self.laptop = Laptop(world)
        self._put_models()
        for member in self.members:
            member.start()
        await world.until(lambda: all(each.service for each in self.members), 10)

    def _put_models(self) -> None:
        os.environ = self.variables = Variables()
        native.Machine = partial(MemberJails, self)
        native.start_scripts = start_scripts
        hosting.own_entries = dict
        asyncio.run = _run_from_thread
        setup.open_requester_access = client.open_requester_access = self._open_access
        setup.requester_transport = transport.requester_transport
        transport.Transport = SimpleNamespace(start=self._start_transport)
        # The network connects all that can reach each other, so the jail's names need no addresses.
        inside.resolve = lambda _: asyncio.sleep(0, [])
        # Each jail looks like another machine.
        identity.this_machine = lambda: f"{current().name}/host boot {current().pid}"

    async def _open_access(self, *_: object) -> ChainView:
        line = SimulatedTransport(self.world.network, f"{current().name} to its node", [])
        access = _ClientView(self.chain, line, is_remote=True)
        access.facts = replace(access.facts, programs={RUNTIME: PYTHON})
        await access.head()
        return access

    async def _start_transport(self, _secret: bytes, config) -> SimulatedTransport:
        self._transports += 1
        return _ClientTransport(self.world.network, f"client {self._transports}", config.protocols)

    async def _command(self, name: str, work: Callable) -> object:
        async def run() -> object:
            return await work(await self._open_access())

        process = self.laptop.new_process(name)
        self.variables.give_home(process, self.laptop.computer.folder / "home")
        return await process.run(run())

    async def submit(self, budget: int | None, time_limit: str) -> terms.ScriptRecord:
        """Act as ``noria job submit``."""

        async def submit(access: ChainView) -> terms.ScriptRecord:
            import_wallet(WALLET.key)
            self.project.mkdir()
            (self.project / "sweep.py").write_text("# It stands for the `steps`.\n")
            options = replace(ScriptOptions.parse(None, None, time_limit, "256 MiB"), budget=budget)
            project = read_project(self.project, ["sweep.py"], (), ())
            return await _Submission(options, say, say).run(access, WALLET, project, None)

        return await self._command("submit", submit)

    async def collect(self, record: terms.ScriptRecord) -> CollectedScript:
        """Act as ``noria job collect``."""
        return await self._command("collect", lambda access: collect_script(access, record, waits=False))

    async def review(self) -> list:
        """Act as ``noria job list``."""
        return await self._command("list", lambda access: review_scripts(access, say))
