"""Plays a story: the first deployment, the steps, and an end in calm weather that checks the rest."""

import asyncio
from dataclasses import dataclass

from noria.hosting.hub.views import State
from tests.hosting.chain import OWNER
from tests.simulation.kernel.trace import now
from tests.simulation.kernel.world import World
from tests.simulation.services.commands import Close, Deploy, Exec
from tests.simulation.services.group import Group
from tests.simulation.services.history import History
from tests.simulation.services.laptop import Laptop
from tests.simulation.services.money import OVERSHOOT_SHARE, Accounts
from tests.simulation.services.stage import Stage
from tests.simulation.services.visitors import Visitors

SETTLING_SECONDS = 2
"""For the transactions that wait."""
RECOVERY_SECONDS = 150
"""For a stall's end, a takeover and a failed host's longest pause. A forgotten stop lasts far longer."""
TAKEOVER_SECONDS = 30
"""The server that has just answered may be replaced before its next write."""
ANSWERS_AGAIN = "a service with two healthy hosts answers again"
CONNECTS_AGAIN = "a service that answers reaches its database again"
OBEYS_AGAIN = "a service with two healthy hosts obeys its owner again"


@dataclass(frozen=True)
class InSandbox:
    """Makes the story's application a sandboxed one."""


async def play(world: World, steps: list) -> None:
    stage = await begin(world, is_native=InSandbox() not in steps)
    await stage.play(*(step for step in steps if step != InSandbox()))
    await finish(stage)


async def begin(world: World, *, is_native: bool = True) -> Stage:
    """Start the group and the visitors, and deploy the first version."""
    stage = await prepare(world, is_native=is_native)
    await stage.play(Deploy())
    return stage


async def prepare(world: World, *, is_native: bool) -> Stage:
    group = await Group.create(world)
    history = History(group)
    visitors = Visitors(group, history)
    accounts = Accounts(group, await world.chain.direct.access.balance(OWNER.address))
    stage = Stage(world, group, Laptop(group), history, visitors, accounts, is_native)
    group.process.serve(visitors.visit_servers() if is_native else visitors.visit_sandbox())
    return stage


async def finish(stage: Stage) -> None:
    """End the faults, see the service recover, close it, and count the money."""
    stage.group.calm()
    await asyncio.sleep(SETTLING_SECONDS)
    if stage.group.app.state == State.OPEN:
        await _check_recovery(stage)
    _check_expulsion(stage)
    await _insist(stage, Close())
    if stage.group.app.state != State.ENDED:
        await stage.play(Close(force=True))
    await stage.accounts.check()


async def _check_recovery(stage: Stage) -> None:
    group = stage.group
    connects = stage.is_native
    if stage.may_be_down:
        # The hosts may have no version, and a dead one cannot consent to a new destination.
        if group.loss is not None and group.loss.how == "dead":
            connects = False
        await _insist(stage, Deploy(connects=connects))
    since = now()
    answers = stage.history.answers
    is_well = await stage.world.until(
        lambda: (answers and answers[-1].began > since) or _is_excused(stage), RECOVERY_SECONDS, pause=0.5
    )
    stage.world.require(is_well, ANSWERS_AGAIN, group.reasons())
    if connects:
        is_connected = await stage.world.until(
            lambda: group.database.written_at > since or _is_excused(stage), TAKEOVER_SECONDS, pause=0.5
        )
        stage.world.require(is_connected, CONNECTS_AGAIN, group.reasons())
    # Its exit code waits for a confirmed copy.
    await _insist(stage, Exec())


async def _insist(stage: Stage, command) -> None:
    """Repeat a command until it succeeds, because a takeover may still be under way."""
    deadline = now() + RECOVERY_SECONDS
    while not _is_excused(stage, needs_server=not isinstance(command, Close)):
        said = await stage.play(command)
        if said is None or said.exit_code == 0:
            return
        stage.world.require(now() < deadline or _is_excused(stage), OBEYS_AGAIN, said.lines[-1])
        await asyncio.sleep(5)


def _is_excused(stage: Stage, *, needs_server: bool = True) -> bool:
    """Return whether the protocol lets the hosts stand still, or the owner's money the server."""
    group = stage.group
    # A seat's bucket outlasts a restore.
    leases = {jail.lease for jail in group.jails}
    is_spent = sum(map(stage.accounts.used_share, leases)) > 1 - OVERSHOOT_SHARE
    # `deploy` installs nothing that a seated host would refuse to run.
    is_refused = stage.may_be_down and group.loss is not None and group.loss.how == "unwilling"
    return group.is_stranded or (needs_server and (group.app.is_frozen or is_spent or is_refused))


def _check_expulsion(stage: Stage) -> None:
    """Look in all files of an expelled host for the rows and the code that are younger than its expulsion."""
    # Any miner may host a sandboxed application.
    if (loss := stage.group.loss) is None or not stage.is_native:
        return
    names = stage.names | {e.row: e.began for e in stage.history.answers if e.host != loss.number}
    files = [path for path in stage.group.miners[loss.number].computer.folder.rglob("*") if path.is_file()]
    held = b"".join(path.read_bytes() for path in files)
    leaked = [name for name, time in names.items() if time > loss.expelled_at and name.encode() in held]
    stage.world.require(not leaked, "an expelled host gets no new chunk", leaked)
