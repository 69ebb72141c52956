"""What the manual promises of agents. The jobs' scenario checks each result, and audits the money."""

import asyncio
from collections import Counter

from noria._core import MachineFailure
from noria.cluster.agent.service import AgentSession
from noria.cluster.miner.attempts import AttemptSupervisor
from noria.cluster.miner.losses import LOSSES_MAX
from noria.cluster.miner.service import SWEEP_SECONDS
from tests.simulation.agents.lab import Lab
from tests.simulation.agents.machines import AgentProcess
from tests.simulation.jobs.steps import later
from tests.simulation.kernel.processes import Computer, current
from tests.simulation.kernel.trace import now

SLACK_SECONDS = SWEEP_SECONDS + 0.5
"""The miner enforces its limits once a sweep, and messages take their time."""
TIDY_SECONDS = 10
"""A stop reaches an agent with its next poll."""


def watch(lab: Lab) -> None:
    """Check the invariants that must hold at every moment."""
    run_work = AttemptSupervisor.run
    run_order = AgentSession._run
    busy_cores = Counter()

    async def run_work_and_check(attempts, work):
        try:
            return await run_work(attempts, work)
        except MachineFailure as error:
            # The client orders a failed unit again, so its script would hardly ever show this.
            is_excused = _may_fail_work(lab) or not getattr(work, "is_wanted", lambda: True)()
            lab.world.require(is_excused, "a lost agent only delays a call", error)
            raise

    async def run_order_and_check(session, order):
        [agent] = [each for each in lab.agents if each.process is current()]
        busy_cores[agent] += 1
        lab.world.require(busy_cores[agent] <= agent.cores, "no agent is overfull", agent.name)
        try:
            return await run_order(session, order)
        finally:
            busy_cores[agent] -= 1

    AttemptSupervisor.run = run_work_and_check
    AgentSession._run = run_order_and_check


def _may_fail_work(lab: Lab) -> bool:
    """Return whether the story had a full disk, or enough faults to make three agents vanish."""
    return any(kind == "disk" for _, kind in lab.troubles) or lab.outages.total() >= LOSSES_MAX


def _had_trouble(lab: Lab, computer: Computer, since: float = 0) -> bool:
    return any(where is computer and end >= since for (where, _), end in lab.troubles.items())


def expect_dropped(lab: Lab, agent: AgentProcess, seconds: float) -> None:
    """Require that the miner lets an agent go within this time, unless a fault keeps the two apart."""
    began = now()

    def check() -> None:
        if not any(_had_trouble(lab, each, began) for each in (lab.miner.computer, agent.process.computer)):
            lab.world.require(agent.name not in lab.listed(), "a lost agent is dropped in time", agent.name)

    later(seconds + SLACK_SECONDS, check)


def check_errors(lab: Lab) -> None:
    """The script fails no call for what has happened to agents alone."""
    # The unpaid results of a revoked ticket fail at no cost.
    if not (_may_fail_work(lab) or lab.revoked or _had_trouble(lab, lab.miner.computer)):
        errors = [error for program in lab.programs for error in program.errors]
        lab.world.require(not errors, "a lost agent only delays a call", errors)


def check_charges(lab: Lab) -> None:
    """However often a call has started, the miner signs one price for it."""
    # The jobs' audit judges what a miner's own faults may cost.
    if not _had_trouble(lab, lab.miner.computer):
        paid = lab.paid_calls()
        lab.world.require(paid == Counter(lab.numbers), "no call is charged twice", paid)


def check_trust(lab: Lab) -> None:
    """No ticket is suspended, and an agent fails only for its ticket or its disk."""
    suspended = [each.reason for each in lab.miner.tickets.all() if each.ended == "suspended"]
    lab.world.require(not suspended, "no honest agent is blamed", suspended)
    for agent in lab.agents:
        error = agent.task.result() if agent.task.done() else None
        if agent.ticket.id not in lab.revoked and (agent.process.computer, "disk") not in lab.troubles:
            lab.world.require(error is None, "no honest agent is blamed", error)


async def check_tidiness(lab: Lab) -> None:
    """After the last result, nothing is reserved or spooled. An agent that leaves deletes its files."""

    def leftovers() -> list:
        snapshot = lab.miner.fleet.snapshot()
        busy = [each.name for each in (snapshot.own, *snapshot.agents) if each and each.busy]
        spooled = [*lab.miner.folder.fleet.glob("spool/*"), *lab.world.folder.glob("agent*/files/*/spool-*")]
        return [*busy, *snapshot.waiting, *spooled]

    await lab.world.until(lambda: not leftovers(), TIDY_SECONDS)
    lab.world.require(not leftovers(), "nothing stays reserved or spooled", leftovers())
    for agent in lab.agents:
        agent.stop()
    await asyncio.wait([each.task for each in lab.agents], timeout=TIDY_SECONDS)
    # An agent that is killed just as it creates or deletes its lock leaves a folder without content.
    files = [
        *lab.living(),
        *(each for each in lab.world.folder.glob("agent*/files/*/*") if each.name != "new"),
    ]
    lab.world.require(not files, "an agent that leaves deletes its files", files)
