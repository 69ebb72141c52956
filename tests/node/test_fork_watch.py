"""Peers compare their fork schedules, warn before a fork, and part at it without a ban."""

from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.execution.spec.upgrades import Upgrade, first_difference, upgrades_of
from noria.network.messages import ForkId
from noria.network.peers import PeerId
from noria.network.transport import Verdict
from noria.node.fork_watch import FORGET_SECONDS, PEERS_MAX, ForkWatch, compare, fork_id
from noria.node.sync.service import Sync
from noria.primitives.hashes import blake3
from tests.chain.harness import GENESIS_SECONDS, chain_of, with_wages
from tests.node import networked
from tests.node.networked import Networked
from tests.virtual_time import run_virtually

PEER = PeerId("peer")


def schedule(*times: int) -> list[Upgrade]:
    return [Upgrade(time, ("wages",), blake3(repr(times[: n + 1]).encode())) for n, time in enumerate(times)]


schedules = st.sets(st.integers(1, 6), max_size=3).map(lambda times: schedule(*sorted(times)))


@pytest.mark.long
@given(schedules, schedules, st.integers(0, 7))
def test_peers_have_split_exactly_when_their_rules_differ(own: list, other: list, now: int) -> None:
    watch, differs = ForkWatch(own, lambda: now), first_difference(own, other)
    watch.record(PEER, fork_id(other, now))
    assert watch.has_split(PEER) == (differs is not None and differs <= now)


@given(schedules, st.integers(0, 7))
def test_a_wrong_clock_is_no_difference(own: list, peers_clock: int) -> None:
    assert compare(own, fork_id(own, peers_clock)) is None


@pytest.mark.parametrize(
    ("own", "other", "words"),
    [
        ((), (60,), "this node lacks a fork that begins at 1970-01-01 00:01:00 UTC on peer"),
        ((), (5,), "has begun on peer: if they are right, install their version of Noria"),
        ((60,), (), "peer must still schedule the fork wages at 1970-01-01 00:01:00 UTC"),
        ((60,), (120,), "differs from the upgrade at 1970-01-01 00:02:00 UTC on peer"),
    ],
)
def test_a_difference_is_named_until_the_peer_agrees(own: tuple, other: tuple, words: str) -> None:
    watch = ForkWatch(schedule(*own), lambda: 10)
    watch.record(PEER, fork_id(schedule(*other), 10))
    [line] = watch.problems()
    assert words in line
    assert "noria network upgrade" in line
    watch.record(PEER, watch.own)
    assert watch.problems() == []


def test_each_claim_of_another_schedule_excuses_only_its_peer_for_ten_minutes() -> None:
    now = 0
    watch = ForkWatch((), lambda: now)
    for claimed in (0, 601):
        now = claimed
        watch.record(PEER, ForkId(past=blake3(b"")))
        now = claimed + 600
        assert (watch.has_split(PEER), watch.has_split(PeerId("other"))) == (True, False)
        now = claimed + 601
        assert not watch.has_split(PEER)


def test_strangers_fill_neither_memory_nor_the_status() -> None:
    now = 0
    watch = ForkWatch((), lambda: now)
    for number in range(2 * PEERS_MAX):
        watch.record(PeerId(str(number)), ForkId(next_seconds=2**41 - 1 - number % 9, next=blake3(b"")))
    watch.record(PEER, ForkId(past=blake3(b"")))
    assert len(watch._peers) == PEERS_MAX
    assert 0 < len("".join(watch.problems())) < 1_000
    assert watch.has_split(PEER)
    now = FORGET_SECONDS + 1
    assert (watch.problems(), watch.has_split(PEER)) == ([], False)


@pytest.mark.long
def test_a_node_without_a_fork_warns_parts_unpunished_and_keeps_signing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def sync(transport, topics, chain) -> Sync:
        return Sync(transport, topics, chain, upgrades_of(chain.execution.spec))

    monkeypatch.setattr(networked, "Sync", sync)

    async def story() -> None:
        network = Networked(tmp_path)
        network.spec = upgraded = with_wages(network.spec, GENESIS_SECONDS + 24)
        first, *_ = [await network.join(number) for number in range(3)]
        network.spec = replace(upgraded, forks=upgraded.forks[:-1])
        late, parted = await network.join(3), list[PeerId]()
        monkeypatch.setattr(first.transport, "disconnect", parted.append)
        for node in network.speakers:
            node.gossip.has_split = node.sync.forks.has_split

        await network.run_to(20)
        assert "this node lacks a fork that begins at" in late.sync.forks.problems()[0]
        assert f"{late.peer} must still schedule the fork wages" in first.sync.forks.problems()[0]
        assert (len(late.sync.peers), parted) == (3, [])
        root = first.chain.rules.genesis_root

        await network.run_to(27)
        assert (late.sync.peers, set(parted)) == ({}, {late.peer})
        blocks = late.miner.status.blocks
        await network.run_until(
            lambda: late.miner.status.blocks > blocks and first.chain.tree.final.epoch > 1
        )
        assert late.chain.head.root not in first.chain.tree
        # A block that arrives between a new connection and its status makes the node fetch the parents.
        for block in chain_of(first):
            late.chain.request_missing_block(block.root(root), first.peer)
        await network.run_to(first.chain.slot + 2)
        for node in network.speakers:
            assert not node.transport.scores
            assert Verdict.REJECT not in [verdict for *_, verdict in node.transport.verdicts]
        await network.stop()

    run_virtually(story())
