"""A group without finality: who must consent to its return, what status says, and how the chain idles."""

import asyncio
import random
from dataclasses import replace
from functools import partial, partialmethod
from itertools import combinations, count

import pytest

from noria.bindings.market.views import read_miner_terms
from noria.bindings.sending import TransactionReverted
from noria.chain import consensus_chain, recovery
from noria.chain.group import idle_pace
from noria.chain.group.consent import consents, declare_lost, read_lost, withdraw_lost
from noria.chain.pruning import Retention
from noria.chain.validator.absence_guard import SYNC_WAIT_EPOCHS
from noria.chain.validator.owner_word import word_file
from noria.consensus.weight import Snapshot, SnapshotRow
from noria.execution.contract import Hosting, MinerRegistry
from noria.network.messages import decode_blocks, encode_status
from noria.node.group.genesis import PARAMETERS
from noria.node.stall import read_stall
from noria.node.sync import ranges
from noria.node.sync.checkpoint.snapshots import check_snapshots, prove_snapshots
from noria.node.voters import paired_epochs
from tests.chain import harness
from tests.chain.harness import address, agree
from tests.node.networked import TOPICS
from tests.node.virtual_group import GRANT, play

DAY = 8
SHORT = {"day": DAY, "epoch_slots": 16}


def snapshot_of(weights, epoch=5):
    rows = (SnapshotRow(bytes([n]) * 20, bytes(48), 0, 0, weight, weight) for n, weight in enumerate(weights))
    return Snapshot(epoch, tuple(rows))


def stall_of(node, machines=None, connected=()):
    return read_stall(
        node.chain, node.operations.votes, read_lost(node.journal.path), machines or {}, connected, node.miner
    )


async def stall_among(group, node):
    """Return the stall as a node sees it that is connected to all running machines."""
    running = [each for each in group.nodes if each.running]
    peers = {(await read_miner_terms(node.access, address(each.number))).peer for each in running}
    return stall_of(node, connected=peers)


async def begin(group):
    group.retention = {node.number: Retention(20, 1, 0) for node in group.nodes}
    await group.on(*range(len(group.nodes)))
    assert await group.finality(8) is not None


@pytest.mark.parametrize("seed", range(5))
def test_two_consenting_parts_share_a_miner_unless_one_is_wholly_lost(seed):
    draw = random.Random(seed)
    for _ in range(40):
        snapshot = snapshot_of([draw.randint(1, 4) for _ in range(draw.randint(2, 5))])
        miners = {row.miner for row in snapshot.rows}
        lost = dict.fromkeys(draw.sample(sorted(miners), draw.randint(0, 2)), 5)
        assert consents(snapshot, miners - lost.keys(), lost)
        for size in range(len(miners) + 1):
            for part in map(set, combinations(miners, size)):
                if consents(snapshot, part, lost) and consents(snapshot, miners - part, {}):
                    assert miners - part <= lost.keys()


def test_a_declaration_adds_up_and_covers_no_later_snapshot(tmp_path):
    journal = tmp_path / "journal"
    first, second, third = (row.miner for row in snapshot_of([1, 1, 1]).rows)
    declare_lost(journal, [second], 5)
    declare_lost(journal, [third], 6)
    assert consents(snapshot_of([1, 1, 1], 5), {first}, read_lost(journal))
    assert not consents(snapshot_of([1, 1, 1], 6), {first}, read_lost(journal))
    withdraw_lost(journal, [second])
    assert read_lost(journal) == {third: 6}
    for damage in (b"", b"[]", b'{"zz": 1}', b'{"00": "1"}', b"\xff"):
        (tmp_path / "journal.lost").write_bytes(damage)
        assert read_lost(journal) == {}


@pytest.mark.long
def test_only_the_word_lets_one_of_two_finalise_and_only_once(tmp_path):
    async def story(group):
        await begin(group)
        node = group.nodes[0]
        await group.on(0)
        assert await group.finality(DAY + 4) is None
        peer = (await read_miner_terms(node.access, address(1))).peer
        stall = stall_of(node, {peer: "ws2"})
        assert [(each.miner, each.machine) for each in stall.silent] == [(address(1), "ws2")]
        assert "waits until enough of them vote" in str(stall)
        assert "network lost" not in str(stall)
        assert await group.finality(2 * DAY - 4) is None
        assert "network lost" in str(stall_of(node))
        assert "network lost" not in str(stall_of(node, connected={peer}))

        declare_lost(node.journal.path, [address(1)], group.epoch)
        assert "(declared lost). Enough miners vote" in str(stall_of(node))
        assert await group.finality(5) is not None
        await group.on(0, 1)
        await group.epochs(9)
        assert agree(group)
        await group.on(0)
        assert await group.finality(2 * DAY) is None
        assert [each.is_lost for each in stall_of(node).silent] == [False]

    play(tmp_path, story, 2, **SHORT)


@pytest.mark.long
def test_a_miner_that_has_left_in_a_stall_still_consents(tmp_path):
    async def story(group):
        light, heavy = group.spec.miners
        group.spec = replace(group.spec, miners=(light, replace(heavy, grant=GRANT * 11 // 10)))
        await begin(group)
        await group.to_registry(group.nodes[1], MinerRegistry.encode("unbond", PARAMETERS.bond_min_wei))
        await asyncio.sleep(2)
        await group.all_off((DAY + 1) * 16)
        await group.on(0)
        assert await group.finality(6) is None
        chain = group.nodes[0].chain
        assert chain.snapshot(group.epoch).row(address(1)) is None
        assert all(chain.snapshot(epoch).row(address(1)) for epoch in paired_epochs(chain))
        await group.on(0, 1)
        assert await group.finality(8) is not None

    play(tmp_path, story, 2, **SHORT)


@pytest.mark.long
def test_two_of_three_finalise_after_a_day_and_pass_on_the_expired_voters(tmp_path):
    async def story(group):
        await begin(group)
        node = group.nodes[0]
        chain = node.chain
        await group.epochs(3)
        await group.on(0, 1)
        await group.epochs(5)
        assert "if the others keep running" in str(stall_of(node))
        assert stall_of(node).to_json()["endsWithoutThem"] is True
        front = chain.head.state.finality.pair.front
        assert await group.finality(2 * DAY) is not None
        await chain.prune()
        chain.tree._snapshots.clear()
        final = chain.payload_at("finalized")
        proof = prove_snapshots(chain, final.hash)
        snapshots = check_snapshots(group.spec, chain.rules.genesis_root, final.rlp(), proof)
        assert len(snapshots[front].rows) == 3

        # A node that has pruned those voters sends the list of other networks.
        chain.rules = replace(chain.rules, is_group=False)
        proof = prove_snapshots(chain, final.hash)
        fewer = check_snapshots(group.spec, chain.rules.genesis_root, final.rlp(), proof)
        assert fewer.keys() < snapshots.keys()

    play(tmp_path, story, 3, **SHORT)


@pytest.mark.long
@pytest.mark.parametrize("off_epochs", [5, 3 * DAY])
def test_status_tells_two_rebooted_founders_of_three_when_finality_returns(tmp_path, off_epochs):
    async def story(group):
        await begin(group)
        await group.all_off(off_epochs * 16)
        await group.on(0, 1)
        await group.epochs(4)
        stall = await stall_among(group, group.nodes[0])
        assert [each.is_running for each in stall.silent].count(True) == 2
        assert "have 66 % of the weight, and finality lacks another 1 %" in str(stall)
        assert "Finality returns with the absent machines, or within about" in str(stall)
        assert stall.to_json()["endsWithoutThem"] is False
        promised = stall.to_json()["returnsInSeconds"]
        assert promised - 3 * 16 <= await group.finality(2 * DAY) <= promised

    play(tmp_path, story, 3, **SHORT)


@pytest.mark.long
def test_status_tells_a_rebooted_survivor_each_step_to_finality(tmp_path):
    async def story(group):
        await begin(group)
        node = group.nodes[0]
        await group.all_off(5 * 16)
        await group.on(0)
        await group.epochs(3)
        stall = await stall_among(group, node)
        assert "lacks another 17 %. Finality waits until enough of them vote" in str(stall)

        declare_lost(node.journal.path, [address(1)], group.epoch)
        for _ in range(2):
            stall = await stall_among(group, node)
            assert "does not vote until others return or you run `noria miner resume-signing`" in str(stall)
            assert stall.to_json()["returnsInSeconds"] is None
            assert stall.to_json()["endsWithoutThem"] is False
            assert await group.finality(DAY) is None
        assert "finality returns within minutes" in str(stall := await stall_among(group, node))
        word_file(node.journal.path).write_text(str(group.wall()))
        assert await group.finality(DAY) <= stall.wait_seconds

    play(tmp_path, story, 2, **SHORT)


@pytest.mark.long
def test_status_neither_promises_finality_to_a_restored_founder_nor_lets_it_vouch(tmp_path):
    async def story(group):
        await begin(group)
        node = group.nodes[0]
        await group.all_off(5 * 16)
        node.journal.path.unlink()
        await group.on(0, 1)
        await group.epochs(4)
        stall = await stall_among(group, node)
        assert "This machine does not vote, and" in str(stall)
        assert stall.to_json()["returnsInSeconds"] is None

    play(tmp_path, story, 3, **SHORT)


@pytest.mark.long
def test_rent_does_not_end_the_slow_pace_of_a_stall(tmp_path, monkeypatch):
    monkeypatch.setattr(idle_pace, "QUIET_RATIO", 8)

    async def story(group):
        await begin(group)
        node = group.nodes[0]
        await group.on(0)
        await group.epochs(20)
        with pytest.raises(TransactionReverted):
            await node.sender.send_call(Hosting.address, Hosting.function("collect").selector, gas=100_000)
        height = node.chain.head.node.height
        await group.epochs(4)
        assert node.chain.head.node.height - height <= 5

    play(tmp_path, story, 2, epoch_slots=16)


@pytest.mark.long
def test_a_miner_that_cannot_sign_does_not_stay_active(tmp_path):
    async def story(group):
        await begin(group)
        group.nodes[2].miner.holds.add(lambda slot: "a fault")
        assert await group.finality(2 * DAY) is not None

    play(tmp_path, story, 3, **SHORT)


@pytest.mark.long
def test_strangers_that_claim_better_branches_only_delay_the_votes(tmp_path):
    async def claim_branches(group):
        for number in count():
            stranger = group.memory.connect(f"stranger{number}")
            status = group.nodes[0].sync.own_status()
            claim = replace(status, head_root=number.to_bytes(32), head_height=status.head_height + 1)
            await stranger.request("peer0", TOPICS.status, encode_status(claim))
            await asyncio.sleep(8)

    async def story(group):
        await begin(group)
        await group.all_off(64)
        await group.on(0, 1)
        group.nodes[0].chain.spawn(claim_branches(group))
        assert await group.finality(SYNC_WAIT_EPOCHS + 6) > SYNC_WAIT_EPOCHS * 16
        assert not group.nodes[0].sync.has_all_heads

    play(tmp_path, story, 2, epoch_slots=16)


@pytest.mark.long
def test_an_idle_stall_makes_few_blocks_until_somebody_needs_them(tmp_path, monkeypatch):
    monkeypatch.setattr(idle_pace, "QUIET_RATIO", 8)
    day = 24

    async def story(group):
        await begin(group)
        chain = group.nodes[0].chain
        await group.on(0)
        await group.epochs(day + 8)
        assert len(chain.snapshot(group.epoch).rows) == 1, "the pauses do not delay the leak"
        await group.epochs(2 * day)
        height = chain.head.node.height
        closed = 0
        for _ in range(2 * day):
            await group.epochs(1)
            closed += chain.head.node.slot % 16 >= 12 and chain.slot - chain.head.node.slot > 16
        assert 7 <= chain.head.node.height - height <= 16
        assert not closed, "nobody could register on such a head"
        assert chain.snapshot(group.epoch).row(address(0))

        began = group.wall()
        assert await group.job(group.nodes[0].access) == "opened"
        assert group.wall() - began < 20
        await group.epochs(2 * day)
        await group.on(0, 1)
        assert await group.finality(8) is not None

    play(tmp_path, story, 2, day=day, epoch_slots=16)


def test_a_restart_in_a_stall_shows_progress(tmp_path, monkeypatch):
    """``noria network up`` stops a node that shows none for 150 s."""
    lines = []
    for module in (recovery, consensus_chain):
        monkeypatch.setattr(module, "PROGRESS_BLOCKS", 4)
    monkeypatch.setattr(harness, "open_chain", partial(recovery.open_chain, progress=lines.append))
    chain_type = consensus_chain.ConsensusChain
    monkeypatch.setattr(chain_type, "start", partialmethod(chain_type.start, lines.append))

    async def story(group):
        await group.on(0)
        await group.run_until(lambda: group.nodes[0].chain.head.node.height >= 9)
        await group.on()
        await group.on(0)

    play(tmp_path, story, 2, **SHORT)
    assert [line.split()[0] for line in dict.fromkeys(lines)] == ["loading"] * 2 + ["checking"] * 2


@pytest.mark.long
def test_a_fork_late_in_a_stall_does_not_fetch_the_stall_again(tmp_path, monkeypatch):
    monkeypatch.setattr(ranges, "SHARED_MAX", 32)
    monkeypatch.setattr(idle_pace, "QUIET_RATIO", 10**6)

    async def story(group):
        await group.on(0, 1)
        await group.epochs(24)
        first, second = group.nodes[:2]
        shared = first.chain.head.node.height
        await group.on(1)
        await group.epochs(2)
        await group.on(0)
        await group.epochs(5)
        group.cut_off(0)
        await group.on(0, 1)
        fetched = []
        request = second.transport.request

        async def counting(peer, protocol, data, **options):
            answer = await request(peer, protocol, data, **options)
            if protocol == TOPICS.range:
                fetched.extend(decode_blocks(answer, group.spec.parameters))
            return answer

        second.transport.request = counting
        second.chain.request_missing_block = lambda root, source: None
        tip = first.chain.head.root
        group.cut_off()
        await group.epochs(2)
        assert tip in second.chain.tree
        assert 0 < len(fetched) < shared // 2

    play(tmp_path, story, 4, **SHORT)
