"""Following steps and choosing the first checkpoint among honest, silent and lying peers."""

import asyncio
from contextlib import ExitStack, closing
from dataclasses import replace

import pytest

from noria.chain.step_store import StepStore, keep_steps
from noria.consensus.votes.messages import Checkpoint
from noria.light.errors import (
    CheckpointTooOld,
    ConflictingFinality,
    DisputedCheckpoint,
    InvalidCheckpoint,
    NoCheckpoint,
)
from noria.light.step_messages import decode_wanted, encode_answer
from noria.network.errors import OverBudget
from noria.network.joining.first_checkpoint import establish
from noria.network.joining.steps import StepFollower, steps_protocol
from tests.light.forge import (
    EPOCH,
    FORKED,
    FOUR,
    ROOT,
    RULES,
    STRANGERS,
    ZERO,
    genesis,
    miners,
    paired_step,
    step,
    with_votes,
)
from tests.network.memory import MemoryNetwork
from tests.virtual_time import run_virtually

PROTOCOL = steps_protocol(ROOT)


@pytest.fixture
def ask(tmp_path_factory):
    """Run `establish` in an epoch. Each peer is a list of its steps, or a handler."""

    def serving(steps):
        path = tmp_path_factory.mktemp("peer") / "blocks"
        store = stack.enter_context(closing(StepStore(path, ROOT)))
        keep_steps(path, ROOT, steps)

        async def answer(request):
            return encode_answer(*store.newest(decode_wanted(request.data)))

        return answer

    async def run(epoch, peers, sources=(), rules=RULES, **options):
        network = MemoryNetwork((), [PROTOCOL])
        for name, peer in peers.items():
            network.connect(name).serve(PROTOCOL.name, peer if callable(peer) else serving(peer))
        transport = network.connect("laptop")
        follower = StepFollower(rules, transport, lambda: epoch * EPOCH)
        found = await establish(follower, peers, sources=sources, genesis=genesis(), **options)
        assert set(transport.scores) == set(found.liars)
        return found

    with ExitStack() as stack:
        yield lambda *arguments, **options: run_virtually(run(*arguments, **options))


def slowly(made, seconds):
    async def answer(request):
        await asyncio.sleep(seconds)
        is_wanted = decode_wanted(request.data).first <= made.anchor.checkpoint.epoch
        return encode_answer(made.anchor.encoded, made.finality) if is_wanted else encode_answer(b"", b"")

    return answer


def always(data):
    async def answer(request):
        return data

    return answer


async def silent(request):
    await asyncio.Event().wait()


async def busy(request):
    raise OverBudget("later")


def epochs(followed):
    return [found.anchor.checkpoint.epoch for found in followed.steps]


def test_one_step_is_enough_while_the_miners_stay(ask) -> None:
    found = ask(42, dict.fromkeys("abc", (step(1), step(20), step(40))))
    assert epochs(found) == [40]
    assert str(found) == "checkpoint of epoch 40, 32 s old, confirmed by 3 of 3 nodes"


@pytest.mark.parametrize("served", [range(1, 31), (9, 18, 27, 30)], ids=["all", "milestones"])
def test_the_follower_finds_every_change_of_the_miners(ask, served) -> None:
    steps = [step(n, miners(range(4 + n // 9)), voters=miners(range(4 + (n - 1) // 9))) for n in served]
    assert {9, 18, 27, 30} <= set(epochs(ask(32, {"a": steps})))
    stuck = ask(32, {"a": [each for each in steps if each.anchor.checkpoint.epoch != 18]})
    assert 9 <= stuck.anchor.checkpoint.epoch < 18
    assert "too few miners" in stuck.problems["a"]
    assert not stuck.liars


def test_one_honest_peer_suffices_and_only_liars_are_blamed(ask) -> None:
    alone, old = step(10, groups=[[0]], branch=ROOT), step(2)
    peers = {
        "garbage": always(b"\x01"),
        "forger": [with_votes(alone, replace(alone.votes[0], bits=15))],
        "inventor": [step(10, STRANGERS)],
        "repeater": always(encode_answer(old.anchor.encoded, old.finality)),
        "early": [step(13)],
        "silent": silent,
        "behind": [step(5)],
        "honest": [step(10)],
    }
    found = ask(12, peers, known=step(3).anchor)
    assert (found.anchor, found.confirmed_by) == (step(10).anchor, ("honest",))
    assert set(found.liars) == {"garbage", "forger", "inventor", "repeater"}
    assert set(found.problems) == {"early", "silent"}
    assert "in time" in found.problems["silent"]


def test_without_an_answer_the_checkpoint_stays(ask) -> None:
    assert ask(12, {}).anchor == ask(12, {"a": busy, "b": silent}).anchor == genesis()


def test_two_final_checkpoints_of_one_epoch_stop_the_follower(ask) -> None:
    with pytest.raises(ConflictingFinality, match="nodes a and b"):
        ask(12, {"a": [step(10)], "b": [step(10, branch=ROOT)]})


def test_the_users_checkpoint_comes_first_and_then_the_newest(ask) -> None:
    given, known, packaged = (step(n, miners([n])) for n in (7, 9, 8))
    options = {
        "given": given.anchor.checkpoint,
        "known": known.anchor,
        "packaged": packaged.anchor.checkpoint,
    }
    for expected in (given, known, packaged):
        assert (
            ask(12, {"a": [step(7, STRANGERS)], "b": [given, packaged]}, **options).anchor == expected.anchor
        )
        del options[next(iter(options))]
    newer = packaged.anchor
    assert ask(12, {"a": [packaged]}, known=given.anchor, packaged=newer.checkpoint).anchor == newer


def test_a_wrong_checkpoint_of_the_user_is_refused(ask) -> None:
    relabelled = step(98, slot=5)
    for given, error in (
        (Checkpoint(3, ZERO), CheckpointTooOld),
        (Checkpoint(200, ZERO), InvalidCheckpoint),
        (Checkpoint(98, ZERO), NoCheckpoint),
        (relabelled.anchor.checkpoint, CheckpointTooOld),
    ):
        with pytest.raises(error, match="noria chain checkpoint"):
            ask(100, {"a": [relabelled]}, given=given)
    with pytest.raises(InvalidCheckpoint, match="another chain"):
        ask(1, {}, given=Checkpoint(0, ZERO))


def test_named_nodes_cannot_override_a_recent_checkpoint(ask) -> None:
    known = step(80).anchor
    assert ask(100, dict.fromkeys("abc", (step(98, STRANGERS),)), "abc", known=known).anchor == known


def test_after_a_long_absence_old_keys_and_a_named_node_must_agree(ask) -> None:
    old, real = step(3).anchor, step(998)
    assert ask(1000, {"a": [real]}, "a", known=old, packaged=old.checkpoint).anchor == real.anchor
    with pytest.raises(NoCheckpoint, match="no named node"):
        ask(1000, dict.fromkeys("xyz", (real,)), "a", known=old)
    with pytest.raises(NoCheckpoint, match="no steps lead there"):
        ask(1000, {"a": [step(998, STRANGERS)]}, "a", known=old)
    with pytest.raises(NoCheckpoint, match="too old"):
        ask(1000, {"a": [step(5)]}, "a", known=old)


def test_a_quick_peer_that_stops_one_step_short_does_not_cut_off_the_honest_one(ask) -> None:
    real = step(998)
    peers = {"named": slowly(real, 3), "stranger": [step(997)]}
    assert ask(999, peers, ["named"], known=step(3).anchor).anchor == real.anchor


def test_a_quick_peer_can_hold_the_verifier_back_by_less_than_three_epochs(ask) -> None:
    for served, reached in ((38, 38), (37, 39)):
        found = ask(40, {"honest": slowly(step(39), 3), "quick": [step(served)]})
        assert found.anchor.checkpoint.epoch == reached


def test_with_expired_keys_a_stranger_can_stop_a_verifier_but_not_mislead_it(ask) -> None:
    old, real, false = step(3).anchor, step(998), step(998, branch=ROOT)
    peers = {"stranger": [false], "named": [real]}
    with pytest.raises(ConflictingFinality, match="--checkpoint"):
        ask(1000, peers, ["named"], known=old)
    assert ask(1000, peers, ["named"], known=old, given=real.anchor.checkpoint).anchor == real.anchor
    assert ask(1000, {"named": [false]}, ["named"], known=old).anchor == false.anchor, "both together can"


def test_without_steps_three_named_nodes_must_agree(ask) -> None:
    real, false = [step(997, STRANGERS), step(998, STRANGERS)], [step(999, miners([7]))]
    assert ask(1000, {"a": real, "b": real[:1], "c": real, "d": false}, "abcde").anchor == real[1].anchor
    with pytest.raises(DisputedCheckpoint, match=r"only 2 of the 3 .*c: it names 999:"):
        ask(1000, {"a": real, "b": real, "c": false, "x": real}, "aabc")
    with pytest.raises(DisputedCheckpoint, match="disagree"):
        ask(1000, {"a": real, "b": false}, "ab")
    assert ask(1000, {"a": real}, "a").anchor == real[1].anchor, "an invitation names only one member"


@pytest.mark.parametrize(("now", "reached"), [(57, 41), (58, 40)])
def test_the_front_set_counts_only_while_the_verifiers_clock_calls_it_recent(ask, now, reached) -> None:
    steps = [paired_step(epoch, {5: FOUR, 6: FOUR}, STRANGERS) for epoch in (40, 41)]
    found = ask(now, {"a": steps}, rules=FORKED, known=steps[0].anchor)
    assert (found.anchor.checkpoint.epoch, found.liars) == (reached, {})


@pytest.mark.parametrize(("now", "is_marked"), [(4, False), (5, True)])
def test_a_node_asks_for_the_forks_anchors_only_once_its_rules_can_read_them(ask, now, is_marked) -> None:
    asked = []

    async def answer(request):
        asked.append(decode_wanted(request.data).knows_handover)
        return encode_answer(b"", b"")

    ask(now, {"a": answer}, rules=FORKED)
    assert asked == [is_marked]
