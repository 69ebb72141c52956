"""With the fork `wages`, `commit` pays and credits a batch, and only the voucher authorises money."""

from dataclasses import replace

import pytest

from noria.bindings.court import views
from noria.bindings.market import calls
from noria.bindings.market.events import Committed, Credited, Ended, Paid
from noria.bindings.market.values import WEI_MAX, split_price
from noria.bindings.market.views import read_assignment, read_batch, read_job
from noria.bindings.typed_data import sign_approval, sign_voucher
from noria.chain.contract_view import ContractView
from noria.consensus.weight import take_snapshot
from noria.execution.consensus_state import CreditLine
from noria.execution.spec.parameters import DEVNET
from noria.execution.system_contracts import JOB_MARKET, MINER_REGISTRY, REWARD_POOL, SETTLEMENT, WORK_LEDGER
from noria.primitives.types import NOR
from tests.contracts.court import BOND, FUEL_LIMIT, PRICE, court_spec
from tests.contracts.events import Settled
from tests.contracts.market import (
    CHALLENGE,
    CLOSE,
    DEVELOPER,
    FEE,
    PROGRAM,
    REQUESTER,
    SESSION,
    STRANGER,
    Made,
    Market,
    key_of,
    made,
)
from tests.contracts.network import (
    CREDIT_FEE,
    SMALL,
    Reverted,
    address,
    network_spec,
    root,
    up_to_wages,
    with_handover,
)
from tests.contracts.real_work import real_batch

FLOOR, FUEL = DEVNET.floor_min_wei, 10**9
FORK_SLOT = 1_000

at_the_floor = pytest.mark.parametrize(
    "court", [lambda: court_spec(ask_price=FLOOR)], indirect=True, ids=[""]
)
across_the_fork = pytest.mark.parametrize(
    "court", [lambda: up_to_wages(court_spec(), FORK_SLOT)], indirect=True, ids=[""]
)


def stored(court, miner, batch):
    return court.read(read_batch, address(miner), batch.root)


def credit(court, miner):
    return court.network.state().credits_until([address(miner)], [2**31])[0]


def approval(court, job, batch, key=SESSION):
    return sign_approval(key, court.market.domain, job, 0, batch)


def drawn_job(court, cap=100 * NOR):
    """Open a public job with two replicas on all miners. Return it and each miner's assignment."""
    job, miners = court.market.running(miners=4, value=4 * cap, share=cap, max_price=2**90)
    return job, {miner: k for k, miner in enumerate(miners)}


# ---------------------------------------------------------------- payment


def test_a_commit_pays_and_credits_at_once(court):
    """Attack: withholding payment or results.

    The miner commits with its latest voucher and is paid at once. Closing a job leaves time to commit. The
    requester can draw more miners.
    """
    network, batch = court.network, made(1, fuel=FUEL + 7, weight=5, count=3)
    court.market.publish(333)
    terms = {"program_id": PROGRAM, "developer": address(DEVELOPER), "max_price": PRICE + 333}
    job = court.market.open(named=[0], replicas=1, value=2 * NOR, share=2 * NOR, **terms)
    accounts = address(0), address(DEVELOPER), JOB_MARKET, SETTLEMENT
    before = list(map(network.balance, accounts))
    events = court.market.commit(job, 0, 0, batch, 2 * NOR, approval=approval(court, job, batch))

    split = split_price(batch.fuel, PRICE, 333, FEE)
    earned = split_price(batch.fuel, PRICE, 0, FEE).fee * 10_000 // (FEE * FLOOR)
    assert events == [
        Credited(address(0), batch.root, earned, earned),
        Committed(job, address(0), 0, batch.root, 0, 3, batch.fuel, 5),
        Paid(job, 0, batch.root, split.total),
        Settled(job, 0, split.miner, split.developer, split.fee),
    ]
    gas = network.engine.head.gas_used * network.engine.head.base_fee_per_gas
    changes = [network.balance(each) - old for each, old in zip(accounts, before, strict=True)]
    assert changes == [split.miner - gas, split.developer, -split.total, 0]
    assert network.burned() + network.pool() == split.fee
    assert list(network.state().credits(address(0))) == [CreditLine(batch.root, 0, earned)]
    assert (stored(court, 0, batch).paid, stored(court, 0, batch).credited) == (True, True)
    court.market.pass_blocks(CHALLENGE)
    with pytest.raises(Reverted, match="nothing to pay"):
        court.market.finalize(job, 0, [batch])


def test_a_refunded_job_and_its_paid_batch_stay_in_the_state(court):
    job, batch = court.hire(0), made(1, fuel=FUEL)
    court.market.commit(job, 0, 0, batch, FUEL * PRICE)
    court.market.request(calls.close_call(job))
    court.market.pass_blocks(CLOSE)
    assert [type(each) for each in court.market.request(calls.refund_call(job))] == [Ended]
    assert court.read(read_job, job).requester == address(REQUESTER)
    assert court.read(read_assignment, job, 0).committed == FUEL * PRICE
    assert stored(court, 0, batch).paid


def test_an_approval_pays_nothing_beyond_the_voucher(court):
    """Attack: collecting twice for the same work.

    Only the voucher authorises money.
    """
    job, voucher = court.hire(0), 100 * FUEL * PRICE
    rest = made(2, fuel=99 * FUEL, count=99, first_index=1)
    signed = approval(court, job, rest)
    court.market.commit(job, 0, 0, made(1, fuel=100 * FUEL), voucher)
    with pytest.raises(Reverted, match="more than the requester has allowed"):
        court.market.commit(job, 0, 0, rest, voucher, approval=signed)
    with pytest.raises(Reverted, match="not signed by the requester"):
        court.market.commit(job, 0, 0, rest, WEI_MAX, allow=signed, approval=signed)
    with pytest.raises(Reverted, match="only JobMarket pays in"):
        court.market.send(0, SETTLEMENT, calls.commit_approved_call(job, 0, rest, signed))
    assert court.read(read_assignment, job, 0).committed == voucher


@pytest.mark.long
@pytest.mark.parametrize("public", [False, True])
@pytest.mark.parametrize("given", ["no argument", "empty", "session key", "requester"])
def test_only_an_approved_batch_of_a_public_job_has_weight(court, public, given):
    job, batch = court.hire(0, public=public), made(1, fuel=FUEL, weight=77)
    signed = {
        "empty": b"",
        "session key": approval(court, job, batch),
        "requester": approval(court, job, batch, key_of(REQUESTER)),
    }.get(given)
    events = court.market.commit(job, 0, 0, batch, NOR, approval=signed)
    weight = 77 if public and signed else 0
    assert (stored(court, 0, batch).paid, stored(court, 0, batch).weight) == (True, weight)
    assert events[1].weight == court.network.state().batch(address(0), batch.root).weight == weight
    assert credit(court, 0) == FUEL * PRICE // FLOOR


@pytest.mark.parametrize("public", [False, True])
def test_an_invalid_approval_reverts(court, public):
    job, batch, domain = court.hire(0, public=public), made(1), court.market.domain
    changes = {"root": root(9)}, {"fuel": 1_001}, {"weight": 0}, {"count": 2}, {"first_index": 1}
    for signed in (
        *(approval(court, job, replace(batch, **change)) for change in changes),
        approval(court, job + 1, batch),
        approval(court, job, batch, key_of(0)),
        sign_approval(SESSION, domain, job, 1, batch),
        sign_voucher(SESSION, domain, job, 0, NOR),
        bytes(65),
    ):
        with pytest.raises(Reverted, match="not signed by the requester"):
            court.market.commit(job, 0, 0, batch, NOR, approval=signed)
    for signed in b"\0", approval(court, job, batch)[:64]:
        with pytest.raises(Reverted, match="a signature has 65 bytes"):
            court.market.commit(job, 0, 0, batch, NOR, approval=signed)
    assert stored(court, 0, batch) is None


# ---------------------------------------------------------------- royalties


@pytest.mark.parametrize("court", [lambda: with_handover(court_spec(), FORK_SLOT)], indirect=True, ids=[""])
def test_a_royalty_earns_credit_only_before_the_fork_handover(court):
    market = court.market
    market.publish(7 * PRICE)
    terms = {"program_id": PROGRAM, "developer": address(DEVELOPER), "max_price": 8 * PRICE}
    job = market.open(named=[0, 1], value=24 * NOR, share=8 * NOR, **terms)
    events = market.commit(job, 0, 0, made(1, fuel=FUEL), 8 * NOR)
    court.network.extend(slot=FORK_SLOT)
    events += market.commit(job, 1, 1, made(2, fuel=FUEL), 8 * NOR)
    assert [each.credit for each in events if isinstance(each, Credited)] == [8 * NOR // FLOOR, NOR // FLOOR]
    assert [each.fee for each in events if isinstance(each, Settled)] == [8 * NOR * FEE // 10_000] * 2


@pytest.mark.parametrize("named", [None, [0, 1]], ids=["drawn", "directed"])
@pytest.mark.parametrize("chosen", [None, REQUESTER, DEVELOPER])
def test_a_job_pays_a_royalty_only_to_the_developer_that_it_names(court, named, chosen):
    """Attack: a stranger publishes another's program to tax or block it.

    A job pays only the developer that it names.
    """
    market = court.market
    market.publish(7 * PRICE)
    terms = {"program_id": PROGRAM, "developer": chosen and address(chosen), "max_price": 8 * PRICE}
    job = market.open(named=named, value=24 * NOR, share=8 * NOR, **terms)
    market.pass_blocks(1)
    miner, before = (named or market.assign(job))[0], court.network.balance(address(DEVELOPER))
    market.commit(job, 0, miner, made(1, fuel=FUEL), 8 * NOR)
    royalty = 7 * NOR if chosen == DEVELOPER else 0
    assert court.network.balance(JOB_MARKET) == 23 * NOR - royalty
    assert court.network.balance(address(DEVELOPER)) - before == royalty * (10_000 - FEE) // 10_000


def test_a_stranger_cannot_block_a_program(court):
    court.market.publish(WEI_MAX, sender=STRANGER)
    assert court.read(read_job, court.hire(0, program_id=PROGRAM)).royalty == 0
    with pytest.raises(Reverted, match="the royalty alone is above"):
        court.hire(0, program_id=PROGRAM, developer=address(STRANGER))


# ---------------------------------------------------------------- credit


@at_the_floor
@pytest.mark.parametrize("fields", [{}, {"public": False}, {"program_id": PROGRAM}])
def test_all_paid_work_earns_its_fuel_at_the_default_price(court, fields):
    court.market.commit(court.hire(0, **fields), 0, 0, made(1, fuel=10**11, weight=0), NOR)
    assert credit(court, 0) == 10**11


@at_the_floor
def test_the_ledger_gives_the_credit_at_the_end_of_any_epoch(court):
    job, places = drawn_job(court)
    paid = [1, 2, 2, 3, 6, 8, 9]
    for number, epoch in enumerate(paid):
        if court.network.epoch < epoch:
            court.network.grow_to_epoch(epoch)
        court.market.commit(job, places[0], 0, made(number, fuel=FUEL), 100 * NOR)
        found = court.network.state().credits_until([address(0)] * 11, range(11))
        assert found == [FUEL * sum(each <= end for each in paid[: number + 1]) for end in range(11)]


@at_the_floor
def test_long_units_leave_the_floor_alone_and_old_work_leaves_the_window(court):
    network, (job, places) = court.network, drawn_job(court)
    batch = made(1, fuel=FUEL_LIMIT + 100 * 10**11, weight=FUEL_LIMIT, count=101)
    court.market.commit_approved(job, places[0], 0, batch)
    deposit = court.read(views.read_deposit, FUEL_LIMIT, 0)
    network.grow_to_epoch(5)
    assert (network.state().floor_price_wei, court.read(views.read_deposit, FUEL_LIMIT, 0)) == (
        FLOOR,
        deposit,
    )
    with pytest.raises(Reverted, match="only JobMarket pays in"):
        court.market.credit(job, places[0], [batch])
    assert network.state().credit_windows([address(0)], 1, 5) == [(batch.fuel, batch.fuel)]


@pytest.mark.parametrize(
    "court", [lambda: court_spec(ask_price=20 * FLOOR, vault=10**9 * NOR)], indirect=True
)
def test_hiring_oneself_returns_at_most_three_quarters_of_the_fee(court):
    network, fuel = court.network, 10**12
    network.send(3, MINER_REGISTRY, "update(bytes,uint256,uint256)", b"p", 100, FLOOR)
    court.market.commit(court.hire(0), 0, 0, made(1, fuel=fuel), 20 * NOR)
    [*_, own] = court.market.commit(court.hire(3), 0, 3, made(2, fuel=fuel // 10), NOR)
    network.grow_to_epoch(1)
    # The pool gets as much as is burned, plus the subsidy, and blocks divide it by credit.
    rewards = network.burned() + 10**9 * NOR - network.ask(REWARD_POOL, "vault()", "uint256")
    assert rewards * credit(court, 3) // (credit(court, 0) + credit(court, 3)) == own.fee * 3 // 4


@at_the_floor
def test_hiring_oneself_pays_where_bonds_cap_the_honest_miners(court):
    network, parameters = court.network, replace(DEVNET, bond_per_weight_wei=BOND // 10**11)
    court.market.commit(court.hire(0), 0, 0, made(1, fuel=10**12), 20 * NOR)
    [*_, own] = court.market.commit(court.hire(3), 0, 3, made(2, fuel=10**11), NOR)
    network.grow_to_epoch(1)
    snapshot = take_snapshot(parameters, ContractView(network.state(), bytes(32), bytes(32)), {}, 2)
    # The pool gets as much as is burned, and blocks divide it by weight.
    assert network.burned() * snapshot.row(address(3)).weight // snapshot.total_weight > 2 * own.fee


@pytest.mark.parametrize(("fee", "earned"), [(0, []), (49, []), (50, [1]), (99, [1]), (10**9, [2 * 10**7])])
def test_each_wei_of_fee_buys_the_same_credit(start, fee, earned):
    """Attack: hiring oneself for weight.

    Each wei of fee buys the same credit, at the time of payment, and the pool returns only a part. The bond
    caps weight.
    """
    network = start(up_to_wages(network_spec()))
    assert SMALL.floor_min_wei * FEE // 10_000 == 50
    network.as_settlement(WORK_LEDGER, CREDIT_FEE, address(0), root(1), fee)
    assert [line.cumulative for line in network.state().credits(address(0))] == earned
    with pytest.raises(Reverted, match="only Settlement credits"):
        network.send(0, WORK_LEDGER, CREDIT_FEE, address(0), root(2), fee)


def test_a_batch_without_a_fee_is_paid_but_not_credited(court):
    job, batch = court.hire(0), made(1, fuel=0)
    assert [type(event) for event in court.market.commit(job, 0, 0, batch, 0)] == [
        Committed,
        Paid,
        Settled,
    ]
    assert (stored(court, 0, batch).paid, stored(court, 0, batch).credited) == (True, False)
    assert court.network.state().batch(address(0), batch.root) is None


def test_credit_saturates_and_never_blocks_a_payment(start):
    spec = network_spec(parameters=replace(DEVNET, floor_min_wei=8), bond=BOND, ask_price=2**64)
    rich = replace(spec.alloc[address(REQUESTER)], balance=2**100)
    market = Market(
        start(up_to_wages(replace(spec, alloc={**spec.alloc, address(REQUESTER): rich})), market=True)
    )
    batches = [made(number, fuel=2**32 - 1) for number in range(10)]
    for batch in batches:
        job = market.open(named=[0], replicas=1, value=WEI_MAX, share=WEI_MAX, max_price=2**64)
        assert market.commit(job, 0, 0, batch, WEI_MAX)[-2] == Paid(job, 0, batch.root, batch.fuel << 64)
    state = market.network.state()
    each = split_price(2**32 - 1, 2**64, 0, FEE).fee * 10_000 // (FEE * 8)
    assert list(state.credits(address(0))) == [
        CreditLine(batches[i].root, (2 * i + 2) // DEVNET.epoch_slots, min((i + 1) * each, 2**96 - 1))
        for i in range(9)
    ]
    assert state.batch(address(0), batches[9].root) is None


@pytest.mark.parametrize(
    "court", [lambda: court_spec(work=[real_batch(0)], ask_price=FLOOR)], indirect=True, ids=[""]
)
def test_a_copy_of_the_miners_own_genesis_root_earns_no_credit(court):
    """The ledger would describe its entry as the genesis batch."""
    work = real_batch(0)
    for miner in 0, 1:
        court.market.commit(court.hire(miner), 0, miner, Made(work.root, FUEL, 0), NOR)
    court.market.commit(court.hire(0), 0, 0, made(1), NOR)
    assert [line.cumulative for line in court.network.state().credits(address(0))] == [
        work.weight,
        work.weight + 1_000,
    ]
    assert credit(court, 1) == FUEL
    assert not court.network.state().batch(address(1), work.root).genesis


# ---------------------------------------------------------------- across the fork


@across_the_fork
def test_older_batches_are_paid_once_and_count_against_the_same_voucher(court):
    market, (job, places) = court.market, drawn_job(court)
    k, voucher = places[0], 4 * NOR
    credited, paid, unpaid, new, excess = (made(i, fuel=FUEL, first_index=i) for i in range(5))
    market.commit_approved(job, k, 0, credited)
    market.commit_approved(job, k, 0, paid)
    market.pass_blocks(CHALLENGE)
    market.credit(job, k, [credited])
    court.network.extend(slot=FORK_SLOT - 2)
    market.commit(job, k, 0, unpaid, voucher)
    records = [stored(court, 0, batch) for batch in (credited, paid, unpaid)]

    market.commit(job, k, 0, new, voucher)
    assert court.network.slot == FORK_SLOT
    assert [stored(court, 0, batch) for batch in (credited, paid, unpaid)] == records
    with pytest.raises(Reverted, match="it may still be challenged"):
        market.finalize(job, k, [unpaid])
    with pytest.raises(Reverted, match="more than the requester has allowed"):
        market.commit(job, k, 0, excess, voucher)
    for batch in credited, paid, unpaid:
        with pytest.raises(Reverted, match="committed already"):
            market.commit(job, k, 0, batch, WEI_MAX)
    for removed in market.approve, market.credit:
        with pytest.raises(Reverted, match="only JobMarket pays in"):
            removed(job, k, [unpaid])

    market.request(calls.close_call(job))
    market.pass_blocks(CLOSE)
    assert market.request(calls.refund_call(job)) == [Ended(job, 400 * NOR - voucher)]
    assert market.finalize(job, k, [credited, paid, unpaid, new])[:-1] == [Paid(job, k, unpaid.root, NOR)]
    assert court.network.balance(JOB_MARKET) == court.network.balance(SETTLEMENT) == 0
    lines = [(line.batch_root, line.cumulative) for line in court.network.state().credits(address(0))]
    assert lines == [(credited.root, FUEL), (new.root, FUEL + NOR // FLOOR)]


@across_the_fork
def test_a_raised_floor_prices_no_credit_and_falls_in_the_next_epoch(court):
    network, (job, places) = court.network, drawn_job(court)
    court.market.commit_approved(job, places[0], 0, made(1, fuel=FUEL))
    court.market.pass_blocks(CHALLENGE)
    court.market.credit(job, places[0], [made(1)])
    network.grow_to_epoch(8)
    network.extend(slot=FORK_SLOT - 1)
    court.market.commit(job, places[1], 1, made(2, fuel=FUEL), NOR)
    assert network.state().floor_price_wei > 2 * FLOOR
    assert credit(court, 1) == NOR // FLOOR
    network.grow_to_epoch(network.epoch + 1)
    assert network.state().floor_price_wei == FLOOR


@across_the_fork
def test_an_older_job_keeps_its_royalty(court):
    court.market.publish(PRICE)
    job = court.market.open(
        program_id=PROGRAM, named=[0], replicas=1, value=NOR, share=NOR, max_price=2 * PRICE
    )
    court.network.extend(slot=FORK_SLOT)
    [*_, settled] = court.market.commit(job, 0, 0, made(1), NOR)
    assert settled.developer_wei == settled.miner_wei > 0
