"""The clock guard, with real chains and status requests in virtual time. An epoch lasts 16 s."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from noria.chain.certificates.work_archive import WorkArchive
from noria.chain.validator.duties import ValidatorDuties, first_unsigned
from noria.chain.validator.own_offence import KEY_CONFLICT
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.consensus.votes.messages import decode_signed_vote
from noria.network.messages import encode_status
from noria.network.peers import PeerId
from noria.network.transport import Request
from noria.node.clock_guard import CLOCK_AHEAD, WAIT_SECONDS, ClockGuard
from noria.primitives.times import format_time
from tests.chain.harness import GENESIS_SECONDS, PARAMETERS, address, agree, chain_of, state_of
from tests.node.networked import TOPICS, Networked, NetworkedNode
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.long

EPOCH = PARAMETERS.epoch_slots
DAY = 86_400


class GuardedNode(NetworkedNode):
    """A miner that starts as `FullNode` does. Its peer id is the one in the genesis."""

    def __init__(self, network: Networked, number: int, ahead: float = 0.0, **options: object) -> None:
        super().__init__(network, number, False, f"peer{number}", -ahead)
        self.options = {"addresses": tuple, "expects_peers": True, **options}
        self.signed: list[tuple[int, str, bytes]] = []
        network.nodes.append(self)

    async def start(self) -> None:
        await super().start()
        for kind in ("vote", "block"):
            setattr(self.gossip, f"publish_{kind}", self._noting(kind))
        work = WorkArchive(self.folder / "work", durable=False)
        if not work.roots():
            self.network.batches[self.number].keep(work)
        miner = address(self.number)
        self.journal = SlashingProtection(
            self.folder / "journal", self.chain.rules.genesis_root, miner, new_from=None
        )
        signer = self.network.signer(self.number)
        self.miner = ValidatorDuties(self.chain, self.operations, miner, signer, self.journal, work=work)
        self.prepare()
        self.chain.spawn(self.miner.run())

    def prepare(self) -> None:
        self.guard = ClockGuard(
            self.chain, self.transport, address(self.number), self.journal, **self.options
        )
        for block in chain_of(self):
            self.guard.imported(block, None)
        self.guard.protect(self.miner.holds)
        self.chain.spawn(self.guard.run(self.sync.request_status))

    def _noting(self, kind: str) -> Callable[[bytes], None]:
        publish = getattr(self.gossip, f"publish_{kind}")

        def note(data: bytes) -> None:
            self.signed.append((now(), kind, data))
            publish(data)

        return note

    def votes(self) -> list[int]:
        return [decode_signed_vote(data).vote.target.epoch for _, kind, data in self.signed if kind == "vote"]

    @property
    def held(self) -> str:
        return self.miner.status.held


class UnguardedNode(GuardedNode):
    """A miner that creates its record and waits for slots as release 0.4.0 does."""

    def prepare(self) -> None:
        clock = self.chain.clock

        async def next_slot(last: int) -> int:
            slot = max(last + 1, clock.slot())
            while (rest := clock.seconds_until(slot)) > 0:
                await asyncio.sleep(min(max(rest, 0.001), 60))
            return slot

        clock.next_slot = next_slot
        if not self.journal.exists:
            self.journal.create(first_unsigned(self.chain))


def now() -> int:
    return int(asyncio.get_running_loop().time())


async def started(
    network: Networked, *numbers: int, kind: type = GuardedNode, **options
) -> list[GuardedNode]:
    nodes = [kind(network, number, **options) for number in numbers]
    for node in nodes:
        await node.start()
    return nodes


def play(folder: Path, story: Callable[[Networked], Awaitable[object]], miners: int = 4) -> object:
    async def run() -> object:
        folder.mkdir(exist_ok=True)
        network = Networked(folder, miners)
        try:
            return await story(network)
        finally:
            await network.stop()

    return run_virtually(run())


def claim_time(network: Networked, name: str, like: GuardedNode, seconds: Callable[[], float] | None):
    """Connect a peer that reports any time, or that never answers."""

    async def answer(request: Request) -> bytes:
        if seconds is None:
            await asyncio.Event().wait()
        return encode_status(replace(like.sync.own_status(), milliseconds=int(seconds() * 1000)))

    transport = network.memory.connect(name)
    transport.serve(TOPICS.status, answer)
    return transport


# ---------------------------------------------------------------- a clock that is ahead


@pytest.mark.parametrize("ahead", [DAY, EPOCH + 2])
def test_a_running_miner_that_jumps_ahead_signs_nothing_and_resumes(tmp_path: Path, ahead: int) -> None:
    """Attack: a clock that jumps ahead makes a miner vote for the future, and strangers confirm the wrong
    time.

    The clock guard holds its signing. Only seeds, bootstrap nodes and genesis miners count, each once.
    """

    async def story(network: Networked) -> None:
        *others, node = await started(network, 0, 1, 2, 3)
        await network.run_to(24)
        before = list(node.signed)
        assert node.votes() == [1]
        with capture_logs() as logs:
            node.lag = -ahead
            assert await node.miner.vote(node.chain.slot) is None
            await network.run_to(60)
            assert (node.signed, node.held) == (before, CLOCK_AHEAD)
            wrong_slot = node.chain.slot
            node.lag = 0.0
            assert await node.miner.vote(wrong_slot) is None
            await network.run_until(lambda: len(node.votes()) > 1, 2 * EPOCH)
        assert (node.votes()[1] <= now() // EPOCH, node.held) == (True, "")
        assert [line["reason"] for line in logs if line["event"] == "signing_held"] == [CLOCK_AHEAD]
        assert not any(other.held for other in others)

    play(tmp_path, story)


def test_a_miner_that_starts_a_day_ahead_gets_no_record_until_the_correction(tmp_path: Path) -> None:
    async def story(network: Networked) -> None:
        await started(network, 0, 1, 2, kind=UnguardedNode)
        await network.run_to(34)
        (node,) = await started(network, 3, ahead=DAY)
        await network.run_to(70)
        assert (node.signed, node.held) == ([], CLOCK_AHEAD)
        assert not (node.folder / "journal").exists()
        node.lag = 0.0
        await network.run_until(node.votes, 2 * EPOCH)
        assert node.journal.first_vote_epoch == 34 // EPOCH + 1

    play(tmp_path, story)


def test_objections_last_after_the_witnesses_have_gone(tmp_path: Path) -> None:
    async def story(network: Networked) -> None:
        others = await started(network, 0, 1)
        (node,) = await started(network, 3, ahead=DAY)
        await network.run_to(3)
        for other in others:
            await other.stop()
        await network.run_to(60)
        assert (node.signed, node.held) == ([], CLOCK_AHEAD)

    play(tmp_path, story)


def test_a_genesis_in_the_future_does_not_discredit_the_witnesses(tmp_path: Path) -> None:
    async def story(network: Networked) -> None:
        await started(network, 0, 1, 2, ahead=-3_600)
        (node,) = await started(network, 3, ahead=DAY)
        await network.run_to(45)
        assert (node.signed, node.held) == ([], CLOCK_AHEAD)

    play(tmp_path, story)


def test_strangers_cannot_release_a_wrong_clock_with_answers_or_blocks(tmp_path: Path) -> None:
    async def story(network: Networked) -> None:
        await started(network, 0, 1)
        (node,) = await started(network, 3, ahead=10 * EPOCH)
        # The test chain can only register miners at genesis.
        node.guard._trusted_miners.remove(address(2))
        node.guard._witnesses = [each for each in node.guard._witnesses if each.peer != "peer2"]
        for number in range(5):
            claim_time(network, f"stranger{number}", node, node.wall)
        await started(network, 2, ahead=10 * EPOCH, trusts_clock=True)
        await network.run_until(
            lambda: any(each.slot > 10 * EPOCH for each in node.chain.tree.nodes.values())
        )
        await network.run_to(now() + 2 * EPOCH)
        assert (node.signed, node.held) == ([], CLOCK_AHEAD)

    play(tmp_path, story)


@pytest.mark.parametrize(("seeds", "is_held"), [(2, False), (3, True)])
def test_released_seeds_are_dialled_and_each_has_one_voice(tmp_path: Path, seeds: int, is_held: bool) -> None:
    async def story(network: Networked) -> None:
        addresses = [
            f"/ip4/127.0.0.{host}/tcp/1/p2p/seed{number}" for host in (1, 2) for number in range(seeds)
        ]
        (node,) = await started(network, 0, addresses=lambda: [*addresses, "/ip4/127.0.0.1/tcp/2"])
        dialled = []

        async def dial(address: str) -> PeerId:
            dialled.append(address)
            # The bootstrap node without a peer id is hostile, and agrees under ever new identities.
            name = address.partition("/p2p/")[2] or f"hostile{len(dialled)}"
            transport = claim_time(network, name, node, network.wall if "seed" in name else node.wall)
            asyncio.get_running_loop().call_later(0.5, node._spawn, transport.close())
            return PeerId(name)

        node.transport.dial = dial
        await network.run_to(20)
        assert dialled == []
        before = list(node.signed)
        node.lag = -DAY
        await network.run_to(65)
        assert (node.signed == before, node.held) == (is_held, CLOCK_AHEAD * is_held)

    play(tmp_path, story, miners=1)


@pytest.mark.parametrize("is_wrong", [False, True])
def test_new_seeds_replace_the_old_ones_as_witnesses(tmp_path: Path, is_wrong: bool) -> None:
    """The old seeds object. If the clock is wrong, so do the new ones, and nothing is signed in between."""

    async def story(network: Networked) -> None:
        seeds = [f"/ip4/127.0.0.1/tcp/1/p2p/old{number}" for number in range(2)]
        (node,) = await started(network, 0, ahead=DAY, addresses=lambda: seeds)
        for number in range(2):
            claim_time(network, f"old{number}", node, network.wall)
        await network.run_to(WAIT_SECONDS + 5)
        assert node.held == CLOCK_AHEAD

        async def dial(address: str) -> PeerId:
            await asyncio.sleep(5)
            name = address.partition("/p2p/")[2]
            claim_time(network, name, node, network.wall if is_wrong else node.wall)
            return PeerId(name)

        node.transport.dial = dial
        seeds = [seed.replace("old", "new") for seed in seeds]
        await network.run_to(now() + 2 * EPOCH)
        assert (not node.signed, node.held) == (is_wrong, CLOCK_AHEAD * is_wrong)

    play(tmp_path, story, miners=1)


def test_a_clock_that_is_ahead_by_less_than_an_epoch_is_not_held(tmp_path: Path) -> None:
    async def story(network: Networked) -> None:
        *_, node = await started(network, 0, 1, 2, 3)
        await network.run_to(24)
        node.lag = 1 - EPOCH
        await network.run_to(38)
        # The step looks like an absence, in which the vote of epoch 2 was due.
        assert (node.votes(), node.held) == ([1, 3], "")
        node.lag = 0.0
        await network.run_until(lambda: 4 in node.votes(), 2 * EPOCH)

    play(tmp_path, story)


# ---------------------------------------------------------------- after a signature for the future


def test_a_miner_that_has_signed_for_the_future_names_the_time_and_then_resumes(tmp_path: Path) -> None:
    async def story(network: Networked) -> None:
        others = await started(network, 0, 1, 2)
        (node,) = await started(network, 3, trusts_clock=True)
        await network.run_to(24)
        node.lag = -5 * EPOCH
        await network.run_until(
            lambda: node.votes()[-1] > 5 and node.journal.record.proposed_slot > 5 * EPOCH
        )
        resumes = (node.votes()[-1] + 1) * EPOCH
        proposed = node.journal.record.proposed_slot
        before = list(node.signed)
        node.lag = 0.0
        with capture_logs() as logs:
            await network.run_to(now() + 2)
        (reason,) = [line["reason"] for line in logs if line["event"] == "signing_held"]
        assert f"no vote before {format_time(GENESIS_SECONDS + resumes)}" in reason
        assert f"no block before {format_time(GENESIS_SECONDS + proposed + 1)}" in reason
        assert "do not delete" in reason
        await node.stop()
        await node.start()
        assert node.held == reason
        await network.run_to(proposed)
        # A restart repeats the last vote, which is no new signature.
        assert {data for at, _, data in node.signed if at < resumes} == {data for _, _, data in before}
        # Its own blocks from the future have not kept it from following the others.
        assert node.chain.tree.final == others[0].chain.tree.final
        assert node.chain.tree.final.epoch > 1
        await network.run_to(resumes + EPOCH - 1)
        assert (node.votes()[-1], node.held) == (resumes // EPOCH, "")
        assert agree(network)

    play(tmp_path, story)


# ---------------------------------------------------------------- a clock that is right


@pytest.mark.parametrize("witnesses", ["off", "silent", "reset", "one hostile"])
def test_a_right_clock_signs_within_30_s_of_a_power_cut(tmp_path: Path, witnesses: str) -> None:
    async def story(network: Networked) -> None:
        *others, node = await started(network, 0, 1, 2, 3)
        await network.run_to(20)
        await network.stop()
        await network.run_to(2_000)
        if witnesses == "silent":
            for other in others:
                claim_time(network, other.peer, node, None)
        elif witnesses == "reset":
            for other in others:
                claim_time(network, other.peer, node, lambda: 0)
        elif witnesses == "one hostile":
            claim_time(network, "peer0", node, lambda: GENESIS_SECONDS + 20)
        node.signed.clear()
        with capture_logs() as logs:
            await node.start()
            await network.run_until(lambda: node.miner.holds.allow(node.chain.slot), 30)
            assert now() - 2_000 <= (2 if witnesses == "reset" else WAIT_SECONDS + 1)
            await network.run_until(lambda: node.signed, EPOCH)
        assert not [line for line in logs if line["event"] == "signing_held"]

    play(tmp_path, story)


def test_answers_from_before_a_suspension_do_not_count(tmp_path: Path) -> None:
    async def story(network: Networked) -> None:
        node = GuardedNode(network, 3, ahead=DAY)
        await node.start()
        for number in range(3):
            claim_time(network, f"peer{number}", node, node.wall)
        await network.run_to(2)
        assert node.miner.holds.allow(node.chain.slot)
        for number in range(3):
            await network.memory.transports[f"peer{number}"].close()
        node.lag -= DAY
        await network.run_until(lambda: node.miner.holds.allow(node.chain.slot), 30)

    play(tmp_path, story)


def test_hostile_witnesses_cannot_stop_a_miner_while_blocks_come(tmp_path: Path) -> None:
    """Attack: witnesses stop a right clock by false times or silence.

    They have no say while trusted blocks come. Silence, one liar or reset clocks delay a miner by at most 30
    s.
    """

    async def story(network: Networked) -> None:
        seeds = [f"/ip4/127.0.0.1/tcp/1/p2p/seed{number}" for number in range(4)]
        (node,) = await started(network, 0, addresses=lambda: seeds)
        for number in range(4):
            claim_time(network, f"seed{number}", node, lambda: network.wall() - EPOCH - 1)
        await network.run_to(3 * EPOCH)
        assert (node.votes(), node.held) == ([1, 2], "")

    play(tmp_path, story, miners=1)


@pytest.mark.parametrize("miners", [1, 4])
def test_right_clocks_sign_what_they_would_without_the_guard(tmp_path: Path, miners: int) -> None:
    """The story has a late start without a record, a partition, a night's halt, and so vote leaders."""

    def signatures(kind: type) -> object:
        async def story(network: Networked) -> object:
            # The guard's questions must not change the delays of other messages.
            network.memory.delay = (0.04, 0.04)
            first = await started(network, *range(miners - 1), kind=kind)
            await network.run_to(EPOCH + 4)
            await asyncio.sleep(0.5)
            nodes = first + await started(network, miners - 1, kind=kind)
            await network.run_to(3 * EPOCH)
            network.separate(nodes[:1], nodes[1:])
            await network.run_to(4 * EPOCH + 4)
            network.separate()
            await network.run_to(5 * EPOCH)
            for node in nodes:
                await node.stop()
            await network.run_to(8 * 3_600)
            await asyncio.sleep(0.5)
            for node in nodes:
                await node.start()
            await network.run_to(8 * 3_600 + 4 * EPOCH)
            assert all(node.chain.tree.final.epoch >= 8 * 3_600 // EPOCH for node in nodes)
            return [(node.signed, node.journal.record, node.journal.first_vote_epoch) for node in nodes]

        return play(tmp_path / kind.__name__, story, miners)

    assert signatures(GuardedNode) == signatures(UnguardedNode)


def test_a_snapshot_from_before_the_final_checkpoint_keeps_its_bond(tmp_path: Path) -> None:
    """A restored virtual machine runs on with its old clock, and signs for past slots."""
    age = 4 * EPOCH

    async def story(network):
        *others, node = await started(network, 0, 1, 2, 3)
        await network.run_to(EPOCH + EPOCH // 2)
        await node.stop()
        shutil.copytree(node.folder, tmp_path / "snapshot")
        await node.start()
        await network.run_to(now() + age)
        await node.stop()
        shutil.rmtree(node.folder)
        shutil.copytree(tmp_path / "snapshot", node.folder)
        node.lag = age
        node.signed.clear()
        network.separate([node], others)
        await node.start()
        await network.run_to(now() + EPOCH)
        network.separate()
        await network.run_to(now() + EPOCH)
        assert {kind for _, kind, _ in node.signed} == {"vote", "block"}
        node.lag = 0
        await network.run_to(now() + 3 * EPOCH)
        assert node.held == KEY_CONFLICT
        assert node.chain.tree.final == others[0].chain.tree.final
        assert state_of(others[0]).miners[address(3)].bond_wei > 0

    play(tmp_path / "network", story)
