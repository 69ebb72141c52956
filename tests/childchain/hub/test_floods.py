"""A flood of entries or batches gets dear or stops, and cannot keep money on a child."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from noria.bindings.market.calls import call_data
from noria.childchain.hub import calls, views
from noria.childchain.hub.limits import PLAIN_FEE_ROOM
from noria.childchain.hub.prices import DEPOSIT_ROOM, GAS_MONEY_WEI, LONG_INBOX, force_fee
from noria.childchain.rules import MAX_ROOM, MAX_WORK
from noria.execution.fees import DEFAULT_TIP
from noria.execution.system_contracts import BURNED, CHAIN_HUB, artifact
from noria.primitives.addresses import create_address
from noria.primitives.hashes import keccak256
from noria.primitives.hexes import format_data
from noria.primitives.types import NOR
from tests.childchain.flood import FULL_FEE
from tests.childchain.hub.world import (
    ALICE,
    BOND,
    DEPOSIT,
    HUB,
    OPERATOR,
    STRANGER,
    WATCHER,
    World,
    call,
    refused,
)
from tests.childchain.parent import BEFORE_SAFEGUARDS, KEYS
from tests.contracts.compiler import compiled

PENDING_MAX = 2**18
"""From the fork ``safeguards`` on, the hub refuses more pending batches."""
BOB = KEYS[4]
DEPOSIT_FEE = force_fee(DEPOSIT_ROOM, 0)
ESCROW = """
PAYEE: immutable(address)

@deploy
@payable
def __init__(payee: address):
    PAYEE = payee

@external
def release():
    assert msg.sender == PAYEE
    send(PAYEE, self.balance)
"""


def price(world, room=MAX_ROOM, child=1) -> int:
    return world.read(views.read_price, child, room, 0)


def cell(variable: str, *keys: int, offset=0) -> str:
    slot = artifact("ChainHub.safeguards").storage[variable].to_bytes(32)
    for key in keys:
        slot = keccak256(slot + key.to_bytes(32))
    return format_data((int.from_bytes(slot) + offset).to_bytes(32))


def storing(slot: str, value: int) -> bytes:
    return json.dumps(
        {format_data(CHAIN_HUB): {"stateDiff": {slot: format_data(value.to_bytes(32))}}}
    ).encode()


@pytest.mark.parametrize(
    ("room", "factor"),
    [(PLAIN_FEE_ROOM - 1, 1), (PLAIN_FEE_ROOM, 2), (12_000 * MAX_ROOM, 4), (2**200, 2**128)],
)
def test_the_price_doubles_with_every_thousand_full_blocks(world, child, room, factor):
    data = call_data("price(uint256,uint256,uint256)", 1, 5_000, 3 * 10**9)
    overrides = storing(cell("_rooms", 1, 1), room)
    answer = call(world.engine, world.engine.head.hash, CHAIN_HUB, data, state_overrides=overrides)
    assert int.from_bytes(answer) == factor * 40 * 5_000 * 3 * 10**9


@pytest.mark.long
def test_11000_full_blocks_cost_110_nor_and_a_million_buy_fewer_than_27000(world, child):
    def price_after(blocks):
        data = call_data("price(uint256,uint256,uint256)", 1, MAX_ROOM, 0)
        overrides = storing(cell("_rooms", 1, 1), blocks * MAX_ROOM)
        return int.from_bytes(
            call(world.engine, world.engine.head.hash, CHAIN_HUB, data, state_overrides=overrides)
        )

    thousands = [1_000 * price_after(blocks) for blocks in range(0, 27_000, 1_000)]
    assert sum(thousands[:11]) == 110 * NOR
    assert sum(thousands[:26]) < 10**6 * NOR < sum(thousands)


def test_a_flood_stays_dear_until_it_is_final_even_if_it_is_committed_and_slashed(world):
    """Attack: a flood of entries or empty batches buries a child's exits.

    Entries get dearer while many are not final, and the pending batches are bounded.
    """
    child, other = world.create(), world.create()
    other.deposit()
    other.commit(other.draft([other.withdrawal(chain=1)]))
    other.settle()
    world.flood(11_000)
    assert (price(world), price(world, child=2)) == (2 * FULL_FEE, FULL_FEE)
    with refused("fee is too small"):
        world.flood(1)

    # The operator cannot make room for more by committing the flood.
    drafts = [child.commit_copies(1_000) for _ in range(11)]
    assert (child.state.inbox, price(world)) == (child.state.entries, 2 * FULL_FEE)
    for free in (child.deposit, other.claim):
        with refused(LONG_INBOX):
            free()

    # Each paying call burns the surcharge, leaves the fee for the entry's batch, and returns the rest.
    for data, amount, fee in (
        (calls.force_call(1, b"", MAX_ROOM), 0, FULL_FEE),
        (calls.deposit_call(1, BOB.address, NOR), NOR, DEPOSIT_FEE),
        (other.claim_call(), 0, DEPOSIT_FEE),
    ):
        with refused("fee is too small"):
            world.send(BOB, data, amount + 2 * fee - 1)
        held, burned = world.balance(CHAIN_HUB), world.balance(BURNED)
        assert world.send(BOB, data, amount + NOR)[-1].fee == fee
        assert (world.balance(CHAIN_HUB) - held, world.balance(BURNED) - burned) == (amount + fee, fee)

    child.overthrow(drafts[0])
    assert (child.state.inbox, price(world)) == (0, 2 * FULL_FEE)
    child.escape()
    child.escape()
    assert (price(world), world.owed(STRANGER)) == (FULL_FEE, 2 * FULL_FEE)


@pytest.mark.slow
def test_free_entries_stop_while_a_thousand_full_blocks_wait(world, child):
    child.commit(child.draft([child.withdrawal(chain=1)]))
    child.settle()
    world.flood(999)
    child.force(room=MAX_ROOM - DEPOSIT_ROOM)
    assert child.deposit().fee == 0
    for free in (child.deposit, lambda: child.claim(0, 1)):
        with refused(LONG_INBOX):
            free()
    assert child.pay().fee == DEPOSIT_FEE
    child.commit()
    assert child.claim(0, 1)[-1].fee == 0


@pytest.mark.long
@pytest.mark.usefixtures("both_sides")
def test_a_late_operator_works_off_an_inbox_that_no_batch_holds(world, child):
    child.commit()
    world.flood(2_000)
    world.mine(HUB.force_seconds)
    with refused("overdue"):
        child.commit(child.draft(entries=[]))
    if not world.read(views.has_safeguards):
        with refused("overdue"):
            child.commit_copies(1_500)
        return
    assert len(child.commit_copies(1_500).posted) * 2_000 // 1_500 > 120_000
    world.mine(HUB.force_seconds)
    assert child.halt(WATCHER).burned == BOND // 10


def test_a_paying_deposit_pays_for_its_escape(world, child):
    before = world.balance(CHAIN_HUB)
    queued = child.pay(2 * NOR)
    assert (queued.entry.value, queued.entry.room, queued.fee) == (2 * NOR, 0, DEPOSIT_FEE)
    assert world.balance(CHAIN_HUB) == before + 2 * NOR + DEPOSIT_FEE
    child.halt()
    child.escape()
    assert (world.owed(STRANGER), child.balance(ALICE.address)) == (DEPOSIT_FEE, 12 * NOR)


@pytest.mark.parametrize(
    ("number", "to", "amount", "value", "reason"),
    [
        (2, BOB.address, 1, NOR, "no such child"),
        (1, bytes(20), 1, NOR, "zero address"),
        (1, BOB.address, 0, NOR, "amount is zero"),
        (1, BOB.address, NOR + 1, NOR, "below the amount"),
        (1, BOB.address, 2**256 - 1, NOR, "below the amount"),
        (1, BOB.address, NOR, NOR, "fee is too small"),
    ],
)
def test_a_bad_paying_deposit_is_refused(world, child, number, to, amount, value, reason):
    with refused(reason):
        world.send(ALICE, calls.deposit_call(number, to, amount), value)


def test_only_a_claim_for_a_child_takes_value(world, child):
    child.commit(child.draft([child.withdrawal(), child.withdrawal(chain=7, ahead=1)]))
    child.settle()
    for index in 0, 1:
        with refused("only a claim for a child"):
            world.send(STRANGER, child.claim_call(index), 1)


@pytest.mark.parametrize(
    ("limit", "reason"), [({"cap_wei": NOR}, "hub may hold"), ({"bond_min_wei": NOR // 100}, "bond covers")]
)
def test_gas_money_passes_every_cap(tmp_path, limit, reason):
    with World(tmp_path, replace(HUB, **limit)) as world:
        child = world.create(world.hub.bond_min_wei)
        child.deposit(NOR)
        for deposit, amount in ((child.pay, GAS_MONEY_WEI + 1), (child.deposit, 1)):
            with refused(reason):
                deposit(amount)
        child.pay(GAS_MONEY_WEI)
        assert child.state.locked == NOR + GAS_MONEY_WEI


def test_a_payee_without_a_balance_empties_a_contract_after_the_operator_has_left(world, child):
    child.commit()
    escrow, code = create_address(ALICE.address, 0), compiled(Path("Escrow.vy"), ESCROW)["bytecode"]
    child.commit(child.draft([child.sign(b"", 5 * NOR, bytes.fromhex(code[2:]) + bytes(12) + BOB.address)]))
    child.halt()
    child.settle()
    for deposit, amount in ((child.pay, GAS_MONEY_WEI + 1), (child.deposit, 1)):
        with refused("no operator"):
            deposit(amount)
    child.pay(GAS_MONEY_WEI, BOB.address, BOB)
    child.force(child.sign(escrow, data=call_data("release()"), key=BOB))
    child.escape()
    assert (child.balance(escrow), child.balance(BOB.address) // NOR) == (0, 5)


@pytest.mark.parametrize(
    ("fields", "pending", "status"),
    [
        ({}, PENDING_MAX - 1, "success"),
        ({}, PENDING_MAX, "revert"),
        ({"forks": BEFORE_SAFEGUARDS}, PENDING_MAX, "success"),
    ],
)
def test_the_pending_batches_of_a_child_are_bounded(tmp_path, fields, pending, status):
    with World(tmp_path, **fields) as world:
        child = world.create()
        child.commit()
        child.settle()
        draft = child.draft()
        data = calls.commit_call(replace(draft.batch, n=2 + pending), draft.posted)
        request = {"from": OPERATOR.address, "to": CHAIN_HUB, "data": data}
        result = world.engine.call(
            world.mine().hash,
            json.dumps(request, default=format_data).encode(),
            gas_cap=2**23,
            state_overrides=storing(cell("children", 1, offset=6), 1 + pending),
        )
        assert (result.status, b"too many batches" in result.output) == (status, status == "revert")


def test_a_true_proof_costs_the_operator_nothing(world, child):
    """Attack: false challenges and costly proofs.

    Half of the challenger's deposit pays for the proof. `EXECUTE` requires the gas before it does the work.
    """
    draft = child.commit(child.draft([], [child.sign(b"", data=b"\xfe", gas=MAX_WORK)]))
    for _ in range(200):  # The base fee of a quiet chain.
        world.mine()
    child.challenge(draft, 1)
    assert child.prove(draft, 1, OPERATOR).amount == DEPOSIT // 2 == world.balance(BURNED)
    assert world.owed(OPERATOR) == DEPOSIT // 2 > world.engine.head.gas_used * DEFAULT_TIP


def test_without_safeguards_each_challenge_costs_the_operator_its_tip(tmp_path):
    with World(tmp_path, forks=BEFORE_SAFEGUARDS) as world:
        child = world.create()
        draft = child.commit()
        for _ in range(200):  # The base fee of a quiet chain.
            world.mine()
        child.challenge(draft)
        repaid = child.prove(draft, key=OPERATOR).amount
        assert 100 * repaid < world.engine.head.gas_used * DEFAULT_TIP
