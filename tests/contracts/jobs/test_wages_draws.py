"""With the fork `wages`, no party chooses the miners of a job or the seats of a jury."""

from dataclasses import replace

import pytest

from noria.bindings.court.values import MAJORITY
from noria.bindings.market import calls
from noria.bindings.market.events import Ended
from noria.bindings.market.views import read_is_asleep
from noria.execution.block_start import Ballot
from noria.execution.spec.parameters import DEVNET
from noria.execution.system_contracts import JOB_MARKET, MINER_REGISTRY
from noria.node.group.genesis import PARAMETERS as GROUP
from tests.contracts.court import BOND, FIXED, PRICE, court_spec
from tests.contracts.market import ASSIGN_WITHIN, REQUESTER, STRANGER, key_of
from tests.contracts.network import (
    SMALL,
    Reverted,
    address,
    bls_key,
    calldata,
    let_sleep,
    network_spec,
    possession,
    up_to_wages,
)

UPDATE = "update(bytes,uint256,uint256)"
LATE = "MinerRegistry: not in the last quarter of an epoch"


def suspend(network, miner):
    return network.send_data(STRANGER, MINER_REGISTRY, calls.suspend_call(address(miner)))


# ---------------------------------------------------------------- the seed


@pytest.mark.parametrize("court", [lambda: court_spec(20)], indirect=True)
def test_a_jobs_number_does_not_affect_its_draw(court):
    """A proposer that knows the seed could otherwise open empty jobs until the number suits it."""
    market, terms = court.market, {"miners": 4, "max_price": PRICE}
    same = [market.open(**terms) for _ in range(3)]
    others = [
        market.open(**terms, requester=STRANGER),
        market.open(**terms, session_key=key_of(REQUESTER).address),
        market.open(miners=4, max_price=PRICE + 1),
    ]
    # All jobs that wait when an epoch starts share its first prevRandao.
    court.network.grow_to_epoch(1)
    drawn = [tuple(event.miner for event in market.request(calls.assign_call(job))) for job in same + others]
    assert len(set(drawn[:3])) == 1
    assert len(set(drawn)) == 4


# ---------------------------------------------------------------- the last quarter


def change(network, call):
    """Send a call that changes a capacity, without waiting for the registry."""
    proof = possession(network.genesis_root(), address(5), 5)
    sender, data = {
        "register": (
            5,
            calldata("register(bytes,bytes,bytes,uint256,uint256)", bls_key(5).public_key, proof, b"p", 9, 1),
        ),
        "update": (0, calldata(UPDATE, b"p", 37, 1)),
        "unbond": (0, calldata("unbond(uint256)", SMALL.bond_min_wei)),
        "suspend": (STRANGER, calls.suspend_call(address(0))),
    }[call]
    network.send_data(sender, MINER_REGISTRY, data, value=SMALL.bond_min_wei * (call == "register"))


@pytest.mark.long
@pytest.mark.parametrize("call", ["register", "update", "unbond", "suspend"])
@pytest.mark.parametrize(
    ("slots", "seconds", "first_late"), [(8, 1, 6), (9, 1, 7), (10, 3, 8), (1024, 2, 768)]
)
def test_no_capacity_changes_in_the_last_quarter_of_an_epoch(start, call, slots, seconds, first_late):
    """Attack: a miner that knows the seed steers a job's draw.

    Draws use the capacities at the start of the epoch and skip miners that have changed their terms since.
    Terms are fixed in an epoch's last quarter, and the seed omits the job's number.
    """
    parameters = replace(SMALL, epoch_slots=slots, slot_seconds=seconds)
    network = start(up_to_wages(network_spec(parameters=parameters)))
    let_sleep(network, 0b0001)
    head, nonces, begins = network.engine.head.hash, dict(network.nonces), network.slot
    for slot, is_late in (first_late - 1, False), (first_late, True), (slots - 1, True), (slots, False):
        network.engine.set_head(head)
        network.nonces = dict(nonces)
        network.extend(slot=begins + slot - 1)
        if is_late:
            with pytest.raises(Reverted, match=LATE):
                change(network, call)
        else:
            change(network, call)
        assert (network.ask(MINER_REGISTRY, "total_capacity()", "uint256") == 400) == is_late


def test_the_last_quarter_stops_no_punishment_and_no_other_call(start):
    network = start(up_to_wages(network_spec(parameters=replace(SMALL, epoch_slots=32))))
    network.send(3, MINER_REGISTRY, "unbond(uint256)", 1_000)
    network.extend(slot=32 * SMALL.unbonding_epochs + 23)
    network.extend(guilty=[address(0)])
    penalty = address(1), 1, address(9), 0, address(9)
    network.as_court(MINER_REGISTRY, "penalise(address,uint256,address,uint256,address)", *penalty)
    network.send(2, MINER_REGISTRY, "add_bond()", value=1)
    network.send(2, MINER_REGISTRY, "wake()")
    network.send(3, MINER_REGISTRY, "withdraw(address)", address(3))
    assert network.is_registry_closed()
    assert [network.miner(number)["capacity"] for number in range(4)] == [0, 0, 100, 0]


def test_the_last_quarter_closes_in_the_forks_first_block(start):
    network = start(up_to_wages(network_spec(), 7))
    network.extend(slot=5)
    change(network, "update")
    with pytest.raises(Reverted):
        change(network, "unbond")
    assert network.miner(0)["bond"] == SMALL.bond_min_wei


# ---------------------------------------------------------------- suspension


FULL_COVER = BOND // DEVNET.bond_per_capacity_wei


@pytest.mark.parametrize("court", [lambda: court_spec(capacity=FULL_COVER)], indirect=True)
def test_a_miner_changes_its_capacity_late_by_convicting_itself_for_half_of_fixed(court):
    network, unit = court.network, court.decide()
    jobs = [court.hire(0, requester=0) for _ in range(5)]
    court.convict(jobs[0], 0, unit)  # The first conviction also pays for the case.
    network.extend(slot=(network.epoch + 2) * DEVNET.epoch_slots - 6)
    for job in jobs[1:4]:
        before, balance = network.miner(0), network.balance(address(0))
        court.convict(job, 0, unit)
        after = network.miner(0)
        assert network.is_registry_closed()
        assert after["capacity"] < before["capacity"]
        assert before["bond"] + balance - after["bond"] - network.balance(address(0)) == FIXED // 2
    with pytest.raises(Reverted, match="Court: "):
        court.convict(jobs[4], 0, unit)


def test_only_an_inactive_miner_with_capacity_can_be_suspended(start):
    network = start(up_to_wages(network_spec(parameters=replace(SMALL, epoch_slots=32))))
    let_sleep(network, 0b0111)
    network.send(1, MINER_REGISTRY, "wake()")
    network.extend(votes=[Ballot(network.epoch, 0b0100, False)])
    for miner, reason in (1, "is active"), (2, "is active"), (3, "is active"), (5, "not registered"):
        with pytest.raises(Reverted, match=reason):
            suspend(network, miner)
    before = network.miner(0)
    assert len(suspend(network, 0)["logs"]) == 1
    assert network.miner(0) == {**before, "capacity": 0}
    assert network.ask(MINER_REGISTRY, "total_capacity()", "uint256") == 300
    with pytest.raises(Reverted, match="has no capacity"):
        suspend(network, 0)

    network.send(0, MINER_REGISTRY, "wake()")
    network.send(0, MINER_REGISTRY, UPDATE, b"p", 100, 7)
    with pytest.raises(Reverted, match="is active"):
        suspend(network, 0)


def test_the_view_of_inactivity_reads_every_word(court):
    network, asleep = court.network, (1, 255, 256, 30_000)
    start = replace(network.start_of(16), newly_inactive=sum(1 << index for index in asleep))
    network.extend(slot=16, start=start)
    for index in 0, 1, 2, 254, 255, 256, 257, 30_000, 65_535:
        assert court.read(read_is_asleep, index) == (index in asleep)


@pytest.mark.parametrize(
    "court", [lambda: court_spec(parameters=replace(DEVNET, leak_epochs=2))], indirect=True
)
def test_a_suspended_miner_has_no_seats_and_no_jobs_from_the_next_epoch_on(court):
    let_sleep(court.network, 0b0011)
    suspend(court.network, 0)
    suspend(court.network, 1)
    # A suspension must not steer a draw whose seed is known.
    assert sorted(court.market.running(miners=4, max_price=PRICE)[1]) == [0, 1, 2, 3]
    court.network.grow_to_epoch(court.network.epoch + 1)
    assert sorted(court.market.running(miners=4, max_price=PRICE)[1]) == [2, 3]
    seats = court.draw(court.ask())
    assert (set(seats), seats.total()) == ({2, 3}, 127)


COVERED = GROUP.bond_min_wei // GROUP.bond_per_capacity_wei


@pytest.mark.parametrize(
    "court", [lambda: court_spec(parameters=GROUP, bond=GROUP.bond_min_wei, capacity=COVERED)], indirect=True
)
def test_a_fifth_of_the_bonds_does_not_own_the_jury(court):
    """Attack: packing a jury.

    Seats are linear in capacity, which is fixed before the seed. Honest miners declare all that their bonds
    cover. A result convicts at most four assignments, and a penalty removes no vote.
    """
    with pytest.raises(Reverted, match="does not cover"):
        court.network.register(4, bond=GROUP.bond_min_wei, capacity=COVERED + 1)
    court.network.register(4, bond=GROUP.bond_min_wei, capacity=COVERED)
    court.network.grow_to_epoch(1)
    assert 0 < court.draw(court.ask())[4] < MAJORITY


# ---------------------------------------------------------------- waiting jobs


def test_the_requester_can_refund_a_waiting_job_at_any_time(court):
    """Clients from before the fork cancel with `refund` after 64 blocks."""
    job = court.market.open()
    assert court.market.request(calls.refund_call(job)) == [Ended(job, 1_000_000)]
    for running in court.hire(0), job:
        with pytest.raises(Reverted, match="not closed, or refunded already"):
            court.market.request(calls.refund_call(running))


@pytest.mark.parametrize("court", [lambda: up_to_wages(court_spec(), 1_000)], indirect=True)
def test_the_fork_gives_a_waiting_job_more_time(court):
    market = court.market
    first, second = market.open(max_price=PRICE), market.open(max_price=PRICE)
    market.pass_blocks(ASSIGN_WITHIN)
    with pytest.raises(Reverted, match="too late"):
        market.assign(first)
    court.network.extend(slot=1_000)
    with pytest.raises(Reverted, match="can still be assigned"):
        market.request(calls.refund_call(second), sender=STRANGER)
    market.request(calls.refund_call(second))
    assert len(market.assign(first)) == 3
    assert court.network.balance(JOB_MARKET) == 1_000_000
