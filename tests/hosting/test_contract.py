"""Each rule of `Hosting` refuses the call that breaks it."""

from dataclasses import replace

import pytest

from noria.bindings.market.calls import call_data
from noria.bindings.views import UndecodableReturnData, read_view
from noria.childchain.genesis import PORTAL_GENESIS, wrong_chain_problem
from noria.execution.contract import Hosting, RewardPool, Settlement
from noria.execution.spec.chain_spec import GenesisAccount
from noria.execution.spec.forks import FORKS, FORKS_AT_GENESIS, HOSTING_FORK
from noria.execution.system_contracts import HOSTING, SETTLEMENT
from noria.hosting.heads import Certificate, Change, Head, Term, draw_digest
from noria.hosting.hub import calls, money, views
from noria.hosting.hub.money import DAY
from noria.hosting.hub.views import State
from noria.primitives.types import NOR, ZERO_ADDRESS
from tests.childchain.parent import GENESIS_TIME, parent_spec
from tests.contracts import hostile
from tests.contracts.hostile import HOSTILE
from tests.hosting.chain import BUDGET, OWNER, PRICE, STRANGER, USE, hosting_chain
from tests.hosting.contract_calls import FLOOD, NOTES, SECOND, collect, refused

pytestmark = pytest.mark.slow

CLOSE = parent_spec().parameters.close_blocks
ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141


@pytest.fixture
async def chain(tmp_path):
    async with hosting_chain(tmp_path) as started:
        yield started


@pytest.fixture
async def app(chain):
    return await chain.open()


def outsiders(chain, app):
    return [miner for miner in chain.miners if miner not in app.hosts]


# ---------------------------------------------------------------- names and owners


async def test_the_contract_and_the_client_accept_the_same_names(chain):
    valid = ["a-1", "0" * 40, "z--9"]
    invalid = ["", "ab", "a" * 41, "-ab", "ab-", "Abc", "a.b", "a/b", "a:b", "a`b", "a{b", "ab\n", "äbc"]
    assert [name for name in valid + invalid if calls.NAME.fullmatch(name)] == valid
    for name in invalid:
        with refused("not a valid name" if len(name) <= 40 else None):
            await chain.send(OWNER, calls.open_call(name, PRICE, USE), BUDGET)
    for name in valid:
        await chain.send(OWNER, calls.open_call(name, PRICE, USE), BUDGET)
    assert await views.read_named(chain.access) == list(map(calls.app_id, valid))


async def test_a_name_stays_with_its_first_account(chain, app):
    with refused("open already"):
        await chain.open()
    await chain.send(OWNER, calls.close_call(NOTES))
    with refused("may still collect"):
        await chain.open()
    await chain.mine(CLOSE + 1)
    with refused("belongs to another account"):
        await chain.open(owner=STRANGER)
    again = await chain.open(budget=BUDGET + 1)
    assert again.lease != app.lease
    assert again.escrow == await chain.access.balance(HOSTING) == BUDGET + 1
    assert await views.read_name_count(chain.access, OWNER.address) == 1


async def test_an_opening_needs_a_price_a_budget_and_three_allowed_miners(chain):
    least = money.least_budget(PRICE, USE)
    for words, terms in (
        ("out of range", {"price": 0}),
        ("out of range", {"price": 2**96}),
        ("out of range", {"use": 2**128}),
        ("below eight days", {"budget": least - 1}),
        ("at least three", {"allowed": list(chain.miners)[:2]}),
    ):
        with refused(words):
            await chain.open(**terms)
    assert await chain.app() is None
    assert not (await chain.open(budget=least)).is_frozen


async def test_only_the_owner_resets_and_closes_and_only_an_open_application_changes(chain, app):
    for data in calls.reset_call(NOTES), calls.close_call(NOTES):
        with refused("only the owner"):
            await chain.send(STRANGER, data)
    with refused("not closed"):
        await chain.send(OWNER, calls.refund_call(NOTES))
    await chain.send(OWNER, calls.close_call(NOTES))
    simple = calls.reset_call, calls.close_call, calls.top_up_call, calls.assign_call
    for data in (
        *(call(NOTES) for call in simple),
        chain.change_call(app, app.hosts[:2]),
        calls.draw_call(NOTES, []),
    ):
        with refused("not open"):
            await chain.send(OWNER, data)


@pytest.mark.parametrize("hosts", [True, False])
async def test_the_owner_gets_the_rest_back_once_with_or_without_hosts(chain, hosts):
    await chain.send(OWNER, calls.open_call("notes", PRICE, USE), BUDGET)
    if hosts:
        await chain.assign()
    await chain.send(STRANGER, calls.top_up_call(NOTES), 7)
    await chain.send(OWNER, calls.close_call(NOTES))
    before = await chain.access.balance(OWNER.address)
    with refused("may still collect"):
        await chain.send(STRANGER, calls.refund_call(NOTES))
    await chain.mine(CLOSE + 1)
    await chain.send(STRANGER, calls.refund_call(NOTES))
    assert await chain.access.balance(OWNER.address) == before + BUDGET + 7
    assert (await chain.app()).state == State.ENDED
    with refused("refunded already"):
        await chain.send(STRANGER, calls.refund_call(NOTES))


async def test_an_owner_that_refuses_its_refund_claims_it_once(tmp_path):
    async with hosting_chain(
        tmp_path, alloc={HOSTILE: GenesisAccount(nonce=1, code=hostile.code())}
    ) as chain:

        async def through(data, value=0):
            await chain.send(STRANGER, call_data("forward(address,bytes)", HOSTING, data), value, HOSTILE)

        async def reply(*arguments):
            await chain.send(STRANGER, call_data("reply(bool,address,bytes)", *arguments), to=HOSTILE)

        await chain.open("other")
        await reply(True, ZERO_ADDRESS, b"")
        await through(calls.open_call("notes", PRICE, USE), BUDGET)
        await through(calls.close_call(NOTES))
        await chain.mine(CLOSE + 1)
        await chain.send(STRANGER, calls.refund_call(NOTES))
        assert await views.read_owed(chain.access, HOSTILE) == BUDGET
        await reply(False, HOSTING, calls.claim_call())
        await through(calls.claim_call())
        assert await chain.access.balance(HOSTILE) == await chain.access.balance(HOSTING) == BUDGET
        with refused("nothing is owed"):
            await through(calls.claim_call())


# ---------------------------------------------------------------- terms


async def test_a_change_needs_two_seated_hosts_and_counts_once(chain, app):
    """Attack: a host repeats a change or a draw, or collects after it has left.

    Each digest covers the term's hash. A former host collects and vouches only for its own time.
    """
    a, b, _ = app.hosts
    assert (app.term, app.term.hash) == (Term(app.lease, app.hosts), app.lease)
    term = Term(app.lease, (b, a), 1, app.lease, b"h" * 32)
    signed = chain.sign(term.hash, (a, b))
    twin = (
        signed[a][:32] + (ORDER - int.from_bytes(signed[a][32:64])).to_bytes(32) + bytes([signed[a][64] ^ 1])
    )
    for words, data in (
        ("only seated", chain.change_call(app, (a, outsiders(chain, app)[0]))),
        ("must differ", chain.change_call(app, (a, a))),
        *(
            ("must sign", calls.change_call(NOTES, Change(term, signed | {a: false})))
            for false in (signed[b], b"", bytes(65), twin)
        ),
        ("must sign", calls.change_call(NOTES, Change(Term(app.lease, (b, a), 1, app.lease), signed))),
    ):
        with refused(words):
            await chain.send(STRANGER, data)
    result = await chain.send(STRANGER, calls.change_call(NOTES, Change(term, signed)))
    changed = await chain.app()
    assert (changed.term, changed.term_block) == (term, result.block_number)
    for data in calls.change_call(NOTES, Change(term, signed)), chain.change_call(app, app.hosts[1:]):
        with refused("must sign"):
            await chain.send(STRANGER, data)


async def test_an_empty_seat_signs_nothing(chain, app):
    await chain.send(STRANGER, chain.change_call(app, app.hosts[:2]))
    await chain.send(STRANGER, chain.draw_call(app := await chain.app()))
    term = Term(app.lease, (app.hosts[0], ZERO_ADDRESS), 2, app.term.hash)
    signatures = chain.sign(term.hash, app.hosts[:1]) | {ZERO_ADDRESS: bytes(65)}
    with refused("must differ"):
        await chain.send(STRANGER, calls.change_call(NOTES, Change(term, signatures)))
    with refused("only seated"):
        await chain.send(STRANGER, chain.change_call(app, app.hosts[1:]))


async def test_a_draw_dismisses_only_a_host_outside_the_term_and_counts_once(chain, app):
    a, b, c = app.hosts

    def draw(app, signers):
        return calls.draw_call(
            NOTES, list(chain.sign(draw_digest(app.term.hash, app.draws, c), signers).values())
        )

    with refused("lists all hosts"):
        await chain.send(STRANGER, draw(app, (a, b)))
    await chain.send(STRANGER, chain.change_call(app, (a, b)))
    changed = await chain.app()
    for data in draw(changed, (a, c)), draw(changed, (a,)), draw(app, (a, b)):
        with refused("must sign"):
            await chain.send(STRANGER, data)
    for miner in outsiders(chain, app):
        await chain.send(chain.miners[miner], calls.enrol_call(0))
    await chain.send(STRANGER, draw(changed, (a, b)))
    assert (await chain.app()).hosts == (a, b)
    assert await views.read_hosted(chain.access, c) == []
    with refused("empty already"):
        await chain.send(STRANGER, draw(changed, (a, b)))
    assert (await chain.assign()).hosts == (a, b, c)
    with refused("must sign"):
        await chain.send(STRANGER, draw(changed, (a, b)))


async def test_no_change_crosses_a_reset_and_no_signature_reaches_another_application(chain):
    three = list(chain.miners)[:3]
    app, other = await chain.open(allowed=three), await chain.open("other", allowed=three)
    await chain.send(OWNER, calls.reset_call(NOTES, three))
    assert (await chain.app()).hosts == ()
    await chain.assign()
    await chain.advance(60)
    for signed in app, replace(other, id=NOTES):
        with refused("must sign"):
            await chain.send(STRANGER, chain.change_call(signed, three[:2]))
    with refused("another application"):
        await collect(chain, replace(other, id=NOTES), three[0])


# ---------------------------------------------------------------- money


async def test_a_host_gets_its_rent_and_use_once_less_the_fee(chain, app):
    host, seated = app.hosts[1], chain.now()
    await chain.advance(3600)
    before, data = await chain.access.balance(host), chain.collect_call(app, 12_345, seated + 3000)
    result = await chain.send(chain.miners[host], data)
    paid = 3000 * SECOND + 12_345 * PRICE
    assert await chain.access.balance(host) - before + result.fee == paid - paid // 20
    assert await read_view(chain.access, RewardPool, "fees") == paid // 20
    after = await chain.app()
    assert (after.escrow, after.has_paid, app.has_paid) == (BUDGET - paid, True, False)
    for again in data, chain.collect_call(app, 5, seated + 1):
        with refused("nothing to collect"):
            await chain.send(chain.miners[host], again)
    assert await collect(chain, app, host, 12_346, time=seated + 1) == (0, PRICE)
    assert await collect(chain, app, host, 12_346, time=seated + 3001) == (SECOND, 0)


async def test_rent_covers_neither_the_future_nor_more_than_a_day(chain, app):
    seated = chain.now()
    await chain.advance(60)
    rent, _ = await collect(chain, app, app.hosts[0], time=seated + 30 * DAY)
    assert rent == (chain.now() - seated) * SECOND
    await chain.advance(3 * DAY)
    with refused("too old"):
        await collect(chain, app, app.hosts[0], FLOOD, time=seated + DAY)
    assert await collect(chain, app, app.hosts[0], time=seated + 30 * DAY) == (DAY * SECOND, 0)


async def test_a_head_pays_only_if_hosts_have_all_signed_it(chain, app):
    (a, b, c), (stranger, _) = app.hosts, outsiders(chain, app)
    await chain.advance(60)
    for words, sender, members in (
        ("not a host that", stranger, (a, stranger)),
        ("not a host that", c, (a, b)),
        ("not of these hosts", a, (a, stranger)),
        ("must differ", a, (a, a)),
        ("must differ", a, (a, b, a)),
    ):
        with refused(words):
            await collect(chain, app, sender, members=members)
    head = Head(app.lease, app.hosts, time=chain.now())
    for false in b"", chain.miners[a].sign(head.hash):
        data = calls.collect_call(NOTES, Certificate(head, chain.sign(head.hash, (a, b)) | {c: false}), 0)
        with refused("must sign"):
            await chain.send(chain.miners[a], data)


async def test_a_former_host_collects_and_vouches_only_for_its_own_time(chain, app):
    (a, _, c), seated = app.hosts, chain.now()
    await chain.advance(100)
    await chain.send(STRANGER, chain.change_call(app, app.hosts[:2]))
    await chain.send(STRANGER, chain.draw_call(await chain.app()))
    served = (chain.now() - seated) * SECOND
    await chain.advance(500)
    assert await collect(chain, app, c) == await collect(chain, app, a, members=(a, c)) == (served, 0)
    await chain.mine(CLOSE)
    with refused("too late"):
        await collect(chain, app, c, 1)


@pytest.mark.long
@pytest.mark.parametrize("call", [calls.close_call, calls.reset_call])
async def test_the_owner_cannot_escape_what_the_hosts_have_earned(chain, app, call):
    seated = chain.now()
    await chain.advance(100)
    await chain.send(OWNER, call(NOTES))
    served = (chain.now() - seated) * SECOND
    for host in app.hosts:
        assert await collect(chain, app, host, 9) == (served, 9 * PRICE)
        assert await views.read_hosted(chain.access, host) == []
    assert (await chain.app()).has_paid == (call is calls.close_call)


@pytest.mark.parametrize("late", [False, True])
async def test_a_host_that_is_drawn_again_in_time_keeps_its_uncollected_rent(chain, app, late):
    seated = chain.now()
    await chain.advance(100)
    await chain.send(OWNER, calls.reset_call(NOTES, app.hosts))
    served = chain.now() - seated
    await chain.mine(CLOSE * late)
    await chain.assign()
    seated = chain.now()
    await chain.advance(60)
    rent, _ = await collect(chain, app, app.hosts[0], time=seated + 50)
    assert rent == (50 if late else 50 + served) * SECOND


async def test_a_bucket_refills_at_the_rate_of_use_and_a_successor_inherits_it(chain, app):
    host = app.hosts[2]
    await chain.advance(DAY // 2)
    assert (await collect(chain, app, host, FLOOD))[1] == USE // 3 == app.bucket(host, chain.now())
    emptied = chain.now()
    app = await chain.replace(host)
    await chain.advance(600)
    _, use = await collect(chain, app, app.hosts[2], FLOOD)
    assert 0 <= USE // 3 * (chain.now() - emptied) // DAY - use < PRICE
    assert 0 <= app.bucket(app.hosts[2], chain.now()) - use < PRICE
    await chain.advance(5 * DAY)
    assert (await collect(chain, app, app.hosts[2], FLOOD))[1] == USE // 3


@pytest.mark.long
async def test_a_flood_freezes_no_sooner_than_promised_and_leaves_seven_days_of_rent(chain):
    app = await chain.open(budget=40 * NOR)
    freezes, deleted = app.dates(opened := chain.now())
    frozen = None
    while app.state == State.OPEN:
        await chain.advance(DAY // 2)
        for host in app.hosts:
            if app.escrow:
                _, use = await collect(chain, app, host, FLOOD)
                app = await chain.app()
                assert use == 0 or app.escrow >= 7 * money.daily_rent(PRICE)
        frozen = frozen or (app.is_frozen and chain.now())
    assert opened + 2 * DAY < freezes <= frozen < freezes + DAY
    assert deleted <= chain.now() < deleted + 2 * DAY
    assert (app.state, await chain.access.balance(HOSTING)) == (State.CLOSING, 0)


async def test_only_hosting_pays_hosts(chain):
    with refused("only Hosting"):
        await chain.send(STRANGER, Settlement.encode("pay_host", STRANGER.address, 1), NOR, SETTLEMENT)


# ---------------------------------------------------------------- the fork and the views


async def test_hosting_starts_with_its_fork_and_not_on_a_child(tmp_path):
    forks = (*FORKS_AT_GENESIS[: list(FORKS).index(HOSTING_FORK)], (HOSTING_FORK, GENESIS_TIME + 100))
    async with hosting_chain(tmp_path, enrol=False, forks=forks) as chain:
        with pytest.raises(views.NoHosting, match="noria network upgrade"):
            await chain.app()
        await chain.advance(100)
        for key in chain.miners.values():
            await chain.send(key, calls.enrol_call(1))
        app = await chain.open()
        assert (await collect(chain, app, app.hosts[0], 1))[1] == PRICE
    assert "main chain" in wrong_chain_problem(HOSTING, 1, PORTAL_GENESIS)


async def test_a_false_answer_of_the_node_is_a_named_error(chain, app, monkeypatch):
    true = await chain.access.call(HOSTING, Hosting.encode("apps", NOTES))
    for answer in true.replace(b"notes", b"other"), true[:100]:

        async def call(*_, answer=answer):
            return answer

        monkeypatch.setattr(chain.access, "call", call)
        with pytest.raises(UndecodableReturnData, match="another node"):
            await chain.app()


@pytest.mark.long
async def test_pages_list_all_applications_and_those_of_an_owner(chain):
    names = [f"app{number}" for number in range(views.PAGE + 1)]
    for name in names:
        await chain.send(STRANGER if name == "app7" else OWNER, calls.open_call(name, 1, 0), NOR)
    pages = [await views.read_named(chain.access, first=first) for first in (0, views.PAGE, 2**255)]
    assert pages == [list(map(calls.app_id, names[:-1])), [calls.app_id(names[-1])], []]
    assert await views.read_named(chain.access, STRANGER.address) == [calls.app_id("app7")]
    assert await views.read_name_count(chain.access) == len(names)
