"""Each rule of anchors and steps refuses a step that breaks only that rule.

Attack: a peer invents a checkpoint, with its own miners or with keys that cancel the real ones. Only
aggregates of known keys count, and they need over two thirds of the trusted weight.
"""

from contextlib import suppress
from dataclasses import replace
from unittest.mock import Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.consensus import weight
from noria.consensus.signatures import BLS
from noria.consensus.votes.messages import Checkpoint, Vote, vote_message
from noria.consensus.wire import InvalidMessage
from noria.light.anchors import NODES_MAX, read_anchor
from noria.light.errors import FalseProof, Unproven
from noria.light.step_messages import decode_answer, decode_wanted, encode_answer, encode_wanted
from noria.light.steps import check_signatures, check_step, read_step
from noria.primitives import rlp
from noria.primitives.keys import BlsSecretKey
from tests.cases import CASES
from tests.chain.harness import key
from tests.consensus.world import FAKE
from tests.light.forge import EPOCH, FOUR, ROOT, RULES, STRANGERS, ZERO, miners, signed_by, step, with_votes

BLS_ORDER = 0x73EDA753299D7D483339D80809A1D80553BDA402FFFE5BFEFFFFFFFF00000001


def verify(made, trusted=FOUR, rules=RULES):
    found = read_step(rules, made.anchor.encoded, made.finality)
    check_step(rules, step(3, trusted).anchor, found)
    return found


def fields(data):
    return rlp.decode(data, max_bytes=len(data))


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"groups": [[0, 1], [1, 2]]},
        {"rows": STRANGERS, "voters": FOUR},
        {"rows": miners(range(5)), "groups": [[0, 1, 2], [4]]},
        {"voting_epoch": 78, "finalised": 70},
        {"voting_epoch": 17, "finalised": 17},
        {"slot": 70 * EPOCH, "voting_epoch": 69, "finalised": 69},
    ],
    ids=["plain", "overlap", "handover", "newcomer", "late votes", "pause", "empty epochs"],
)
def test_known_signers_prove_a_checkpoint_many_epochs_later(options) -> None:
    made = step(80, **options)
    assert verify(made) == made


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"groups": []}, "two thirds"),
        ({"rows": miners(range(3)), "groups": [[0, 1]]}, "two thirds"),
        ({"groups": [[0], [0, 1]]}, "two thirds"),
        ({"rows": miners(range(7)), "groups": [[0, 1, 2, 3]]}, "two thirds"),
        ({"groups": [[0, 1, 2], [1]]}, "adds no signer"),
        ({"voting_epoch": 77}, "cannot finalise"),
        ({"voting_epoch": 75, "finalised": 70}, "cannot finalise"),
        ({"voting_epoch": 16, "finalised": 16}, "cannot finalise"),
        ({"voting_epoch": 81}, "cannot finalise"),
        ({"slot": 80 * EPOCH}, "does not precede"),
    ],
)
def test_votes_that_finalise_nothing_are_a_false_proof(options, reason) -> None:
    with pytest.raises(FalseProof, match=reason):
        verify(step(80, **options))


def test_only_one_link_to_the_next_epoch_finalises() -> None:
    made = step(9)
    source, real = made.anchor.checkpoint, made.votes[0].vote
    for votes in (
        [signed_by(FOUR, range(4), Vote(Checkpoint(8, ZERO), source))],  # It is only justified.
        [signed_by(FOUR, range(4), Vote(source, Checkpoint(11, ZERO)))],
        [signed_by(FOUR, range(4), Vote(Checkpoint(9, ZERO), real.target))],
        [signed_by(FOUR, [0, 1], real), signed_by(FOUR, [2, 3], Vote(source, Checkpoint(10, ROOT)))],
    ):
        with pytest.raises(FalseProof, match="do not link"):
            verify(with_votes(made, *votes))


@pytest.mark.parametrize(("bits", "reason"), [(0b111, "signature"), (0b10111, "unknown signer")])
def test_every_claimed_signer_must_have_signed(bits, reason) -> None:
    made = step(9, groups=[[0]])
    with pytest.raises(FalseProof, match=reason):
        verify(with_votes(made, replace(made.votes[0], bits=bits)))


def test_a_step_cannot_lead_back_or_to_another_chain() -> None:
    with pytest.raises(FalseProof, match="does not lead beyond"):
        verify(step(3))
    with pytest.raises(FalseProof, match="not those that the state records"):
        verify(step(9), rules=replace(RULES, genesis_root=ZERO))


def test_only_the_trusted_weights_count() -> None:
    clones = tuple(replace(row, bls_key=FOUR[0].bls_key) for row in FOUR)
    for rows in (STRANGERS, miners({0: 1000}), miners([0, 1]), clones):
        with pytest.raises(Unproven, match="too few miners"):
            verify(step(9, rows), miners(range(3)))


def test_a_rogue_key_cannot_sign_for_the_known_miners() -> None:
    # A forger gets the same public key by subtracting the miners' public keys from its own.
    own, *others = (int.from_bytes(key(number).secret, "big") for number in (9, 0, 1, 2, 3))
    rogue = BlsSecretKey(((own - sum(others)) % BLS_ORDER).to_bytes(32, "big"))
    made = step(9, (*FOUR, replace(STRANGERS[0], bls_key=rogue.public_key)))
    signature = key(9).sign(vote_message(ROOT, made.votes[0].vote))
    forged, rules = with_votes(made, replace(made.votes[0], signature=signature)), replace(RULES, scheme=BLS)
    check_signatures(rules, forged)
    with pytest.raises(Unproven):
        verify(forged, rules=rules)


@pytest.mark.parametrize("own_keys", [range(100, 140), [3] * 40], ids=["invented", "repeated"])
def test_invented_keys_and_repeated_rows_cost_the_verifier_nothing(own_keys) -> None:
    """Attack: a peer stalls the search for a checkpoint with costly signatures, or with early or slow
    answers.

    Known keys are verified first, so only a forger with many of them causes many verifications. Only a
    current or the sought checkpoint cuts off slower peers, and verified steps are kept.
    """
    # The forger holds the key of miner 3. Its own valid aggregates precede the one that it cannot sign.
    own = [
        replace(row, bls_key=key(n).public_key) for row, n in zip(miners(range(4, 44)), own_keys, strict=True)
    ]
    made = step(9, (*FOUR, *own), groups=[*(range(4, end) for end in range(20, 45)), [3]])
    forged = with_votes(made, *made.votes[:-1], replace(made.votes[-1], bits=0b111))
    scheme = Mock(wraps=FAKE)
    with pytest.raises(FalseProof, match="signature"):
        verify(forged, rules=replace(RULES, scheme=scheme))
    assert sum(len(call.args[0]) for call in scheme.verify_aggregate.call_args_list) <= len(FOUR)


def test_a_forger_can_repeat_its_trusted_keys_in_each_aggregate() -> None:
    known, own = miners(range(40)), 13
    made = step(9, known, groups=[*(range(end + 1) for end in range(own)), range(own, 40)])
    forged = with_votes(made, *made.votes[:-1], replace(made.votes[-1], signature=bytes(96)))
    scheme = Mock(wraps=FAKE)
    with pytest.raises(FalseProof, match="signature"):
        verify(forged, known, replace(RULES, scheme=scheme))
    verified = sum(len(call.args[0]) for call in scheme.verify_aggregate.call_args_list)
    assert len(known) < verified <= len(known) + own * own


def test_an_invented_step_costs_the_decoding_of_at_most_two_full_registries(monkeypatch) -> None:
    limit = 40
    rules = replace(RULES, parameters=replace(RULES.parameters, miners_max=limit))
    full = step(9, miners(range(50, 50 + limit)), voters=miners(range(51, 51 + limit)))
    overfull = step(9, miners(range(50, 50 + limit)), voters=miners(range(50, 50 + 2 * limit)))
    trusted = step(3).anchor
    for made, error in ((full, Unproven), (overfull, FalseProof)):
        rows = Mock(wraps=weight.SnapshotRow)
        with monkeypatch.context() as patch:
            patch.setattr(weight, "SnapshotRow", rows)
            with pytest.raises(error, match=r"too few miners|more than 40 rows"):
                check_step(rules, trusted, read_step(rules, made.anchor.encoded, made.finality))
        assert rows.call_count == 2 * limit


def test_a_false_signature_of_newcomers_is_found_too() -> None:
    made = step(9, miners(range(5)), groups=[[4], [0, 1, 2]])
    with pytest.raises(FalseProof, match="signature"):
        verify(with_votes(made, replace(made.votes[0], signature=bytes(96)), made.votes[1]))


def test_the_parts_of_a_step_cannot_be_exchanged() -> None:
    made, other = step(9), step(9, STRANGERS, voters=miners(range(5)))
    own, foreign = fields(made.anchor.encoded), fields(other.anchor.encoded)
    for anchor in (
        *([*own[:cut], *foreign[cut:]] for cut in (2, 3, 4)),
        [*own[:3], foreign[3], own[4]],
        [*own[:3], own[3][::-1], own[4]],
        [*own[:4], own[4][:-1]],
        [*own[:4], own[4] * NODES_MAX],
        [*own, b""],
    ):
        with pytest.raises(FalseProof):
            read_anchor(RULES, rlp.encode(anchor))
    finality = fields(made.finality)
    finality[1] = fields(other.finality)[1]
    with pytest.raises(FalseProof, match="miners of epoch 8"):
        read_step(RULES, made.anchor.encoded, rlp.encode(finality))


@pytest.mark.long
@settings(max_examples=300 * CASES, deadline=None)
@given(st.data())
def test_a_damaged_step_is_refused_or_proves_the_same(data) -> None:
    made = step(9, miners(range(5)), voters=FOUR)
    answer = bytearray(encode_answer(made.anchor.encoded, made.finality))
    at, new = data.draw(st.integers(0, len(answer))), data.draw(st.binary(max_size=4))
    answer[at : at + data.draw(st.sampled_from([len(new), len(new), 0, 9]))] = new
    with suppress(InvalidMessage, FalseProof):
        found = read_step(RULES, *decode_answer(bytes(answer)))
        check_step(RULES, step(3).anchor, found)
        assert found == made


@given(st.binary(max_size=20) | st.lists(st.binary(max_size=7), max_size=4).map(rlp.encode))
def test_a_request_has_one_encoding(data) -> None:
    with suppress(InvalidMessage):
        assert encode_wanted(decode_wanted(data)) == data
