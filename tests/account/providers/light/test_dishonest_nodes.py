"""A light client beside nodes that falsify or withhold each kind of answer."""

import asyncio
import itertools
from dataclasses import replace
from functools import partial

import pytest
from msgspec.structs import replace as changed

from noria._core import rlp_decode, rlp_encode
from noria.account.providers.light.folder import read_folder, write_folder
from noria.account.providers.light.tracker import START_SECONDS
from noria.bindings.access import ChainAccessError, MinerContact
from noria.bindings.market import job_search
from noria.bindings.market.views import read_assignments, read_job_count
from noria.bindings.sending import TransactionSender, send_transaction
from noria.bindings.transactions import sign_transaction
from noria.execution.accounts import dev_accounts
from noria.execution.fees import DEFAULT_TIP
from noria.execution.system_contracts import JOB_MARKET
from noria.light import messages as m
from noria.light.checkpoints import format_checkpoint
from noria.light.step_messages import encode_answer
from noria.market.requester.job_contract import JobContract
from noria.network.discovery.cards import ContactCard, Relay, encode_page, sign_card
from noria.network.discovery.peer_lists import socket_of
from noria.network.errors import OverBudget, Refusal
from noria.network.joining.steps import steps_protocol
from noria.network.light import light_protocol
from noria.network.topics import chain_topics, protocol_specs
from noria.primitives.keys import PrivateKey
from tests.account.providers.light.world import PLAN, SESSION, USER, in_world, jobs
from tests.chain.harness import PARAMETERS, address

pytestmark = pytest.mark.slow

SHOP = b"\x77" * 20


def flipped(data: bytes) -> bytes:
    return data[:-1] + bytes([data[-1] ^ 1])


def always(answer):
    async def reply(query):
        return answer

    return reply


@pytest.mark.long
@pytest.mark.parametrize("lie", ["own miner", "omitted miner", "other code", "old state"])
@in_world()
async def test_a_node_cannot_change_the_drawn_miners(world, lie):
    before = await world.honest.head()
    job = await jobs(world.honest).open(PLAN, SESSION.address)
    await world.blocks(2)
    await jobs(world.honest).assign(job.number)
    laptop = await world.laptop()
    liar, drawn = world.first(laptop), address(0)
    changes = {
        "own miner": lambda true: changed(true, nodes=[node.replace(drawn, SHOP) for node in true.nodes]),
        "omitted miner": lambda true: changed(true, nodes=[node for node in true.nodes if drawn not in node]),
        "other code": lambda true: changed(true, codes=list(map(flipped, true.codes))),
    }
    if lie in changes:
        liar.falsify(m.GetCall, changes[lie])
    else:
        liar.lies[m.GetCall] = lambda query: liar.truth(changed(query, block=before.hash))

    assert [row.miner for row in await read_assignments(laptop, job.number)] == [drawn]
    await world.assert_replaced(laptop, liar, f"its state of 0x{JOB_MARKET.hex()} does not fit")


def other_job_number(body):
    fields = rlp_decode(body.receipts[0][1:])
    fields[3][0][1][1] = (99).to_bytes(32)
    return changed(body, receipts=[b"\x02" + rlp_encode(fields)])


def other_payload(answer):
    fields = [rlp_decode(header) for header in answer.headers[:1]]
    return changed(answer, headers=[rlp_encode([*each[:7], flipped(each[7]), each[8]]) for each in fields])


FOREIGN = sign_transaction(SESSION, chain_id=1, nonce=0, tip=1, fee=1, gas=21_000, to=SHOP, value=0, data=b"")
LIES = {
    "job number": (m.GetBody, other_job_number, "its receipts do not fit"),
    "hidden opening": (m.GetBody, lambda _: m.Body([], []), "its transactions do not fit"),
    "balance": (m.GetAccount, lambda true: changed(true, nodes=true.nodes[:-1]), "its proof of"),
    "state root": (m.GetPayload, lambda true: m.Payload(flipped(true.header)), "another header"),
    "invented chain": (m.GetHeaders, other_payload, "not its proposer's"),
    "nonce": (m.GetPending, lambda _: m.Pending([FOREIGN]), "of another account"),
    "no transaction": (m.GetPending, lambda _: m.Pending([b"\x02"]), "that is invalid"),
    "wrong kind": (m.GetCall, lambda _: m.Sent("\x1b[2J"), "malformed"),
}


@pytest.mark.long
@pytest.mark.parametrize("lie", LIES)
@in_world()
async def test_a_job_opens_once_and_the_liar_is_named(world, lie):
    laptop = await world.laptop()
    liar, (kind, change, reason) = world.first(laptop), LIES[lie]
    liar.falsify(kind, change)

    opened = await jobs(laptop).open(PLAN, SESSION.address)

    assert opened.number == await read_job_count(world.honest) == 1
    assert await laptop.balance(USER.address) == await world.honest.balance(USER.address)
    await world.assert_replaced(laptop, liar, reason)


@in_world()
async def test_a_false_step_is_named_but_not_on_standard_output(world, capsys):
    await world.network.run_until(lambda: world.nodes[0].chain.tree.final.epoch >= 2)
    await world.blocks(1)
    liar = world.servers[0]

    async def false_step(request):
        return flipped(await world.steps[world.nodes[0]].answer(request))

    liar.transport.serve(world.steps_protocol, false_step)
    laptop = await world.laptop()

    assert await laptop.finalised_number() > 0
    await world.assert_replaced(laptop, liar, "")
    assert liar.peer not in capsys.readouterr().out


@in_world()
async def test_a_node_that_drags_out_the_search_for_a_checkpoint_only_delays_the_start(world):
    await world.network.run_until(lambda: world.nodes[0].chain.tree.final.epoch >= 3)
    slow, behind = world.servers[:2]
    refusals = itertools.cycle([True, True, True, False])

    async def drag_out(request):
        await asyncio.sleep(9)
        if next(refusals):
            raise OverBudget("later")
        return await world.steps[world.nodes[0]].answer(request)

    # The client fetches the folder's checkpoint, and then asks for the steps after it.
    slow.transport.serve(world.steps_protocol, drag_out)
    behind.transport.serve(world.steps_protocol, always(encode_answer(b"", b"")))
    packaged = world.nodes[0].chain.tree.final
    (world.folder / "laptop").mkdir()
    (world.folder / "laptop" / "checkpoint").write_text(format_checkpoint(packaged))
    began = world.network.wall()
    laptop = await world.laptop(slow, behind)

    assert world.network.wall() - began > START_SECONDS
    assert await read_job_count(laptop) == 0


@in_world()
async def test_only_liars_give_an_error_and_never_a_value(world):
    liar = world.servers[0]
    liar.lies[m.GetAccount] = always(m.Witness([], []))
    laptop = await world.laptop(liar)
    with pytest.raises(ChainAccessError, match=f"{liar.peer}.*it lied"):
        await laptop.balance(USER.address)


@pytest.mark.long
@in_world()
async def test_an_old_chain_is_refused_and_left_for_a_current_one(world):
    await world.network.run_to(110)

    async def no_steps(request):
        raise Refusal("none")

    for server in world.servers[:3]:
        server.transport.serve(world.steps_protocol, no_steps)
        server.lies[m.GetHeaders] = always(m.Headers([], world.root, 10**6, 1))
    with pytest.raises(ChainAccessError, match="no node proves a recent block"):
        await world.laptop(*world.servers[:3])

    head = await world.honest.head()
    assert (await (await world.laptop()).head()).number >= head.number


@pytest.mark.long
@in_world()
async def test_the_folder_alone_decides_the_chain(world):
    world.network.spec = replace(world.network.spec, reward_vault=1)
    # These nodes answer under the protocol names of the folder's chain.
    write_folder(world.folder / "other", world.network.spec, [world.servers[0].address])
    root = read_folder(world.folder / "other").rules.genesis_root
    for spec in (light_protocol(root), steps_protocol(root), *protocol_specs(chain_topics(root), PARAMETERS)):
        world.memory.protocols[spec.name] = spec
    server = world.servers[0]
    server.transport.serve(light_protocol(root).name, server.answer)
    server.lies[m.GetHeaders] = lambda query: server.truth(m.GetHeaders([world.root]))

    with pytest.raises(ChainAccessError, match="do not descend from the trusted checkpoint"):
        await world.laptop(server)
    assert world.laptops[0].genesis_root == root != world.root


@in_world()
async def test_a_false_rejection_does_not_make_the_user_pay_twice(world):
    liar = world.servers[0]
    liar.falsify(m.Send, lambda _: m.Sent("nonce too low"))

    result = await send_transaction(await world.laptop(liar), USER, SHOP, b"", value=5)

    assert result == await world.honest.result(result.transaction)
    assert await world.honest.nonce(USER.address) == 1
    assert await world.honest.balance(SHOP) == 5


@pytest.mark.long
@pytest.mark.parametrize("withholding", [2, 3])
@in_world()
async def test_nodes_that_swallow_a_transaction_only_delay_it(world, withholding):
    for server in world.servers[:withholding]:
        server.lies[m.Send] = always(m.Sent(""))
    await send_transaction(await world.laptop(), USER, SHOP, b"", value=5)
    assert await world.honest.balance(SHOP) == 5


@pytest.mark.parametrize(("greedy", "tip"), [(1, 1), (4, DEFAULT_TIP)])
@in_world()
async def test_the_tip_is_a_limited_median(world, greedy, tip):
    for server in world.servers[:greedy]:
        server.falsify(m.GetHeaders, lambda true: changed(true, tip=2**62))
    assert await (await world.laptop()).tip() == tip


@in_world()
async def test_hidden_events_and_a_copied_key_do_not_strand_a_budget(world, monkeypatch):
    stranger = TransactionSender(world.honest, PrivateKey(dev_accounts()[8].private_key))
    await JobContract(world.honest, stranger).open(PLAN, SESSION.address)
    opened = await jobs(world.honest).open(PLAN, SESSION.address)
    for server in world.servers:
        server.lies[m.GetLogs] = always(m.Logs([], 1))
    laptop = await world.laptop()
    search = partial(job_search.search_job, laptop, USER.address, number=None, block=opened.block)

    assert (await search(SESSION.address)).number == 2
    assert await search(SHOP) is None
    monkeypatch.setattr(job_search, "SCANNED_MAX", 1)
    with pytest.raises(ChainAccessError, match="too many jobs"):
        await search(SESSION.address)
    world.first(laptop).lies.clear()
    assert (await search(SESSION.address)).number == 2


@in_world()
async def test_contacts_come_from_the_registry_and_the_newest_signed_card(world):
    miner, liar, honest, _ = world.servers
    old, new, false, relay = (socket_of(f"/ip4/127.0.0.1/tcp/{port}") for port in range(11, 15))
    card = ContactCard(address(0), miner.peer, 2, (new,), (Relay(honest.peer, relay),))
    cards = {
        miner: sign_card(replace(card, milliseconds=1, addresses=(old,)), world.root, miner.seed),
        liar: sign_card(replace(card, milliseconds=3, addresses=(false,)), world.root, liar.seed),
        honest: sign_card(card, world.root, miner.seed),
    }
    for server, each in cards.items():
        server.transport.serve(world.topics.cards, always(encode_page([each])))
    liar.lies[m.GetContact] = always(m.Contact([false.text(liar.peer)]))
    laptop = await world.laptop()

    contact = await laptop.contact(address(0))

    assert contact == MinerContact(miner.peer, (new.text(miner.peer),), (relay.text(honest.peer),))
    assert await laptop.contact(SHOP) is None
    await world.assert_replaced(laptop, liar, "forged contact card")


@pytest.mark.long
@pytest.mark.parametrize("is_silent", [True, False])
@in_world()
async def test_useless_nodes_are_replaced_without_an_accusation(world, is_silent):
    async def useless(query):
        await asyncio.sleep(3_600 * is_silent)
        raise Refusal("no")

    laptop = await world.laptop()
    for server in world.servers[:3]:
        server.lies[m.GetAccount] = useless
    assert await laptop.balance(USER.address) == await world.honest.balance(USER.address)
    assert world.warnings == []


def payment(laptop, nonce, value):
    return sign_transaction(
        USER,
        chain_id=laptop.chain_id,
        nonce=nonce,
        tip=1,
        fee=10**10,
        gas=21_000,
        to=SHOP,
        value=value,
        data=b"",
    )


@in_world()
async def test_a_transaction_that_one_node_keeps_blocks_no_later_one(world):
    laptop = await world.laptop()
    world.servers[0].lies = {
        m.GetPending: always(m.Pending([payment(laptop, 0, 1)])),
        m.Send: always(m.Sent("")),
    }
    await send_transaction(laptop, USER, SHOP, b"", value=5)
    assert await world.honest.balance(SHOP) == 6


@in_world()
async def test_a_transaction_that_nodes_hold_is_not_given_up_for_lack_of_funds(world):
    laptop = await world.laptop()
    most = await laptop.balance(USER.address) * 2 // 3
    for server in world.servers:
        server.lies[m.Send] = always(m.Sent(""))
    held = await laptop.send(payment(laptop, 1, most))
    await world.honest.send(payment(laptop, 0, most))
    await world.blocks(2)
    assert await laptop.balance(USER.address) < most
    assert await laptop.send(payment(laptop, 1, most)) == held
