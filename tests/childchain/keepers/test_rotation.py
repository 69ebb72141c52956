"""Keepers change only if people have approved the list, and their nodes can vouch for the child."""

import asyncio
from dataclasses import replace

import pytest

from noria.bindings.access import ChainAccessError
from noria.childchain.client.names import KnownChild
from noria.childchain.keepers.plans import APPROVAL_FILE, ORDER_FILE, RotationPlan, write_plan
from noria.childchain.keepers.rotation import request_digest
from noria.childchain.operator import service
from noria.operate.servers import child_rotation
from noria.operate.servers.child_folders import remember_folder
from noria.primitives.errors import OperationError
from noria.primitives.hexes import format_data
from noria.primitives.types import NOR
from tests.childchain.client.conftest import own_data_folder as own_data_folder
from tests.childchain.keepers.shop import answering, call_method, proposal_of, roster_of, silent, url_of
from tests.childchain.operator.shop import ALICE, BOB, HUB, OWNER, balance, settle

pytestmark = pytest.mark.slow
NEXT = roster_of((1, 2, 3), 2)
SUCCESSOR = roster_of((1,), 1)


@pytest.fixture(autouse=True)
def timing(monkeypatch):
    monkeypatch.setattr(service, "ATTEMPT_SECONDS", 120)
    monkeypatch.setattr(child_rotation, "POLL_SECONDS", 0.01)


def child_of(shop):
    return KnownChild(shop.parent.access.genesis_root, 1, "shop")


async def approve(shop, roster, *indices):
    for index in indices:
        folder = shop.keepers[index].config.folder
        remember_folder(child_of(shop), folder, "follower")
        await child_rotation.approve(shop.parent.access, child_of(shop), roster, folder, print)


async def rotate(shop, node, roster):
    remember_folder(child_of(shop), node.config.folder, "operator")
    command = asyncio.create_task(
        child_rotation.rotate(shop.parent.access, child_of(shop), roster, None, print)
    )
    while not command.done():
        await settle(node)
        await asyncio.wait([command], timeout=0.01)
    await command


async def ask(shop, index, roster, seen=None, key=OWNER):
    seen = seen or (await shop.parent.access.head()).number
    request = format_data(key.sign(request_digest(shop.chain_id, roster, seen)))
    return await call_method(shop.keepers[index], "noria_signRotation", seen, request, kind=str)


async def test_a_silent_keeper_is_replaced_and_the_newcomer_serves_and_signs(shop):
    async with shop.node() as node:
        await shop.pay(node, ALICE, 0, value=NOR)
        await shop.start_keeper(3)
        await approve(shop, NEXT, 1, 2, 3)
        await shop.commit(node)  # An approval outlasts commits.
        await shop.keepers[3].step()
        await shop.pay(node, ALICE, 1, value=NOR)
        shop.directory.nodes[url_of(0)] = silent
        await rotate(shop, node, NEXT)
        await rotate(shop, node, NEXT)
        committee = await shop.committee()
        assert (committee.roster, committee.rotation) == (NEXT, 1)
        await shop.stop_keeper(1)
        await shop.commit(node)
        assert node.replica.history.summary(node.replica.history.last_batch) is not None
    await shop.stop_keeper(2)
    async with shop.follower() as follower:
        assert balance(follower, BOB) == 2 * NOR
    with pytest.raises(ChainAccessError, match="from before the last rotation"):
        await ask(shop, 3, NEXT)


async def test_a_rotation_that_lacks_a_signature_sends_nothing_and_commits_go_on(shop, monkeypatch):
    async def refused(roster, reason):
        with pytest.raises(OperationError, match=reason):
            await rotate(shop, node, roster)

    async with shop.node() as node:
        nonce = await shop.parent.access.nonce(OWNER.address)
        await shop.start_keeper(3)
        await approve(shop, NEXT, 1, 3)
        await refused(NEXT, "2 of the current keepers.*has not run `noria child approve`")
        await approve(shop, NEXT, 2)
        await approve(shop, replace(NEXT, need=3), 3)
        await refused(NEXT, "every newcomer.*approved another list.*URLs must be equal")
        for answer in ("junk", "0x00", format_data(OWNER.sign(bytes(32)))):
            shop.directory.nodes[url_of(3)] = answering(answer)
            await refused(NEXT, "every newcomer.*another key")
        await approve(shop, roster_of((0,), 1), 1, 2)
        await refused(roster_of((0,), 1), "1 of the new keepers")
        shop.directory.nodes[url_of(3)] = silent
        monkeypatch.setattr(service, "ATTEMPT_SECONDS", 0.01)
        await refused(NEXT, "not answered in time")
        monkeypatch.setattr(service, "ROTATION_GAS", 10**30)
        await refused(NEXT, "needs its money for commits and a proof")
        assert await shop.parent.access.nonce(OWNER.address) == nonce
        await shop.pay(node, ALICE, 0)
        await shop.commit(node)


@pytest.mark.parametrize("trick", ["withheld", "false", "false and final"])
async def test_a_newcomer_does_not_vouch_for_a_batch_that_it_cannot_confirm(lone, trick):
    thief = await lone.thief()
    if trick == "withheld":
        await lone.commit_kept(proposal_of(*await thief.draft()))
    else:
        await thief.steal("outbox-root", OWNER.address, NOR)
    if trick == "false and final":
        await lone.parent.advance(HUB.window_seconds)
    await lone.start_keeper(1)
    await approve(lone, SUCCESSOR, 1)
    with pytest.raises(ChainAccessError, match="are missing" if trick == "withheld" else "after a fault"):
        await ask(lone, 1, SUCCESSOR)


async def test_a_keeper_signs_only_for_the_operator_and_for_the_branch_that_it_has_checked(lone, monkeypatch):
    async def other_branch(number):
        return replace(await block(number), hash=bytes(32))

    async def step_and_reorganise():
        await step()
        monkeypatch.setattr(lone.parent.access, "block", other_branch)

    block, step = lone.parent.access.block, lone.keepers[0].step
    batch = await (await lone.thief()).commit()
    await approve(lone, SUCCESSOR, 0)
    assert await ask(lone, 0, SUCCESSOR, batch.number)
    with pytest.raises(ChainAccessError, match="not the operator"):
        await ask(lone, 0, SUCCESSOR, key=ALICE)
    with pytest.raises(ChainAccessError, match="not between the last batch and its head"):
        await ask(lone, 0, SUCCESSOR, batch.number - 1)
    monkeypatch.setattr(lone.keepers[0], "step", step_and_reorganise)
    with pytest.raises(ChainAccessError, match="reorganised"):
        await ask(lone, 0, SUCCESSOR)
    (lone.keepers[0].config.folder / APPROVAL_FILE).write_text("{")
    with pytest.raises(ChainAccessError, match="has not run"):
        await ask(lone, 0, SUCCESSOR)


async def test_a_decision_that_reaches_no_node_fails_and_leaves_no_order(lone, tmp_path, monkeypatch):
    arguments = (lone.parent.access, child_of(lone), SUCCESSOR, tmp_path, print)
    for command in (child_rotation.approve, child_rotation.rotate):
        with pytest.raises(OperationError, match="name its folder with --dir"):
            await command(*arguments)
    remember_folder(child_of(lone), tmp_path, "operator")
    monkeypatch.setattr(child_rotation, "ROTATION_SECONDS", 0.01)
    with pytest.raises(OperationError, match="no node runs"):
        await child_rotation.rotate(*arguments)
    async with lone.node() as node:
        remember_folder(child_of(lone), node.config.folder, "operator")
        with pytest.raises(OperationError, match="no node has taken the order"):
            await child_rotation.rotate(lone.parent.access, child_of(lone), SUCCESSOR, None, print)
    assert not (node.config.folder / ORDER_FILE).exists()


async def test_a_keeper_moves_only_if_it_answers_there_and_the_command_still_waits(shop, capsys):
    before = await shop.committee()
    first, *others = before.roster.keepers
    moved = replace(before.roster, keepers=(replace(first, url=url_of(3)), *others))
    await approve(shop, moved, 0, 1, 2)
    assert "".join(capsys.readouterr()).count("moves") == 3
    async with shop.node() as node:
        with pytest.raises(OperationError, match="every keeper with a new URL"):
            await rotate(shop, node, moved)
        shop.directory.nodes[url_of(3)] = shop.keepers[0]
        write_plan(node.config.folder / ORDER_FILE, RotationPlan(before, moved))  # As after a kill.
        await settle(node)
        assert await shop.committee() == before
        await rotate(shop, node, moved)
    assert (await shop.committee()).roster == moved
