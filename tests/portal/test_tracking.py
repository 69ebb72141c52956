"""Every stage of requests, messages and tokens, on the real contracts."""

import asyncio
from dataclasses import replace

import pytest

from noria.bindings.access import ChainAccessError
from noria.bindings.logs import scan
from noria.bindings.portal import calls
from noria.childchain.hub.periods import window_end
from noria.execution.system_contracts import PORTAL
from noria.portal.costs import SOURCE_FEE_MAX, letter_cost, request_cost
from noria.portal.status import Action, Stage
from noria.primitives.amounts import exact_amount
from tests.contracts.portal.world import ALICE, BUDGET, GAS, REFUND, RELAYER, REVERT, World, letter_of
from tests.oracle.hub.world import PAGE
from tests.portal.tracked import Reader, track

pytestmark = pytest.mark.slow


@pytest.fixture
def world(tmp_path):
    with World(tmp_path) as started:
        yield started


@pytest.fixture
def child(world):
    return world.start()


def place(id, *chains, **limits):
    status = track(id, *chains, **limits)
    return status.stage, status.action, status.chain


def steps(status):
    return [(step.chain, str(step)) for step in status.trail]


def test_a_childs_request_passes_every_stage(world, child):
    client = child.install("client")
    asked = child.request(client, world.source)
    assert track(asked.id, world) is None
    status = track(asked.id, world, child)
    assert (status.stage, status.action, status.is_covered) == (Stage.NOT_RELAYED, Action.RELAY, True)
    assert (status.expires, status.can_expire) == (asked.time + 2 * 86_400, False)
    number = world.relay(child, status.request, value=status.value).hub_id
    for chains in ([world], [world, child]):
        assert place(asked.id, *chains) == (Stage.WITH_PANEL, None, 0)
    assert track(asked.id, world).command() == f"noria oracle explain {number}"

    world.reply(number)
    assert place(asked.id, world) == (Stage.NOT_FORWARDED, Action.FORWARD, 0)
    status = track(asked.id, world, child)
    world.deliver(status.letter, status.value)
    for chains in ([world], [world, child]):
        assert place(asked.id, *chains) == (Stage.IN_INBOX, None, 1)
    child.behave(client, REVERT)
    assert place(asked.id, world, child) == (Stage.ARRIVED, Action.DELIVER, 1)
    assert track(asked.id, world).command() == f"noria oracle request 0x{asked.id.hex()} --child 1"
    child.deliver(status.letter)
    assert place(asked.id, world, child) == (Stage.CALLBACK_FAILED, Action.RETRY, 1)
    child.behave(client)
    child.deliver(status.letter)

    status = track(asked.id, world, child, span=3)
    fields = status.fields()
    assert (fields["done"], fields["command"], fields["expires"]) == (True, None, None)
    assert (fields["answer"], fields["error"]) == (f"0x{7:064x}", None)
    assert int(fields["refundWei"]) == child.balance(REFUND) == BUDGET - int(fields["costWei"])
    assert steps(status) == [
        (1, "asked"),
        (0, "relayed from child 1 to the panel, as request 1"),
        (0, "result stored"),
        (0, "forwarded to child 1"),
        (1, "paid for"),
        (1, "callback failed"),
        (1, "delivered"),
    ]
    pruned = track(asked.id, world, child, oldest=world.engine.head.number)
    assert (pruned.stage, pruned.action, pruned.refund) == (Stage.OUT_OF_SIGHT, None, status.refund)


def test_requests_of_the_main_chain_end_with_an_error_or_expire(world):
    client = world.install("client")
    failed = world.request(client, world.source)
    assert place(failed.id, world) == (Stage.WITH_PANEL, None, 0)
    world.reply(failed.id, error=b"status 404")
    status = track(failed.id, world)
    assert (status.is_done, status.fields()["error"]) == (True, "0x" + b"status 404".hex())
    assert status.refund == world.balance(REFUND)
    world.next_panel()
    ignored = world.request(client, world.source)
    world.outwait_panel()
    assert place(ignored.id, world) == (Stage.WITH_PANEL, Action.EXPIRE, 0)
    world.transact(ALICE, calls.expire_call(ignored.id))
    assert (0, "expired") in steps(track(ignored.id, world))


def test_it_says_why_no_relayer_relays_a_request(world, child):
    client, dear = child.install("client"), replace(PAGE, fee=SOURCE_FEE_MAX + 1, owner=ALICE.address)
    for stage, source, budget in [
        (Stage.UNKNOWN_SOURCE, b"\x01" * 32, BUDGET),
        (Stage.FEE_TOO_HIGH, world.publish(dear), BUDGET),
        (Stage.BUDGET_TOO_LOW, world.source, 1234),
    ]:
        status = track(child.request(client, source, budget=budget).id, world, child)
        assert (status.stage, status.is_covered) == (stage, False)
    cost = asyncio.run(request_cost(Reader(world), world.source, GAS))
    assert status.reason == f"its budget of {exact_amount(1234)} is below the cost of {exact_amount(cost)}"

    asked = child.request(client, world.source, budget=cost)
    assert track(asked.id, world, child).is_covered
    assert letter_of(world.reply(world.relay(child, asked).hub_id)).answer.cost <= cost
    asked = child.request(client, world.source)
    child.halt()
    assert place(asked.id, world, child) == (Stage.NO_OPERATOR, Action.RELAY, 0)


def test_a_childs_request_without_a_panel_expires(world, child):
    asked = child.request(child.install("client"), world.source)
    world.mine(2 * 86_400)
    status = track(asked.id, world, child)
    assert (status.stage, status.action, status.can_expire) == (Stage.NO_PANEL, None, True)
    child.transact(ALICE, calls.expire_call(asked.id))
    status = track(asked.id, world, child)
    assert (status.is_done, status.letter.answer.error, status.refund) == (True, b"expired", BUDGET)


def test_a_message_between_children_passes_every_stage(world, child):
    other = world.start()
    recipient = other.install("client")
    child.commit()
    letter = child.message(other.number, recipient)
    own, chains = child.committed[-1], (world, child, other)
    child.commit()
    end = window_end(world.hub, own.batch)
    status = track(letter.id, *chains, span=2)
    assert (status.stage, status.until, status.reward) == (Stage.IN_WINDOW, end.time, BUDGET)
    assert f"batch {own.batch.n}" in status.reason
    world.reach(end, early=-1)
    assert place(letter.id, *chains) == (Stage.IN_WINDOW, Action.FINALIZE, 0)
    for draft in child.committed[: own.batch.n]:
        child.finalize(draft)
    assert place(letter.id, *chains) == (Stage.NOT_CLAIMED, Action.CLAIM, 0)
    assert track(letter.id, *chains).message == child.messages()[0]
    child.bring(letter)
    status = track(letter.id, *chains)
    assert (status.stage, status.is_covered) == (Stage.NOT_FORWARDED, True)
    world.deliver(letter, status.value)
    assert place(letter.id, world, other) == (Stage.IN_INBOX, None, 2)
    other.commit()
    assert place(letter.id, world, other) == (Stage.ARRIVED, Action.DELIVER, 2)
    other.deliver(letter)
    status = track(letter.id, *chains)
    assert status.is_done
    assert [chain for chain, _ in steps(status)] == [1, 0, 0, 2]


def test_it_says_why_a_letter_stays_on_its_way_up(world, child):
    client = world.install("client")
    cheap, lost = child.message(0, client, value=5), child.message(9, client)
    assert track(lost.id, world, child).stage == Stage.REFUSED
    child.challenge(child.committed[-2])
    status = track(cheap.id, world, child)
    assert ("challenged" in status.reason, "reward" in status.reason, status.is_covered) == (
        True,
        True,
        False,
    )
    child.prove(child.committed[-2])
    child.bring(cheap)
    assert place(cheap.id, world, child) == (Stage.REWARD_TOO_LOW, Action.DELIVER, 0)
    world.deliver(cheap)
    assert track(cheap.id, world, child).is_done
    assert place(cheap.id, world) == (Stage.OUT_OF_SIGHT, None, 1)


def test_a_block_without_a_batch_has_sent_nothing(world, child):
    letter = child.message(0, ALICE.address)
    announced = list(child.committed)
    child.overthrow(announced[-1])
    child.committed = announced
    status = track(letter.id, world, child)
    assert (status.stage, status.action, "no operator" in status.reason) == (Stage.NOT_COMMITTED, None, True)
    child.committed = announced[:-1]
    child.settle()
    child.take()
    child.committed = announced
    assert "waits for the operator" in track(letter.id, world, child).reason


def test_tokens_go_down_and_the_least_reward_pays_for_their_return(world, child):
    token = world.install("token")
    down = world.send_token(child.number, token, 100)
    assert place(down.id, world, child) == (Stage.IN_INBOX, None, 1)
    child.deliver(down)
    fields = track(down.id, world, child).fields()
    assert (fields["kind"], fields["done"], fields["amount"], fields["data"]) == ("tokens", True, "100", None)
    local = child.get(PORTAL, "address", "localToken(address)", token)
    up = child.send_token(0, bytes.fromhex(local[2:]), 30, to=RELAYER.address)
    child.bring(up)
    assert place(up.id, world, child) == (Stage.ARRIVED, Action.DELIVER, 0)
    claimed = world.gas_used
    world.deliver(up)
    assert (claimed + world.gas_used) * 10**9 <= asyncio.run(letter_cost(Reader(world), up))


def test_a_forged_copy_of_an_id_hides_no_letter(world, child):
    liar = world.start()
    letter = world.message(child.number, child.install("client"))
    copy = replace(letter, source=liar.number, data=b"forged")
    liar.forge(copy.encode())
    world.deliver(copy, BUDGET)
    child.deliver(copy)
    status = track(letter.id, world, child)
    assert (status.letter, status.stage, steps(status)) == (
        letter,
        Stage.ARRIVED,
        [(0, "message sent to child 1")],
    )
    assert track(letter.id, world, child, oldest=world.engine.head.number + 1).letter is None


def test_a_search_stops_at_the_nodes_history_but_not_at_an_error(world):
    client = world.install("client")
    for _ in range(3):
        world.request(client, world.source)
    head = world.engine.head.number
    found = asyncio.run(scan(Reader(world, oldest=head - 1, span=1), PORTAL, [], 0))
    assert [log.block_number for log in found] == [head - 1, head]
    with pytest.raises(ChainAccessError, match="too long"):
        asyncio.run(scan(Reader(world, span=0), PORTAL, [], 0))


@pytest.mark.long
def test_a_long_inbox_holds_up_requests(world, child):
    client = child.install("client")
    answered, waiting = (child.request(client, world.source) for _ in range(2))
    world.reply(world.relay(child, answered).hub_id)
    world.flood(100)
    while track(waiting.id, world, child).stage == Stage.NOT_RELAYED:
        world.flood(100)
    status = track(waiting.id, world, child)
    assert (status.stage, status.is_covered) == (Stage.INBOX_LONG, False)
    assert "more than the reward" in track(answered.id, world, child).reason
