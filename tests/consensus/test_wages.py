"""Snapshots and certificates under the fork ``wages`` (protocol 4.3, 4.5)."""

from collections import Counter
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.consensus.certificates.certificate import (
    CertificateMissing,
    CertificateNotEmpty,
    CreditVoid,
    PaidBatch,
    WrongBatch,
    WrongReceipt,
    check_certificate,
    decode_certificate,
    encode_certificate,
    selected_work,
)
from noria.consensus.parameters import DEVNET
from noria.consensus.state import CreditEntry, MinerRecord
from noria.consensus.validity import ChainRules
from noria.consensus.weight import SnapshotRow, take_snapshot
from noria.consensus.wire import InvalidMessage
from noria.primitives import rlp
from noria.work.units.batches import build_batch
from tests.consensus.hostile import bytes_like, check_decoder
from tests.consensus.world import (
    FAKE,
    PROGRAM,
    PlainState,
    SourceState,
    address,
    bls_key,
    certificate_at,
    state_with,
    unit_receipt,
)

BOND = 1_001
SMALL = replace(DEVNET, window_epochs=3, leak_epochs=2, bond_min_wei=BOND, bond_per_weight_wei=10)
MINER = address(0)


def miners(*bonds, at=8, silent=(), credit=None, **fields):
    records = [MinerRecord(address(n), bls_key(n), bond, **fields) for n, bond in enumerate(bonds)]
    ledgers = {MINER: [CreditEntry(bytes(32), 7, credit)]} if credit else {}
    inactive = {address(n): SMALL.leak_epochs for n in silent}
    return SourceState({record.miner: record for record in records}, ledgers, {}, inactive, at)


def weights(state, grants=(), wages=True):
    """Each miner's weight and grant in epoch 10."""
    granted = {address(n): grant for n, grant in enumerate(grants)}
    snapshot = take_snapshot(SMALL, state, granted, 10, wages=wages)
    return [(row := snapshot.row(miner)) and (row.weight, row.grant) for miner in state.records]


# ---------------------------------------------------------------- snapshots


def test_every_bond_gives_a_little_weight():
    state = miners(BOND, 3 * BOND, credit=50)
    assert weights(state, [7]) == [(59, 9), (6, 6)]
    assert weights(state, [7], wages=False) == [(57, 7), None]


def test_half_of_the_minimum_bond_keeps_a_vote():
    state = miners(501, 500)
    assert weights(state, [7, 7]) == [(8, 8), None]
    assert weights(state, [7, 7], wages=False) == [None, None]


def test_a_slashed_miner_returns_with_the_weight_of_its_bond_alone():
    assert weights(miners(BOND, credit=50, slashed_epoch=7), [7]) == [(2, 2)]


@given(st.lists(st.integers(501, 10**6), min_size=2, max_size=6))
def test_splitting_a_bond_gains_nothing(bonds):
    [(whole, _)] = weights(miners(sum(bonds)))
    assert sum(weight for weight, _ in weights(miners(*bonds))) <= whole


def test_inactive_miners_return_only_after_a_gap():
    def after(source, **options):
        return weights(miners(BOND, 3 * BOND, at=source, silent=[1]), [792], **options)

    assert after(10 - SMALL.leak_epochs - 2) == [(794, 794), None]
    assert after(10 - SMALL.leak_epochs - 3) == [(794 + 50, 794 + 50), (6 + 150, 6 + 150)]
    assert after(0, wages=False) == [(792, 792), None]


@pytest.mark.parametrize(
    ("bond", "voted", "share"),
    [(BOND + 1, 8, 100), (BOND, 8, 0), (BOND + 1, 7, 0)],
    ids=["majority", "half", "early"],
)
def test_most_bonds_keep_their_shares_while_they_wait_for_finality(bond, voted, share):
    state = replace(miners(BOND, bond), final=7 - SMALL.leak_epochs)
    state.records[address(1)] = replace(state.records[address(1)], last_active_epoch=voted)
    assert weights(state, [796])[1] == (2 + share, 2 + share)
    assert weights(state, [796, 1], wages=False)[1] == (1, 1)


def stalled(bonds, last_active):
    """A state in epoch 8 of a chain that has finalised nothing."""
    state = miners(*bonds)
    for miner, epoch in zip(list(state.records), last_active, strict=True):
        state.records[miner] = replace(state.records[miner], last_active_epoch=epoch)
    return state


def test_a_large_bond_cannot_prolong_a_stall_among_voting_miners():
    # With the shares, the second miner would hold 35 %, and could stay active with `wake` alone.
    assert weights(stalled([BOND, 3 * BOND], [8, 8]), [598, 194]) == [(600, 600), (200, 200)]


@pytest.mark.parametrize(("grant", "share"), [(396, 150), (397, 0)])
def test_present_miners_with_most_of_the_weight_need_no_shares(grant, share):
    state = stalled([BOND, 3 * BOND], [0, 8])
    assert weights(state, [400, grant])[1] == (grant + 6 + share,) * 2


@pytest.mark.parametrize(("partner_voted", "share"), [(7, 66), (6, 0)])
def test_a_machine_that_is_cut_off_during_a_stall_loses_its_share(partner_voted, share):
    state = stalled([BOND] * 3, [0, partner_voted, 8])
    assert weights(state, [794])[2] == (2 + share,) * 2


def test_most_bonds_get_their_shares_if_the_founder_leaves_during_a_stall():
    assert weights(stalled([BOND] * 3, [6, 8, 8]), [794])[2] == (2 + 66,) * 2


@pytest.mark.parametrize(("added", "has_share"), [(0, False), (1, True)])
def test_the_remaining_member_of_two_keeps_its_share_only_with_more_bond(added, has_share):
    state = stalled([BOND, BOND + added], [0, 8])
    assert (weights(state, [794])[1][0] > 2) == has_share


@pytest.mark.parametrize(("percent", "has_a_third"), [(16, False), (17, True)])
def test_after_a_gap_a_sixth_of_the_weight_with_nearly_all_bonds_has_a_third(percent, has_a_third):
    grants = [percent * 10**9, (100 - percent) * 10**9]
    (own, _), (other, _) = weights(miners(1_000 * BOND, BOND, at=0), grants)
    assert (3 * own > own + other) == has_a_third


def test_a_gap_frees_no_miner_from_jail():
    assert weights(miners(BOND, at=0, jailed_until_epoch=11)) == [None]


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(501, 10**9), st.integers(0, 10**12)), min_size=1, max_size=6))
def test_the_shares_after_a_gap_are_at_most_a_fifth_of_the_weight(members):
    bonds, grants = zip(*members, strict=True)
    plain, after_gap = (sum(w for w, _ in weights(miners(*bonds, at=at), grants)) for at in (8, 0))
    assert plain // 4 - len(bonds) <= after_gap - plain <= after_gap // 5


@pytest.mark.long
@given(st.integers(0, 9), st.none() | st.integers(0, 9), st.integers(0, 12))
def test_bulk_reads_give_the_rows_of_single_reads(credited, slashed, epoch):
    record = MinerRecord(MINER, bls_key(0), BOND, slashed_epoch=slashed)
    fields = {MINER: record}, {MINER: [CreditEntry(bytes(32), credited, 40), CreditEntry(bytes(32), 9, 70)]}
    found = take_snapshot(SMALL, SourceState(*fields), {MINER: 3}, epoch, wages=False).row(MINER)
    assert found == take_snapshot(SMALL, PlainState(*fields), {MINER: 3}, epoch, wages=False).row(MINER)


@pytest.mark.parametrize(
    ("seconds", "first_slot", "first_snapshot"),
    [(0, 0, 0), (1_000, 0, 0), (1_001, 1, 2), (1_032, 32, 3), (1_033, 33, 4)],
)
def test_a_snapshot_follows_the_fork_once_the_epoch_that_stores_it_does(seconds, first_slot, first_snapshot):
    rules = ChainRules(bytes(32), 1_000, DEVNET, frozenset(), FAKE, wages_seconds=seconds)
    assert [slot for slot in range(40) if rules.has_wages(slot)] == list(range(first_slot, 40))
    assert [epoch for epoch in range(6) if rules.snapshot_has_wages(epoch)] == list(range(first_snapshot, 6))
    assert not replace(rules, wages_seconds=None).snapshot_has_wages(5)


# ---------------------------------------------------------------- certificates

BATCH = build_batch(
    [unit_receipt(MINER, 0, 10), unit_receipt(MINER, 1, 60, weight=0), unit_receipt(MINER, 2, 30)]
)
PAID = PaidBatch(1, 0, BATCH.commitment.root)
RECEIPT = certificate_at(BATCH, 0)
GRANT = 5


def credited(credit=100, batch=BATCH):
    state = state_with([MinerRecord(MINER, bls_key(0), 0)], {MINER: [(batch, 0, credit)]})
    return state, SnapshotRow(MINER, bls_key(0), 0, credit, GRANT + credit, GRANT)


def check(x, certificate, wages=True, state=None):
    view, row = credited()
    check_certificate(DEVNET, state or view, {PROGRAM}, row, x, certificate, wages=wages)


@pytest.mark.parametrize("credit", [10, 100, 700])
def test_draws_follow_the_fuel_whatever_the_price(credit):
    state, row = credited(credit)
    shown = Counter()
    for x in range(GRANT, row.weight):
        _, work = selected_work(state, row, x, wages=True)
        shown[work if work == PAID else BATCH.proof_at_weight(work.weight_offset).receipt.index] += 1
    assert shown == {0: credit // 10, PAID: 6 * credit // 10, 2: 3 * credit // 10}


def test_a_batch_without_weight_shows_no_receipt():
    state, row = credited(batch=replace(BATCH, commitment=replace(BATCH.commitment, weight=0)))
    assert {selected_work(state, row, x, wages=True)[1] for x in range(GRANT, row.weight)} == {PAID}


@pytest.mark.parametrize(
    ("x", "valid", "refused"),
    [
        (GRANT - 1, None, {PAID: CertificateNotEmpty, RECEIPT: CertificateNotEmpty}),
        (GRANT, RECEIPT, {None: CertificateMissing, PAID: WrongReceipt}),
        (GRANT + 39, certificate_at(BATCH, 39), {PAID: WrongReceipt, RECEIPT: WrongReceipt}),
        (GRANT + 40, PAID, {None: CertificateMissing, certificate_at(BATCH, 39): WrongBatch}),
    ],
)
def test_exactly_one_form_is_valid(x, valid, refused):
    check(x, valid)
    for certificate, error in refused.items():
        with pytest.raises(error):
            check(x, certificate)


@pytest.mark.parametrize("change", [{"job": 2}, {"k": 1}, {"root": bytes(32)}])
def test_a_block_cannot_name_another_batch(change):
    with pytest.raises(WrongBatch):
        check(GRANT + 99, replace(PAID, **change))


def test_no_draw_selects_a_paid_batch_before_the_fork():
    for x in range(GRANT, GRANT + 100):
        with pytest.raises(WrongReceipt):
            check(x, PAID, wages=False)


def test_a_void_batch_earns_no_block():
    state, _ = credited()
    void = replace(state, ledgers={MINER: [replace(state.ledgers[MINER][0], void=True)]})
    with pytest.raises(CreditVoid):
        check(GRANT + 99, PAID, state=void)


@given(st.integers(0, 2**256 - 1), st.integers(0, 2**32 - 1))
def test_a_paid_batch_survives_its_encoding(job, k):
    batch = PaidBatch(job, k, PAID.root)
    assert decode_certificate(encode_certificate(batch)) == batch


@pytest.mark.parametrize(
    "fields",
    [
        [b"\x00\x01", b"", PAID.root],
        [b"\x01", b"\x01" * 5, PAID.root],
        [b"\x01", b"", PAID.root[1:]],
        [b"\x01", b""],
        [b"\x01", b"", PAID.root, b""],
    ],
)
def test_a_paid_batch_has_one_encoding(fields):
    with pytest.raises(InvalidMessage):
        decode_certificate(rlp.encode(fields))


@pytest.mark.long
@given(bytes_like([encode_certificate(PAID)]))
def test_any_bytes_are_a_certificate_or_a_named_error(data):
    check_decoder(data, decode_certificate, encode_certificate)
