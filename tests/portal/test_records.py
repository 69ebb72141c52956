"""Requests, letters and tokens are completed on machines that lack the logs in which they began."""

import shutil

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.portal.calls import EXPIRY_SECONDS, expire_call
from noria.childchain.client.errors import ChildError
from noria.childchain.replica.chain import Replica
from noria.childchain.snapshots.download import load_snapshot
from noria.portal.client.delivery import deliver
from noria.portal.tracking import locate
from tests.childchain.client.shop import PromptFollower
from tests.childchain.operator.shop import serving
from tests.contracts.portal.world import HUNGRY, REVERT
from tests.portal.farm import BUDGET, open_farm

pytestmark = pytest.mark.long


@pytest.fixture
async def farm(tmp_path, monkeypatch):
    monkeypatch.setattr("noria.childchain.client.session.Follower", PromptFollower)
    async with open_farm(tmp_path) as opened:
        yield opened


async def skip_history(child, replica):
    await child.behave(HUNGRY)  # The snapshot's own block must not hold the logs.
    await child.farm.pass_window()
    await child.farm.rounds(2)
    async with serving(child.node) as rpc, RpcAccess(rpc.url) as peer:
        assert await load_snapshot(replica, [peer])
    await replica.sync()
    assert replica.start_batch == child.node.replica.safe_count


async def test_a_user_ends_an_old_request_and_repeats_old_callbacks(farm):
    child = await farm.child()
    await child.behave(REVERT)
    answered = await child.ask()
    await farm.until(answered.id, "callback_failed")
    child.relayer = None
    expired, ignored = await child.ask(), await child.ask()
    await farm.round()
    await farm.parent.advance(EXPIRY_SECONDS)
    await farm.round()
    await child.behave(REVERT)
    await child.send(expire_call(expired.id))
    user = await child.user()
    await skip_history(child, user.replica)
    assert (await deliver(user, answered.id, forced=True)).letter.answer.answer == b"wet"
    assert (await deliver(user, expired.id, forced=True)).is_done
    assert len(await child.callbacks()) == 2
    assert (await deliver(user, ignored.id, forced=True)).closed.refund == BUDGET
    with pytest.raises(ChildError, match="has ended in the skipped history"):
        await deliver(user, bytes(32), forced=True)


async def test_an_operator_from_a_snapshot_shows_and_relays_an_old_letter(farm):
    child = await farm.child(relayer=False)
    written = await child.message(farm)
    async with await Replica.open(farm.access, child.number, farm.folder / "new") as replica:
        await skip_history(child, replica)
    await child.kill()
    shutil.rmtree(farm.folder / "child1")
    (farm.folder / "new").rename(farm.folder / "child1")
    await child.start()
    async with serving(child.node) as rpc, RpcAccess(rpc.url) as remote:
        status = await locate(written.id, {0: farm.access, 1: remote})
        assert (await rpc("noria_letter", "0x" + written.id.hex()))["stage"] == "not_claimed"
    assert (status.stage, status.letter, status.trail) == ("not_claimed", written.letter, ())
    await farm.until(written.id)
    assert len(await farm.callbacks()) == 1
