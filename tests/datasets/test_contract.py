"""`DataMarket` holds each price until an answer pays it out, or a refusal or the deadline refunds it."""

import random
from contextlib import suppress
from dataclasses import replace

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import CallReverted, ChainAccessError
from noria.bindings.market.calls import call_data
from noria.bindings.views import UndecodableReturnData
from noria.childchain.genesis import PORTAL_GENESIS, wrong_chain_problem
from noria.datasets import envelopes
from noria.datasets.errors import DataError, NoDataMarket
from noria.datasets.hub import calls, views
from noria.datasets.hub.views import State
from noria.execution.contract import DataMarket, RewardPool
from noria.execution.spec.chain_spec import GenesisAccount
from noria.execution.spec.forks import DATA, FORKS, FORKS_AT_GENESIS
from noria.execution.system_contracts import BURNED, DATA_MARKET, REWARD_POOL, artifact
from noria.node.explorer import events
from noria.primitives.hashes import keccak256
from noria.primitives.types import NOR
from tests.childchain.parent import GENESIS_TIME, parent_spec
from tests.contracts import hostile
from tests.contracts.hostile import HOSTILE
from tests.datasets.chain import ASKER, DAY, OWNER, PRICE, STRANGER, data_chain

FEE = PRICE * parent_spec().parameters.fee_basis_points // 10_000
UNKNOWN = b"u" * 32


@pytest.fixture
async def chain(tmp_path):
    alloc = {**parent_spec().alloc, HOSTILE: GenesisAccount(nonce=1, code=hostile.code())}
    async with data_chain(tmp_path, alloc=alloc) as started:
        yield started


@pytest.fixture
async def cardio(chain):
    return await chain.publish()


def refused(words):
    return pytest.raises(CallReverted, match=words)


async def gains(chain, accounts, key, data, value=0, to=DATA_MARKET) -> list[int]:
    """Send a transaction, and return what each account gained, apart from gas."""
    before = [await chain.access.balance(each) for each in accounts]
    result = await chain.send(key, data, value, to)
    after = [await chain.access.balance(each) + result.fee * (each == key.address) for each in accounts]
    return [new - old for old, new in zip(before, after, strict=True)]


async def through(chain, data, value=0):
    """Let the hostile contract call the market."""
    await chain.send(STRANGER, call_data("forward(address,bytes)", DATA_MARKET, data), value, HOSTILE)


async def behave(chain, refuse=False, to=bytes(20), data=b""):
    await chain.send(STRANGER, call_data("reply(bool,address,bytes)", refuse, to, data), 0, HOSTILE)


async def test_an_answer_pays_the_owner_and_the_fee(chain, cardio):
    published = views.Published(cardio, OWNER.address, b"d" * 32, b"k" * 32, PRICE, "cardio", True, 0)
    assert await views.read_set(chain.access, cardio) == published
    deadline, asked = chain.now() + DAY, await chain.ask(cardio)
    block = chain.chain.head.number
    fields = (cardio, 1, ASKER.address, PRICE, deadline, block, State.OPEN, 0, bytes(32))
    assert asked == views.Request(asked.id, *fields)
    accounts = [OWNER.address, ASKER.address, DATA_MARKET, REWARD_POOL, BURNED]
    paid = await gains(chain, accounts, OWNER, calls.answer_call(asked.id, b"answer"))
    assert paid == [PRICE - FEE, 0, -PRICE, FEE // 2, FEE // 2]
    assert await views.read_fee(chain.access, PRICE) == FEE > 0
    ended = await views.read_request(chain.access, asked.id)
    changes = {"state": State.ANSWERED, "closed_block": block + 1, "answer_hash": keccak256(b"answer")}
    assert ended == replace(asked, **changes)
    assert await views.read_question(chain.access, ended) == b"question"
    assert await views.read_reply(chain.access, ended) == b"answer"


async def test_a_refusal_refunds_the_whole_price_at_once(chain, cardio):
    asked = await chain.ask(cardio)
    accounts = [OWNER.address, ASKER.address]
    assert await gains(chain, accounts, OWNER, calls.refuse_call(asked.id, b"no")) == [0, PRICE]
    ended = await views.read_request(chain.access, asked.id)
    assert (ended.state, await views.read_reply(chain.access, ended)) == (State.REFUSED, b"no")


async def test_anybody_refunds_the_asker_but_only_after_the_deadline(chain, cardio):
    asked = await chain.ask(cardio)
    chain.chain.set_next_timestamp(asked.deadline)
    await chain.mine()
    with refused("has not passed"):
        await chain.access.call(DATA_MARKET, calls.expire_call(asked.id), sender=ASKER.address)
    await chain.advance(1)
    accounts = [STRANGER.address, ASKER.address]
    assert await gains(chain, accounts, STRANGER, calls.expire_call(asked.id)) == [0, PRICE]
    assert (await views.read_request(chain.access, asked.id)).state == State.EXPIRED


@pytest.mark.long
@pytest.mark.parametrize("first", range(3))
async def test_a_late_request_ends_once_in_any_of_three_ways(chain, cardio, first):
    asked, _ = await chain.ask(cardio), await chain.ask(cardio, b"its price must stay")
    await chain.advance(2 * DAY)

    def ends(id):
        return [calls.answer_call(id, b"a"), calls.refuse_call(id, b"r"), calls.expire_call(id)]

    await chain.send(OWNER, ends(asked.id)[first])
    for data in ends(asked.id) + ends(UNKNOWN):
        with refused("not open"):
            await chain.send(OWNER, data)
    assert await chain.access.balance(DATA_MARKET) == PRICE


async def test_only_the_owner_manages_and_replies(chain, cardio):
    asked = await chain.ask(cardio)
    copy = await chain.publish(owner=STRANGER)
    assert copy != cardio
    managing = [calls.set_price_call(cardio, 1), calls.close_call(cardio), calls.close_call(UNKNOWN)]
    for data in [*managing, calls.answer_call(asked.id, b""), calls.refuse_call(asked.id, b"")]:
        for key in (ASKER, STRANGER):
            with refused("only the data set's owner"):
                await chain.send(key, data)


async def test_a_price_that_changes_ahead_of_a_request_stops_it(chain, cardio):
    """Attack: a data set's owner raises the price ahead of a request, or a researcher cancels ahead of an
    answer.

    A request carries exactly the price. It is refundable only after its deadline, and ends once.
    """
    earlier = await chain.ask(cardio)
    for price in (PRICE + 1, PRICE - 1):
        await chain.send(OWNER, calls.set_price_call(cardio, price))
        with refused("not the current price"):
            await chain.send(ASKER, calls.ask_call(cardio, b"q", chain.now() + DAY), PRICE)
    assert await gains(chain, [OWNER.address], OWNER, calls.answer_call(earlier.id, b"")) == [PRICE - FEE]


async def test_closing_stops_new_requests_for_ever_but_not_answers(chain, cardio):
    asked = await chain.ask(cardio)
    await chain.send(OWNER, calls.close_call(cardio))
    with refused("already published"):
        await chain.publish(price=1)
    for set, value in ((cardio, PRICE), (UNKNOWN, 0)):
        with refused("closed or unknown"):
            await chain.send(ASKER, calls.ask_call(set, b"q", chain.now() + DAY), value)
    assert await gains(chain, [OWNER.address], OWNER, calls.answer_call(asked.id, b"")) == [PRICE - FEE]
    assert (
        await views.read_set(chain.access, UNKNOWN) is await views.read_request(chain.access, UNKNOWN) is None
    )


async def test_a_repeated_question_never_pays_twice_and_a_copy_does_not_block_it(chain, cardio):
    copied, asked = await chain.ask(cardio, asker=STRANGER), await chain.ask(cardio)
    assert (copied.number, asked.number) == (1, 2)
    with refused("already asked"):
        await chain.ask(cardio, seconds=2 * DAY)
    await chain.send(OWNER, calls.answer_call(asked.id, b""))
    with refused("already asked"):
        await chain.ask(cardio)


async def test_the_limits_hold_to_the_second_and_to_the_byte(chain, cardio):
    async def ask(seconds=DAY, size=1):
        data = calls.ask_call(cardio, bytes(size), chain.now() + seconds)
        return await chain.access.call(DATA_MARKET, data, sender=ASKER.address, value=PRICE)

    for seconds, beyond in ((calls.WAIT_SECONDS_MIN, -1), (calls.WAIT_SECONDS_MAX, 1)):
        assert await ask(seconds) == calls.request_id(cardio, ASKER.address, b"\0")
        with refused("3 hours to 7 days"):
            await ask(seconds + beyond)
    id = (await chain.ask(cardio)).id

    def owner(make):
        return lambda size: chain.access.call(DATA_MARKET, make(bytes(size)), sender=OWNER.address)

    for call, most in (
        (lambda size: ask(size=size), 4352),
        (owner(lambda text: calls.answer_call(id, text)), 65792),
        (owner(lambda text: calls.refuse_call(id, text)), 512),
        (owner(lambda text: DataMarket.encode("publish", UNKNOWN, UNKNOWN, 1, text)), calls.NOTE_BYTES_MAX),
    ):
        await call(most)
        with pytest.raises(CallReverted):
            await call(most + 1)
    with pytest.raises(DataError, match="shorten it to 256"):
        calls.publish_call(UNKNOWN, UNKNOWN, 1, "é" * 129)


async def test_a_reply_cannot_land_on_the_request_that_takes_its_number(chain, cardio):
    """Attack: a question or answer is copied, or lands on another request after a reorganisation.

    Ids are hashes of the content. An envelope binds its chain, data set, account and request.
    """
    fork = chain.chain.head.hash
    lost = await chain.ask(cardio)
    await chain.revert_to(fork)
    assert (await chain.ask(cardio, b"another")).number == lost.number
    for data in (calls.answer_call(lost.id, b""), calls.refuse_call(lost.id, b"")):
        with refused("not open"):
            await chain.send(OWNER, data)
    with pytest.raises(ChainAccessError, match="lacks the question"):
        await views.read_question(chain.access, lost)


@pytest.mark.long
@pytest.mark.parametrize("how", [{"refuse": True}, {"to": DATA_MARKET, "data": calls.claim_call()}])
async def test_a_recipient_that_refuses_or_re_enters_claims_its_money_once(chain, cardio, how):
    await through(chain, calls.publish_call(UNKNOWN, UNKNOWN, PRICE, ""))
    for question in (b"refused", b"expired"):
        await through(chain, calls.ask_call(cardio, question, chain.now() + DAY), PRICE)
    await chain.ask(cardio, b"its price must stay")
    await behave(chain, **how)
    await through(
        chain, calls.answer_call((await chain.ask(calls.set_id(HOSTILE, UNKNOWN, UNKNOWN))).id, b"")
    )
    await chain.send(OWNER, calls.refuse_call(calls.request_id(cardio, HOSTILE, b"refused"), b""))
    await chain.advance(2 * DAY)
    await chain.send(OWNER, calls.expire_call(calls.request_id(cardio, HOSTILE, b"expired")))
    if how.get("refuse"):
        with pytest.raises(CallReverted):
            await through(chain, calls.claim_call())
        await behave(chain)
    assert await views.read_owed(chain.access, HOSTILE) == 3 * PRICE - FEE
    await through(chain, calls.claim_call())
    assert [await chain.access.balance(each) for each in (HOSTILE, DATA_MARKET)] == [3 * PRICE - FEE, PRICE]
    with refused("nothing is owed"):
        await through(chain, calls.claim_call())


async def test_only_ask_takes_money_and_no_stranger_feeds_the_pool(chain, cardio):
    for data in (b"", calls.close_call(cardio)):
        with pytest.raises(CallReverted):
            await chain.send(OWNER, data, 1)
    with refused("only Settlement"):
        await chain.send(OWNER, RewardPool.encode("feed"), 1, REWARD_POOL)
    assert "main chain" in wrong_chain_problem(DATA_MARKET, 1, PORTAL_GENESIS)


@pytest.mark.long
@pytest.mark.parametrize("size", [1, 1024, 2048, 4096, 8192, envelopes.RESULT_BYTES_MAX])
async def test_an_answer_passes_the_mempool_within_its_gas(chain, cardio, size):
    asked, key = await chain.ask(cardio), envelopes.public_key(envelopes.new_key())
    sealed = envelopes.seal_reply(envelopes.Reply("failed"), key, UNKNOWN, asked.id, size)
    async with chain.server() as server, RpcAccess(server.http_url) as access:
        result = await chain.send(OWNER, calls.answer_call(asked.id, sealed))
        assert await views.read_reply(access, await views.read_request(access, asked.id)) == sealed
    assert calls.answer_gas(size) // 2 < result.gas_used <= calls.answer_gas(size)


async def test_final_requests_come_in_pages_of_one_data_set(chain, cardio, monkeypatch):
    monkeypatch.setattr(views, "PAGE", 2)
    await chain.ask(await chain.publish(data_hash=UNKNOWN))
    asked = [await chain.ask(cardio, bytes([n])) for n in range(4)]
    chain.finality_lag = 1
    pages = [await views.read_final_requests(chain.access, cardio, after) for after in (0, 2, 3)]
    assert pages == [asked[:2], asked[2:3], []]
    await chain.mine()
    assert await views.read_final_requests(chain.access, cardio, 3) == asked[3:]


async def test_a_node_cannot_show_another_key_or_reply(chain, cardio, monkeypatch):
    asked = await chain.ask(cardio)
    await chain.send(OWNER, calls.answer_call(asked.id, b"answer"))
    ended = await views.read_request(chain.access, asked.id)
    with pytest.raises(ChainAccessError, match="lacks the reply"):
        await views.read_reply(chain.access, replace(ended, answer_hash=UNKNOWN))
    with pytest.raises(ChainAccessError, match="lacks the question"):
        await views.read_question(chain.access, replace(ended, asker=STRANGER.address))
    true = await chain.access.call(DATA_MARKET, DataMarket.encode("sets", cardio))
    for read, lie in (
        (views.read_set, true.replace(b"k" * 32, UNKNOWN)),
        (views.read_set, true[:40]),
        (views.read_request, (5).to_bytes(32) * 9),
    ):

        async def call(to, data, lie=lie):
            return lie

        monkeypatch.setattr(chain.access, "call", call)
        with pytest.raises(UndecodableReturnData):
            await read(chain.access, cardio)


async def test_the_fork_installs_the_market_and_keeps_the_pool(tmp_path):
    forks = (*FORKS_AT_GENESIS[: list(FORKS).index(DATA)], (DATA, GENESIS_TIME + 100))
    assert artifact("RewardPool.data").storage == artifact("RewardPool.wages").storage
    async with data_chain(tmp_path, forks=forks) as chain:
        with pytest.raises(NoDataMarket, match="the fork `data`"):
            await views.read_set(chain.access, UNKNOWN)
        await chain.advance(100)
        assert await views.read_set(chain.access, UNKNOWN) is None
        asked = await chain.ask(await chain.publish())
        result = await chain.send(OWNER, calls.answer_call(asked.id, b"answer"))
        shown = events.of_block(chain.chain.engine, result.block_hash)
        assert [(each["contract"], each["name"]) for each in shown] == [
            ("DataMarket", "Answered"),
            ("RewardPool", "Fed"),
        ]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
async def test_no_wei_is_stranded(chain, seed):
    """Random calls, valid or not. A model says who must hold each wei once all requests have ended."""
    choose, keys = random.Random(seed).choice, {key.address: key for key in (OWNER, ASKER)}
    accounts, prices = [*keys, HOSTILE], [0, 1, 19, 21, 10_001, NOR + 1]
    start = {each: await chain.access.balance(each) for each in (*accounts, BURNED)}
    expected, owners, price_of, waiting, ended = dict.fromkeys(start, 0), {}, {}, {}, set()

    async def send(account, data, value=0):
        if account == HOSTILE:
            await through(chain, data, value)
            expected[HOSTILE] += value
        else:
            gas = (await chain.send(keys[account], data, value)).fee
            expected[account] -= gas

    async def end(id, state, account):
        make = {State.ANSWERED: calls.answer_call, State.REFUSED: calls.refuse_call}.get(state)
        await send(account, make(id, b"") if make else calls.expire_call(id))
        set, asker, price = waiting.pop(id)
        fee = price * FEE // PRICE if state == State.ANSWERED else 0
        expected[owners[set] if state == State.ANSWERED else asker] += price - fee
        expected[BURNED] += fee - fee // 2
        ended.add(state)

    for account in accounts:
        id = calls.set_id(account, UNKNOWN, UNKNOWN)
        owners[id], price_of[id] = account, choose(prices)
        await send(account, calls.publish_call(UNKNOWN, UNKNOWN, price_of[id], ""))
    for _ in range(120):
        account, data_set, step = choose(accounts), choose(list(owners)), choose("aaaaeeeeptbc")
        with suppress(CallReverted):
            if step == "a":
                question, price = bytes([choose(range(12))]), choose([price_of[data_set]] * 4 + [7])
                await send(account, calls.ask_call(data_set, question, chain.now() + DAY), price)
                waiting[calls.request_id(data_set, account, question)] = (data_set, account, price)
                expected[account] -= price
            elif step == "e" and waiting:
                id = choose(list(waiting))
                await end(id, choose(list(State)[1:]), choose([account, owners[waiting[id][0]]]))
            elif step == "p":
                await send(owners[data_set], calls.set_price_call(data_set, price := choose(prices)))
                price_of[data_set] = price
            elif step == "t":
                await chain.advance(DAY // 2)
            elif step == "b":
                await behave(chain, choose([True, False]))
            elif step == "c":
                await send(account, calls.claim_call())
        locked = sum(price for _, _, price in waiting.values())
        assert await chain.access.balance(DATA_MARKET) == locked + await views.read_owed(
            chain.access, HOSTILE
        )
    await chain.advance(2 * DAY)
    for id in list(waiting):
        await end(id, State.EXPIRED, ASKER.address)
    await behave(chain)
    with suppress(CallReverted):
        await send(HOSTILE, calls.claim_call())
    assert {each: await chain.access.balance(each) - start[each] for each in start} == expected
    assert (await chain.access.balance(DATA_MARKET), len(ended)) == (0, 3)
