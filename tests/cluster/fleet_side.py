"""A miner's fleet or an agent as a program. It imports no test, so that it runs on a release's code too.

``miner FOLDER MODULE`` prints the path of a ticket, and then the output of one unit. ``agent FOLDER TICKET``
works until it is killed.
"""

import asyncio
import sys
from pathlib import Path

from noria.cluster.agent.sandbox import SandboxRunner
from noria.cluster.agent.service import Agent
from noria.cluster.messages import SANDBOX, Offer
from noria.cluster.miner.pool import FleetPool
from noria.cluster.miner.service import Fleet
from noria.cluster.tickets import TicketStore, read_ticket, write_ticket
from noria.work.units.ids import program_id
from noria.work.workers import ProgramSource, UnitFuture, WorkerPool


async def miner(folder, module, workers):
    tickets = TicketStore(folder / "fleet")
    fleet = Fleet(tickets, folder / "fleet", None)
    await fleet.start(bytes(range(32)), ("/ip4/127.0.0.1/tcp/0",))
    tickets.publish(fleet.addresses)
    write_ticket(folder / "ticket", tickets.issue(single_use=True))
    print(folder / "ticket", flush=True)
    program = ProgramSource(program_id(module.read_bytes()), module)
    unit = FleetPool(fleet, workers).put(UnitFuture(program, b"hello", 10**10, lambda outcome: outcome))
    print((await asyncio.wrap_future(unit)).output.decode(), flush=True)
    await fleet.close()


async def agent(folder, ticket, workers):
    offer = Offer("agent", 1, 64 << 30)
    await Agent(read_ticket(ticket), offer, {SANDBOX: SandboxRunner(workers, offer)}, folder).run()


if __name__ == "__main__":
    role, folder, file = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])
    with WorkerPool(1, cache=folder / f"{role}-code") as workers:
        asyncio.run({"miner": miner, "agent": agent}[role](folder, file, workers))
