"""The operator collects signatures, posts its blocks while it gets too few, and returns."""

import pytest
from structlog.testing import capture_logs

from noria.childchain.node import view
from noria.childchain.operator import collector
from noria.childchain.operator.collector import PATIENCE_SECONDS, ROLL_CALL_SECONDS
from noria.childchain.operator.policy import KEPT_DISCOUNT
from noria.childchain.rules import MAX_KEPT_BYTES
from noria.primitives.addresses import checksum_address
from noria.primitives.hexes import format_data
from tests.childchain.keepers.shop import KEEPERS, answering, call_method, kept_shop, silent, url_of
from tests.childchain.operator.shop import ALICE, BOB, POLICY, balance, settle


def kinds(node):
    """Return a letter for each batch: kept or posted."""
    history = node.replica.history
    batches = map(history.batch, range(1, node.replica.safe_count + 1))
    return "".join("k" if history.summary(each) else "p" for each in batches)


async def wait(shop, node, seconds):
    await shop.parent.advance(int(seconds))
    await settle(node)
    if probing := node.operator.committer.collector.probing:
        await probing


async def test_two_of_five_keepers_stop_under_load_and_no_confirmed_payment_changes(tmp_path):
    async with kept_shop(tmp_path, count=5, need=4) as shop, shop.node() as node:
        confirmed = []

        async def pay_for(seconds):
            for _ in range(seconds // 20):
                first = 10 * len(confirmed)
                await node.submit([shop.sign(ALICE, first + each, value=1) for each in range(10)])
                confirmed.append(node.chain.head.hash)
                await wait(shop, node, 20)

        await shop.stop_keeper(0)
        await pay_for(60)
        before = kinds(node)
        assert set(before) == {"k"}
        assert checksum_address(KEEPERS[0].address) in view.status(node)["warning"]

        await shop.stop_keeper(1)
        await pay_for(60 + PATIENCE_SECONDS - 20)
        assert kinds(node) == before
        await shop.keepers[2].step()
        assert len(shop.keepers[2].replica.kept.signed.unsettled()) == 1, "each attempt has the same batch"
        low_price = node.operator.price
        await pay_for(20)
        assert kinds(node).endswith("p")
        assert view.status(node)["commits"] == "posted"
        assert node.operator.price > low_price * KEPT_DISCOUNT / 2

        await shop.start_keeper(0)
        await pay_for(120)
        await shop.commit(node)
        assert kinds(node).endswith("k")
        newcomer = await shop.replica("newcomer")
        assert all(map(newcomer.engine.is_canonical, confirmed))
        assert balance(node, BOB) == 10 * len(confirmed)


async def test_a_batch_waits_for_two_megabytes_and_the_next_need_not_wait_for_its_commit(lone):
    async with lone.node() as node:
        await lone.commit(node)

        async def send(nonces):
            for nonce in nonces:
                await lone.pay(node, ALICE, nonce, data=bytes(110_000), gas=1_200_000)

        await send(range(18))
        await wait(lone, node, 1)
        assert kinds(node) == "k"
        await send(range(18, 20))
        await lone.parent.advance(int(POLICY.commit_seconds))
        await node.step()
        await node.operator.committer.sending
        newcomer = await lone.replica("newcomer")
        assert newcomer.safe.hash == node.chain.head.hash
        blocks = newcomer.kept.held(2, newcomer.history.batch(2).blocks_root)
        assert MAX_KEPT_BYTES - 110_000 < len(blocks) <= MAX_KEPT_BYTES


async def test_a_batch_has_no_more_work_than_keepers_accept(lone):
    async with lone.node() as node:
        await lone.commit(node)
        # The code fails at once, which uses all of its gas.
        await node.submit([lone.sign(ALICE, n, to=b"", data=b"\xfe", gas=8_400_000) for n in range(60)])
        await wait(lone, node, 1)
        assert kinds(node) == "kk"
        assert node.replica.history.last_batch.count == 58


@pytest.mark.parametrize(
    "hostile", [silent, answering("junk"), answering(format_data(KEEPERS[0].sign(b"\x01" * 32)))]
)
async def test_one_hostile_keeper_delays_nothing(shop, hostile):
    shop.directory.nodes[url_of(0)] = hostile
    async with shop.node() as node:
        await wait(shop, node, 1)
        assert kinds(node) == "k"


async def test_a_stopping_operator_posts_after_one_attempt_at_silent_keepers(lone):
    async with lone.node() as node:
        await lone.commit(node)
        await lone.pay(node, ALICE, 0)
        lone.directory.nodes[url_of(0)] = silent
        collector.ATTEMPT_SECONDS = 0.01  # The shop restores it.
        await node.flush()
        assert kinds(node) == "kp"
        (keeper,) = (await lone.committee()).roster.addresses
        assert keeper.hex() in node.operator.committer.collector.warning.lower()


async def test_blocks_that_will_soon_be_too_old_do_not_wait_for_keepers(lone):
    async with lone.node() as node:
        await lone.commit(node)
        await lone.pay(node, ALICE, 0)
        confirmed = node.chain.head.hash
        await lone.stop_keeper(0)
        await wait(lone, node, node.replica.limits.lag_seconds - 30)
        assert node.safe() == confirmed


async def test_keepers_that_sign_only_posted_batches_gain_no_second_minute(lone):
    async with lone.node() as node:
        await lone.commit(node)
        lone.directory.nodes["honest"] = lone.keepers[0]

        async def fickle(*arguments, kind):
            url = "down" if node.operator.committer.is_keeping else "honest"
            return await lone.directory.named(url).ask(*arguments, kind=kind)

        lone.directory.nodes[url_of(0)] = fickle
        await lone.pay(node, ALICE, 0)
        await wait(lone, node, POLICY.commit_seconds)
        await wait(lone, node, PATIENCE_SECONDS)
        assert node.operator.committer.is_keeping
        await lone.pay(node, ALICE, 1)
        await wait(lone, node, POLICY.commit_seconds)
        assert kinds(node) == "kpp"


@pytest.mark.long
async def test_a_new_child_awaits_its_keepers_without_an_error_and_lowers_its_price_when_they_come(lone):
    await lone.stop_keeper(0)
    with capture_logs() as logs:
        async with lone.node() as node:
            await wait(lone, node, 1)
            await wait(lone, node, PATIENCE_SECONDS)
            await wait(lone, node, ROLL_CALL_SECONDS)
            assert (kinds(node), view.status(node)["commits"]) == ("p", "posted")
            high_price = node.operator.price
            await lone.start_keeper(0)
            for _ in range(2):
                await wait(lone, node, ROLL_CALL_SECONDS)
            assert (kinds(node), view.status(node)["warning"]) == ("p", None)
            assert node.operator.price < 2 * high_price / KEPT_DISCOUNT
            assert [each["log_level"] for each in logs if each["event"] == "keepers_awaited"] == ["warning"]
            assert "keepers_lost" not in [each["event"] for each in logs]


@pytest.mark.long
async def test_keepers_that_only_say_that_they_are_back_are_believed_once(lone):
    async def refusing(method, *params, kind):
        if method != "noria_child":
            return "junk"
        await lone.keepers[0].step()
        return await call_method(lone.keepers[0], method, *params, kind=kind)

    async with lone.node() as node:
        await lone.commit(node)
        lone.directory.nodes[url_of(0)] = refusing
        believed = []
        with capture_logs() as logs:
            for nonce in range(3):
                await lone.pay(node, ALICE, nonce)
                for seconds in (POLICY.commit_seconds, PATIENCE_SECONDS, ROLL_CALL_SECONDS):
                    await wait(lone, node, seconds)
                believed.append(node.operator.committer.is_keeping)
        assert (kinds(node), believed) == ("kppp", [True, False, False])
        assert [each["event"] for each in logs].count("keepers_lost") == 2
