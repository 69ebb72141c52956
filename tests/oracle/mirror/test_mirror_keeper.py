"""The keeper and its command, between a real main chain and a real operator."""

import asyncio
import json
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from noria.account.providers.node_errors import NodeUnreachable
from noria.account.providers.rpc_access import RpcAccess
from noria.childchain.client.names import child_folder, remember_child
from noria.cli.main import app
from noria.oracle.client import mirrors
from noria.oracle.client.mirror_keeper import FAILURES_MAX, PAYMENTS_MAX
from noria.oracle.mirror import MirrorError
from noria.primitives.addresses import checksum_address
from tests.childchain.operator.shop import ALICE, BOB, CAROL, POLICY, serving, settle
from tests.oracle.mirror.world import FEED, until_waiting

pytestmark = pytest.mark.slow


@pytest.mark.long
async def test_a_restart_finds_the_mirror_and_an_unchanged_feed_costs_nothing(world):
    await world.post(10)
    first = await world.keep()
    await world.advance(100)
    head = world.node.chain.head.hash
    assert (await world.keep(), await world.sent(), world.node.chain.head.hash) == (first, 2, head)


async def test_a_restart_during_the_deployment_makes_no_second_mirror(world):
    world.node.operator.sequencer.hold = "a test"
    for _ in range(2):
        assert await world.keeper().step() == "waiting for shop to run the transaction"
    assert await world.operator.nonce(ALICE.address) == 1
    number = world.node.chain.head.number
    await settle(world.node)
    await world.operator.wait_head(number, 120)
    assert await world.keep()
    assert await world.sent() == 1


async def test_a_torn_line_and_a_deployment_that_never_ran_do_not_hide_the_mirror(world):
    first = await world.keep()
    with (child_folder(world.child.parent, 1) / "mirrors.txt").open("ab") as file:
        file.write(b"0x12\xff")
    mirrors.remember_mirror(world.child, FEED.address, b"\x77" * 20)
    assert await world.keep() == first


@pytest.mark.long
async def test_a_mirror_that_the_operator_loses_returns_at_its_address(world):
    await world.post(10)
    first = await world.keep()
    async with world.shop.node("new disk") as node, serving(node) as rpc, RpcAccess(rpc.url) as operator:
        assert not await operator.code(first.address)
        assert await replace(world, operator=operator).keep() == first


@pytest.mark.long
async def test_a_round_waits_for_finality(world):
    keeper = world.keeper()
    world.shop.parent.finality_lag = 5
    await world.post(10)
    assert await until_waiting(keeper) == "waiting for round 1 to become final on the main chain"
    await world.shop.parent.mine(5)
    await world.advance(100)
    await until_waiting(keeper)
    assert keeper.mirrored.latest.value == 10


@pytest.mark.long
async def test_an_anchor_that_moves_within_the_second_costs_one_transaction(world, monkeypatch):
    await world.keep()
    await world.post(10)
    keeper, send, parent = world.keeper(), world.operator.send, world.shop.parent
    world.shop.skew = 30

    async def deposit_first(raw):
        monkeypatch.setattr(world.operator, "send", send)
        world.shop.skew = 0
        await world.deposit(BOB)
        await parent.post(FEED, 20, [CAROL])
        await world.node.step()
        return await send(raw)

    monkeypatch.setattr(world.operator, "send", deposit_first)
    assert "the transaction reverted" in await keeper.step()
    await until_waiting(keeper)
    assert (keeper.mirrored.latest.value, await world.sent()) == (20, 3)


@pytest.mark.long
async def test_a_pruned_anchor_is_replaced(world):
    await world.keep()
    await world.shop.parent.post(FEED, 10, [CAROL])
    await world.advance(1)
    engine = world.shop.parent.chain.engine
    engine.enable_pruning()
    engine.prune(engine.head.number, 0, 10**6)
    assert "cannot prove the present anchor" in await world.keeper().step()
    await world.advance(100)
    assert (await world.keep()).latest.value == 10


@pytest.mark.long
async def test_an_operator_that_denies_updates_earns_a_bounded_amount(world, monkeypatch):
    await world.keep()

    async def empty(*arguments):
        return bytes(32)

    keeper = world.keeper()
    monkeypatch.setattr(world.operator, "call", empty)
    for rounds in (1, 2):
        await world.post(rounds)
        with pytest.raises(MirrorError, match="had no effect"):
            await until_waiting(keeper)
        assert await world.sent() == 1 + rounds * PAYMENTS_MAX


async def test_a_keeper_that_cannot_start_gives_the_remedy(world):
    for keeper, remedy in (world.keeper(BOB), "child deposit shop"), (world.keeper(max_fee=1), "--max-fee"):
        with pytest.raises(MirrorError, match=remedy):
            await anext(keeper.follow(print))
    assert await world.sent() == 0


@pytest.mark.long
async def test_a_running_keeper_outlasts_an_outage(world, monkeypatch):
    notes, ask, failures = [], world.main.ask, [NodeUnreachable("no answer")] * 2 * FAILURES_MAX

    async def unreliable(*arguments, kind):
        if failures:
            raise failures.pop()
        return await ask(*arguments, kind=kind)

    changes = world.keeper().follow(notes.append)
    assert (await anext(changes)).latest is None
    await world.post(10)
    monkeypatch.setattr(world.main, "ask", unreliable)
    assert (await anext(changes)).latest.value == 10
    assert notes.count("trying again: no answer") == 1
    await changes.aclose()


@pytest.mark.long
async def test_the_list_shows_the_age_or_the_problem(world, monkeypatch):
    monkeypatch.setattr(mirrors, "ANSWER_SECONDS", 120)
    assert await mirrors.list_mirrors(world.main) == []
    await world.post(10)
    kept = await world.keep()
    (status,) = await mirrors.list_mirrors(world.main)
    line = f"mirror on shop at {checksum_address(kept.address)}: round 1, 41 s old"
    assert status.describe(kept.latest.time + 41) == line
    remember_child(replace(world.child, url=world.main.url))
    (status,) = await mirrors.list_mirrors(world.main)
    assert (status.address, status.round) == (kept.address, None)
    assert "does not answer" in status.describe(0)


async def test_the_maximum_age_must_cover_heartbeat_and_finality(world):
    assert await mirrors.mirror_delay(world.main) == POLICY.commit_seconds
    world.shop.parent.finality_lag, chain = 1, world.shop.parent.spec.parameters
    finality = 3 * chain.epoch_slots * chain.slot_seconds
    assert await mirrors.mirror_delay(world.main) == POLICY.commit_seconds + finality
    assert mirrors.age_warning(FEED.terms, 390) is None
    assert "at times" in mirrors.age_warning(FEED.terms, 391)
    assert "all of the time" in mirrors.age_warning(FEED.terms, 6000)


@pytest.mark.long
async def test_the_command_deploys_warns_and_adopts(world, tmp_path):
    (key := tmp_path / "key").write_text(ALICE.secret.hex())
    key.chmod(0o600)
    feed = replace(FEED, args=b"GOLD", terms=replace(FEED.terms, max_age=601))
    await world.shop.parent.open(feed)
    await world.post(2400 * 10**8, feed)

    async def run(*options):
        command = ["oracle", "mirror", checksum_address(feed.address), "--child", "shop", "--once", *options]
        command += ["--node", world.main.url, "--private-key-file", str(key)]
        return await asyncio.to_thread(CliRunner().invoke, app, command, catch_exceptions=False)

    first = await run()
    assert "round 1 on shop: 2,400" in first.stderr
    assert "--max-age 670s" in first.stderr
    # The operator runs in this process, and logs that the first tip did not pay for the proof.
    (address,) = (line for line in first.stdout.splitlines() if "transaction_dropped" not in line)
    (child_folder(world.child.parent, 1) / "mirrors.txt").unlink()
    with pytest.raises(MirrorError, match="is not a mirror"):
        await run("--at", checksum_address(BOB.address))
    found = json.loads((await run("--at", address, "--json")).stdout)
    assert (found["event"], found["mirror"], found["value"]) == ("ready", address, "240000000000")
    assert await world.sent() == 2
