"""What the relayer does about callbacks that fit no block, or that the operator's price makes too dear."""

import pytest
from structlog.testing import capture_logs

from noria.bindings.market.calls import call_data
from noria.bindings.portal import calls
from noria.bindings.portal.events import Written, decode_event, topic_of
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.system_contracts import PORTAL
from noria.portal.relayer import service
from noria.portal.relayer.resending import can_resend
from noria.primitives.addresses import checksum_address
from noria.primitives.times import DAY_SECONDS
from noria.primitives.types import GWEI, NOR
from tests.contracts.portal.world import HUNGRY, LATE_REPAIRS, REPAIRS_TIME, REVERT, WITHOUT_REPAIRS
from tests.portal.farm import ALICE, BUDGET, GAS, STRANGER, open_farm, page_source

pytestmark = pytest.mark.long
PAID = page_source("Paid", fee="0.01 NOR", owner=checksum_address(ALICE.address))


@pytest.fixture
async def farm(tmp_path, request):
    """A test can pass a schedule of forks."""
    spec = {"forks": request.param} if hasattr(request, "param") else {}
    async with open_farm(tmp_path, **spec) as opened:
        await opened.publish(PAID)
        yield opened


@pytest.fixture
async def child(farm):
    return await farm.child()


@pytest.fixture
async def heavy(child):
    return await child.install_heavy()


async def sent(farm, child):
    return await farm.access.nonce(child.account.address)


async def stages(farm, *requests):
    return [(await farm.status(each.id)).stage for each in requests]


async def until_resent(farm, id):
    await farm.until(id, "in_inbox")
    for _ in range(20):
        if (await farm.status(id)).letter.gas == 0:
            return
        await farm.round()
    raise AssertionError("the message relayer has not resent it")


async def test_it_resends_an_answer_that_fits_no_block_and_is_repaid(farm, child, heavy):
    before, wealth = await sent(farm, child), await child.wealth()
    asked = await child.ask(source=PAID, client=heavy)
    await farm.until(asked.id, "callback_failed")
    await farm.rounds()
    status = await farm.status(asked.id)
    assert status.closed.cost == status.letter.answer.cost > NOR // 100
    assert await sent(farm, child) == before + 3
    assert await child.wealth() > wealth
    await farm.until((await child.ask(source=PAID)).id)
    await child.send(call_data("forget()"), to=heavy)
    await child.send(calls.deliver_call(status.letter))
    assert (await farm.status(asked.id)).is_done


@pytest.mark.parametrize("moment", ["before", "after"])
async def test_a_killed_relayer_resends_once(farm, child, heavy, moment):
    before, asked = await sent(farm, child), await child.ask(client=heavy)
    await (farm.until(asked.id, "in_inbox") if moment == "before" else until_resent(farm, asked.id))
    await child.kill()
    await child.start()
    await farm.until(asked.id, "callback_failed")
    assert await sent(farm, child) == before + 3


@pytest.mark.parametrize("is_killed", [False, True])
async def test_it_resends_again_if_the_main_chain_drops_the_copy(farm, child, heavy, is_killed):
    asked = await child.ask(client=heavy)
    await farm.until(asked.id, "in_inbox")
    fork = farm.parent.chain.head
    await until_resent(farm, asked.id)
    if is_killed:
        await child.kill()
    await farm.parent.revert_to(fork.hash)
    if is_killed:
        await child.start()
    assert (await farm.status(asked.id)).letter.gas == GAS
    await farm.until(asked.id, "callback_failed")
    logs = await farm.access.logs([PORTAL], [[topic_of(Written)]], 0, (await farm.access.head()).number)
    assert [decode_event(log).letter.gas for log in logs] == [GAS, 0]


async def test_the_status_names_the_answer_that_overtook_its_copy(farm, child, heavy):
    asked = await child.ask(client=heavy)
    await farm.until(asked.id, "in_inbox")
    letter = (await farm.status(asked.id)).letter
    assert not await can_resend(farm.access, letter, STRANGER.address)
    await until_resent(farm, asked.id)
    assert not await can_resend(farm.access, letter, child.account.address)
    await child.send(call_data("forget()"), to=heavy)
    await child.send(calls.deliver_call(letter))
    await farm.rounds()
    status = await farm.status(asked.id)
    assert (status.is_done, status.letter) == (True, letter)


async def resent_by_a_stranger(farm, child, asked):
    """Let a stranger relay, forward and resend before the message relayer's next step. Return the copy."""
    await farm.parent.advance(1)
    await farm.send(calls.relay_call(1, asked), NOR, key=STRANGER)
    await farm.panel.answer()
    letter = (await farm.status(asked.id)).letter
    await farm.send(calls.deliver_call(letter), NOR, key=STRANGER)
    await farm.send(calls.resend_call(letter), NOR, key=STRANGER)
    return letter.without_callback


@pytest.mark.parametrize("deliverer", ["relayer", "stranger"])
async def test_a_stranger_cannot_stop_a_sound_callback_by_resending(farm, child, deliverer):
    """Attack: a stranger relays first, and resends a sound answer to stop its callback.

    Anybody can repeat the callback, and the operator's relayer does so once.
    """
    asked = await child.ask()
    copy = await resent_by_a_stranger(farm, child, asked)
    if deliverer == "stranger":
        await child.kill()
        await child.start(relayer=False)
        await farm.until(asked.id, "arrived")
        await child.send(calls.deliver_call(copy))
        await child.kill()
        await child.start()
    await farm.until(asked.id)
    assert len(await child.callbacks()) == 1


@pytest.mark.parametrize("fault", ["reverts", "needs more gas", "fits no block", "gas is too dear"])
async def test_it_spends_nothing_on_a_resent_callback_that_would_not_have_run(farm, fault):
    child = await farm.child(price=10 * GWEI if fault == "gas is too dear" else None)
    client = await child.install_heavy() if fault == "fits no block" else None
    await child.behave({"reverts": REVERT, "needs more gas": HUNGRY}.get(fault, 0))
    asked = await child.ask(gas=400_000, client=client)
    await resent_by_a_stranger(farm, child, asked)
    await farm.until(asked.id, "callback_failed")
    before = await child.access.nonce(child.account.address)
    with capture_logs() as logs:
        await farm.rounds(16)
    assert await stages(farm, asked) == ["callback_failed"]
    assert await child.access.nonce(child.account.address) == before
    assert [each["event"] for each in logs].count("transaction_dropped") <= 1


@pytest.mark.parametrize("farm", [WITHOUT_REPAIRS], indirect=True)
async def test_what_costs_the_relayer_nothing_is_tried_once_and_limits_no_request(farm, child, heavy):
    [message] = await farm.send(calls.send_call(1, heavy, b"", GAS), BUDGET)
    asked = await child.ask(1, client=heavy)
    await farm.rounds(2)
    with capture_logs() as logs:
        await farm.send(calls.relay_call(1, asked), NOR, key=STRANGER)
        await farm.until(asked.id, "arrived")
        await farm.rounds(16)
    assert await stages(farm, message, asked) == ["arrived"] * 2
    assert 1 <= [each["event"] for each in logs].count("transaction_dropped") <= 2
    await farm.until((await child.ask(source=PAID)).id)


@pytest.mark.parametrize("farm", [WITHOUT_REPAIRS], indirect=True)
async def test_without_the_fork_one_loss_stops_fees_for_a_day_and_more_stop_all(
    farm, child, heavy, monkeypatch
):
    monkeypatch.setattr(service, "REFUSALS_MAX", 2)
    await farm.until((await child.ask(source=PAID, client=heavy)).id, "arrived")
    await farm.rounds()
    paid = await child.ask(source=PAID)
    await farm.until((await child.ask()).id)
    await farm.rounds()
    assert await stages(farm, paid) == ["not_relayed"]
    await farm.parent.advance(DAY_SECONDS)
    await farm.until(paid.id)

    await farm.until((await child.ask(client=heavy)).id, "arrived")
    await farm.rounds()
    with capture_logs() as logs:
        free = await child.ask()
        await farm.rounds()
    assert await stages(farm, free) == ["not_relayed"]
    [warning] = [each for each in logs if each["event"] == "courier_limited"]
    assert "relays nothing" in warning["reason"]


@pytest.mark.parametrize(
    ("farm", "relayed"), [(WITHOUT_REPAIRS, 2), (FORKS_AT_GENESIS, 5)], indirect=["farm"]
)
async def test_without_the_fork_a_burst_is_relayed_in_parts(farm, child, relayed, monkeypatch):
    monkeypatch.setattr(service, "OPEN_MAX", 2)
    farm.is_silent = True
    burst = [await child.ask() for _ in range(5)]
    await farm.rounds()
    assert (await stages(farm, *burst)).count("with_panel") == relayed
    farm.is_silent = False
    for each in burst:
        await farm.until(each.id)


@pytest.mark.parametrize("farm", [LATE_REPAIRS], indirect=True)
async def test_the_fork_repays_an_earlier_loss_and_ends_the_limit(farm, child, heavy):
    lost = await child.ask(source=PAID, client=heavy)
    await farm.until(lost.id, "arrived")
    await farm.rounds()
    paid = await child.ask(source=PAID)
    await farm.rounds()
    assert await stages(farm, lost, paid) == ["arrived", "not_relayed"]
    await farm.parent.advance(REPAIRS_TIME - farm.parent.now())
    await farm.until(lost.id, "callback_failed")
    await farm.until(paid.id)


def test_ten_different_refusals_stop_all_relays():
    book = service.Advances()
    for number in [*range(9), 0, 0]:
        book.refuse(number.to_bytes(32), number)
    assert book.rejection_reason(1, 7 + DAY_SECONDS)
    assert book.rejection_reason(1, 8 + DAY_SECONDS) is book.rejection_reason(0, 8) is None
    book.refuse((9).to_bytes(32), 9)
    assert book.rejection_reason(0, 100 * DAY_SECONDS)


@pytest.mark.parametrize(
    ("price", "gas", "message", "answer"),
    [
        (None, 1_500_000, "done", "done"),
        (10 * GWEI, 380_000, "done", "done"),
        (GWEI, 600_000, "done", "done"),
        (GWEI, 1_500_000, "arrived", "done"),
        (10 * GWEI, 400_000, "arrived", "not_relayed"),
    ],
)
async def test_a_callback_buys_no_gas_below_the_operators_price(farm, price, gas, message, answer):
    """Attack: messages buy a child's gas below the operator's price.

    The relayer leaves a callback that its entry does not pay for.
    """
    child = await farm.child(price=price)
    written, asked = await farm.message(child, gas=gas), await child.ask(gas=gas)
    await farm.until((await child.ask()).id)
    await farm.rounds(4)
    assert await stages(farm, written, asked) == [message, answer]
    if message == "arrived":
        await child.send(calls.deliver_call(written.letter))
        assert await stages(farm, written) == ["done"]
