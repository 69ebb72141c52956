"""What the owner and the researcher can rely on. `fair.py` checks each answer as it comes."""

import json
from collections import Counter

from noria.datasets.hub import calls, views
from noria.datasets.hub.views import State
from noria.execution.system_contracts import DATA_MARKET
from tests.contracts.hostile import HOSTILE
from tests.datasets.chain import ASKER, OWNER, STRANGER
from tests.simulation.data.fair import AGES, PRICE, Fair

CALM_SECONDS = 300
"""A killed command's transaction holds up its account until the base fee is as low as when it was signed.
After the highest fee of a story, that takes about 200 blocks."""
BALANCES = "all balances add up"


async def check_service(fair: Fair) -> None:
    """Whatever has happened, a new question gets its answer."""
    order = await fair.order(fair.sets[0], AGES[-1])
    await fair.world.until(lambda: order.process.is_dead, CALM_SECONDS, 1)
    is_answered = order.outcome is not None and order.outcome.kind == "answer"
    fair.world.require(is_answered, "in calm weather the researcher gets an answer", order.outcome)


async def check_refunds(fair: Fair) -> None:
    """After the deadlines, repeating a command ends its request."""
    for order in fair.orders:
        order.process.kill()
    await fair.jump(2 * calls.WAIT_SECONDS_MIN)
    for order in fair.orders:
        request = await views.read_request(fair.access, order.purchase.id)
        if request is not None and request.state is State.OPEN:
            fair.follow(order, wait=False)
            await fair.world.until(lambda order=order: order.process.is_dead, CALM_SECONDS, 1)
            request = await views.read_request(fair.access, request.id)
            fair.world.require(request.state is not State.OPEN, "an unanswered question is refunded", request)


async def audit(fair: Fair) -> None:
    """Compare the chain's accounts with the requests, and with what the service has sent."""
    require = fair.world.require
    requests = {each.id: each for each in await fair.requests()}
    await _check_replies(fair, requests)
    owes = sum(each.price for each in requests.values() if each.state is State.OPEN)
    owes += sum([await views.read_owed(fair.access, each) for each in (HOSTILE, STRANGER.address)])
    require(await fair.access.balance(DATA_MARKET) == owes, BALANCES, "the contract's")
    gains = Counter()
    for each in requests.values():
        if each.asker == ASKER.address:
            is_ordered = any(order.purchase.id == each.id for order in fair.orders)
            require(is_ordered and each.price <= PRICE, "a question costs at most one agreed price", each)
            gains[ASKER.address] -= each.price if each.state is State.ANSWERED else 0
        if each.set == fair.sets[0] and each.state is State.ANSWERED:
            gains[OWNER.address] += each.price - await views.read_fee(fair.access, each.price)
    fees = _fees(fair)
    for account, before in fair.balances.items():
        lost = before + gains[account] - fees[account] - await fair.access.balance(account)
        require(not lost, BALANCES, f"{lost} wei are missing")


async def _check_replies(fair: Fair, requests: dict[bytes, views.Request]) -> None:
    require = fair.world.require
    for id in fair.replies("answer"):
        request = requests.get(id)
        # The protocol admits that an answer which stays out of the chain until the deadline is free.
        is_paid = request is not None and (request.state is State.ANSWERED or id in fair.stretched)
        require(is_paid, "an answer that has left is paid", request)
        if request is not None and request.asker != ASKER.address:
            # Later versions may cost more: once an answer may be public, only its block earns the price.
            income = request.price - await views.read_fee(fair.access, request.price)
            most = fair.first_answers[id].max_cost
            require(most <= income, "the owner serves no stranger at a loss", f"{most} wei for {income}")
    refused = [id for id in fair.replies("refuse") if requests[id].asker != ASKER.address]
    require(not refused, "the owner serves no stranger at a loss", "it has paid for a refusal")


def _fees(fair: Fair) -> Counter[bytes]:
    dev = fair.chain.direct.chain
    fees = Counter()
    for number in range(fair.first_block, dev.head.number + 1):
        for each in json.loads(dev.engine.block_receipts_json(dev.engine.canonical_hash(number))):
            fees[bytes.fromhex(each["from"][2:])] += int(each["gasUsed"], 16) * int(
                each["effectiveGasPrice"], 16
            )
    return fees
