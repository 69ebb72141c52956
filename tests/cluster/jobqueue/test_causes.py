"""What the scaler tells the fleet about a job whose agent has gone, from the schedulers' own words."""

from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest

from noria.cluster.jobqueue.commands import BatchFailure
from noria.cluster.jobqueue.dialects import DIALECTS
from noria.cluster.messages import Offer
from noria.cluster.miner.losses import LossTracker
from noria.cluster.miner.places import FleetMember
from noria.cluster.miner.service import Fleet
from noria.node.services import batch
from tests.cluster.jobqueue.scaler_world import world

__all__ = ["world"]
HELD = "Error from slot1@n1: Job has gone over cgroup memory limit of 4096 megabytes."


def lose_agent(world):
    world.run(10)
    ticket = world.join("1")
    world.waiting = {}
    del world.agents["1"]
    return ticket


@pytest.mark.parametrize(
    ("system", "line", "cause"),
    [
        *(("slurm", f"1 {code} n None", "interruption") for code in ("S", "ST", "PR", "CA", "TO", "NF")),
        ("slurm", "1 PD n BeginTime", "interruption"),
        ("slurm", "1 OOM n OutOfMemory", "memory"),
        ("slurm", "1 F n NonZeroExitCode", "unexplained"),
        ("slurm", "1 R n None", "pending"),
        ("condor", f"1.0 5 n {HELD}", "memory"),
        ("condor", "1.0 5 n via condor_hold (by user root)", "interruption"),
        ("lsf", "1 SSUSP n -", "interruption"),
    ],
)
def test_the_scheduler_s_words_give_the_cause(world, system, line, cause):
    ticket = lose_agent(world)
    [entry] = DIALECTS[system].read(line)
    world.queue["1"], world.reason = entry.state, entry.reason
    world.run(30)
    assert world.scaler.cause_of(ticket) == cause
    assert world.scaler.cause_of("another ticket") is None


async def test_a_node_lets_its_fleet_ask_the_scaler(world, monkeypatch):
    ticket = lose_agent(world)
    world.queue["1"] = "suspended"
    world.run(30)
    monkeypatch.setattr(batch, "Scaler", lambda *_: world.scaler)
    monkeypatch.setattr(world.scaler, "run", lambda stop: None)
    fleet = Fleet.__new__(Fleet)
    fleet._attempts = SimpleNamespace(losses=LossTracker(lambda: 0))
    site = SimpleNamespace(keys=(), folder="", complete=None)
    async with AsyncExitStack() as signers:
        batch.start_scaler(SimpleNamespace(signers=signers), [], fleet, None, site)
    losses = fleet._attempts.losses
    loss = losses.record(
        FleetMember(Offer("", 1, 1 << 30), lambda: 0, ticket=ticket, peer="a"), has_left=False
    )
    losses.sweep()
    assert loss.cause == "interruption"


def test_a_silent_scheduler_gives_no_cause(world):
    ticket = lose_agent(world)
    world.failure = BatchFailure("the controller is down")
    world.run(1000)
    assert world.scaler.cause_of(ticket) == "pending"


def test_a_last_state_counts_even_after_a_slow_end(world):
    ticket = lose_agent(world)
    world.queue["1"] = "ending"
    world.run(50)
    assert world.scaler.cause_of(ticket) == "pending"
    world.queue["1"], world.reason = "ended", "PREEMPTED"
    world.run(70)
    assert world.scaler.cause_of(ticket) == "interruption"


def test_the_miner_s_own_cancellation_excuses_no_hung_agent(world):
    ticket = lose_agent(world)
    world.until(lambda: not world.queue, 1100)
    world.queue["1"], world.reason = "ended", "CANCELLED"
    world.run(100)
    assert world.scaler.cause_of(ticket) == "unexplained"
