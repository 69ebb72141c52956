"""A thief can neither slip a batch past a watcher, nor outrun it, nor make it lose its deposit."""

from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from noria._core import keccak256
from noria.bindings.access import CallReverted
from noria.childchain.follower.duties import WATCHER_DUTIES
from noria.childchain.follower.service import Follower
from noria.childchain.hub import calls
from noria.childchain.hub.periods import answer_half
from noria.childchain.hub.prices import challenge_deposit
from noria.childchain.hub.views import read_challenge, read_open_challenges
from noria.childchain.replica.chain import Replica
from noria.childchain.rules import MAX_CALLDATA_BYTES
from noria.execution.spec.hub_parameters import LOCAL_HUB
from noria.execution.system_contracts import GATEWAY
from noria.primitives.keys import PrivateKey
from tests.childchain.engine.harness import (
    ALICE,
    BOB,
    CAROL,
    CAROL_KEY,
    NOR,
    POSTED_FIELDS,
    edited,
    encode,
    framed,
    open_child,
    transaction,
    word,
)
from tests.childchain.engine.posting import commit, leaves
from tests.childchain.engine.programs import assemble
from tests.childchain.hub.world import PROVE_OVERHEAD_BYTES
from tests.childchain.parent import local_parent


@pytest.fixture
async def parent(tmp_path):
    async with local_parent(tmp_path / "parent", replace(LOCAL_HUB, force_seconds=3_600)) as parent:
        yield parent


@pytest.fixture
async def thief(parent):
    """The operator of a real child, whose first block takes a deposit and is not yet committed."""
    await parent.transact(parent.keys[0], calls.create_call(), parent.spec.hub.bond_min_wei)
    [queued] = await parent.transact(parent.keys[0], calls.deposit_call(1, ALICE), 100 * NOR)
    anchor = parent.chain.head
    await parent.mine()
    with open_child({}) as child:
        build = partial(child.build, anchor=anchor.rlp(), time=parent.now())
        yield SimpleNamespace(
            first=build([queued.entry]),
            build=build,
            proof=child.proof,
            commit=partial(commit, parent, anchor),
        )


async def watch(parent, folder, key=None):
    async with await Replica.open(parent.access, 1, folder / "watcher") as replica:
        await Follower(replica, parent.sender(key or parent.keys[1]), WATCHER_DUTIES).settle()


@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "fields", "index"),
    [
        ({"transactions": [[[]]]}, {}, 1),
        ({"transactions": [b""] * 5_000}, {}, 1),
        ({"time": 2**64 - 1}, {}, 1),
        ({"work": 0}, {}, 1),
        ({}, {"outbox_root": word(1)}, 2),
        ({}, {"last_hash": word(1)}, 2),
    ],
)
async def test_odd_content_does_not_hide_a_false_block(parent, thief, tmp_path, change, fields, index):
    send = transaction(GATEWAY, gas=200_000, value=99 * NOR, data=calls.send_call(2**256 - 1, BOB))
    middle = thief.build([], [send], after=thief.first)
    blocks = [thief.first, middle, thief.build(after=middle)]
    posted = blocks[0].posted + edited(middle.posted, POSTED_FIELDS, **change) + blocks[2].posted
    batch = await thief.commit(blocks, posted, **fields)
    await watch(parent, tmp_path)
    assert (await read_challenge(parent.access, batch.hash, index)).is_open
    data = calls.prove_call(batch, index, leaves(posted), thief.proof(blocks[index]).rlp())
    with pytest.raises(CallReverted, match=r"another block|another result"):
        await parent.transact(parent.keys[0], data)


async def test_a_true_block_from_the_far_future_does_not_stop_the_watcher(parent, thief, tmp_path):
    blocks = [thief.first, thief.build(after=thief.first, time=2**64 - 1), thief.build(after=thief.first)]
    batch = await thief.commit(blocks)
    await watch(parent, tmp_path)
    assert await read_open_challenges(parent.access, batch.hash) == 1


@pytest.mark.slow
async def test_an_operator_cannot_post_more_work_than_watchers_can_check(parent, thief):
    await thief.commit([thief.first])
    posted = edited(thief.first.posted, POSTED_FIELDS, taken=0, work=8_500_000) * 1_000

    async def flood():
        for _ in range(250):
            await thief.commit([thief.first], posted)

    with pytest.raises(CallReverted, match="more work"):
        await flood()


@pytest.mark.long
@pytest.mark.parametrize("index", [0, 1])
async def test_a_watcher_proves_exactly_the_blocks_that_the_hub_takes_a_proof_for(
    parent, thief, tmp_path, index
):
    blocks, reads = [thief.first], ""
    for nonce in range(15):
        deploy = transaction(
            b"", nonce=nonce, gas=6_000_000, data=assemble(f"{nonce} 0 MSTORE 24576 0 RETURN")
        )
        blocks.append(thief.build([], [deploy], after=blocks[-1]))
        reads += f" 0x{keccak256(encode([ALICE, nonce]))[12:].hex()} EXTCODESIZE"
    await thief.commit(blocks[: len(blocks) - index])
    start = parent.chain.head.hash

    def build(padding):
        raw = transaction(b"", nonce=15, gas=900_000, data=assemble(reads) + bytes(padding))
        block = thief.build([], [raw], after=blocks[-1], max_proof_bytes=2**32)
        return block, thief.proof(block).rlp()

    async def commit_with_a_proof_of(length):
        block, proof = build(length - len(build(1_000)[1]) + 1_000)
        assert len(proof) == length
        committed = [*blocks[len(blocks) - index :], block]
        batch = await thief.commit(committed)
        arguments = calls.prove_call(batch, index, leaves(b"".join(b.posted for b in committed)), b"")[:-32]
        return batch, arguments[: len(arguments) - unused] + framed(proof)

    # The first block of a batch needs no previous leaf, so the proof can begin in those 13 words.
    unused = 0 if index else 13 * 32
    longest = MAX_CALLDATA_BYTES - PROVE_OVERHEAD_BYTES + unused

    batch, _ = await commit_with_a_proof_of(longest)
    await watch(parent, tmp_path / "fits")
    assert await read_open_challenges(parent.access, batch.hash) == 0
    [challenged] = await parent.transact(parent.keys[2], calls.challenge_call(batch, index), 10 * NOR)
    await parent.pass_deadline(answer_half(parent.spec.hub, challenged))
    await watch(parent, tmp_path / "fits")
    assert await read_open_challenges(parent.access, batch.hash) == 0

    await parent.revert_to(start)
    batch, shortest_call = await commit_with_a_proof_of(longest + 1)
    await watch(parent, tmp_path / "exceeds")
    assert (await read_challenge(parent.access, batch.hash, index)).is_open
    with pytest.raises(CallReverted, match="too large"):
        await parent.transact(parent.keys[0], shortest_call)


async def test_a_watcher_does_not_spend_its_last_deposit_on_proofs(parent, thief, tmp_path):
    poor = PrivateKey(CAROL_KEY)
    await parent.transact(parent.keys[1], b"", challenge_deposit(0), to=CAROL)
    batch = await thief.commit([thief.first])
    [challenged] = await parent.transact(parent.keys[0], calls.challenge_call(batch, 0), 10 * NOR)
    await parent.pass_deadline(answer_half(parent.spec.hub, challenged))
    await watch(parent, tmp_path, poor)
    assert await read_open_challenges(parent.access, batch.hash) == 1
    await watch(parent, tmp_path)
    assert await read_open_challenges(parent.access, batch.hash) == 0
