"""From the fork ``defences`` on, only a lease's own hosts begin it, and a top-up reaches the meant owner."""

from dataclasses import replace

import pytest

from noria.bindings.sending import TransactionReverted
from noria.execution.spec.forks import DEFENCES, FORKS_AT_GENESIS
from noria.hosting.client.lease import Lease, LeaseError
from noria.hosting.hub import calls, views
from noria.primitives.types import NOR
from tests.childchain.parent import BEFORE_DEFENCES, GENESIS_TIME, KEYS, parent_spec
from tests.hosting.chain import OWNER, STRANGER, hosting_chain
from tests.hosting.client.background_mining import while_mining
from tests.hosting.contract_calls import NOTES, collect, refused

pytestmark = pytest.mark.slow
FORK_SECONDS = 1_000


def chain_with(folder, forks=FORKS_AT_GENESIS):
    parameters = replace(parent_spec().parameters, close_blocks=32)
    return hosting_chain(folder, 6, forks=forks, parameters=parameters)


async def reset_to(chain, hosts) -> views.App:
    await chain.send(OWNER, calls.reset_call(NOTES, hosts))
    return await chain.assign()


@pytest.mark.parametrize("kept", [0, 1], ids=["both are dismissed", "one is seated again"])
async def test_dismissed_hosts_cannot_make_a_new_lease_look_begun(tmp_path, kept):
    """Attack: dismissed hosts stop the new lease.

    Only hosts of a lease can mark it as begun.
    """
    async with chain_with(tmp_path, (*BEFORE_DEFENCES, (DEFENCES, GENESIS_TIME + FORK_SECONDS))) as chain:
        miners = list(chain.miners)
        pair = miners[:2]
        honest = [*pair[:kept], *miners[3:]][:3]
        await chain.open(allowed=miners[:3])
        await collect(chain, await reset_to(chain, honest), pair[0], 1, members=pair)
        assert (await chain.app()).has_paid
        assert not await views.has_defences(chain.access)

        # The fork leaves a poisoned lease as it is, and the next reset mends it.
        await chain.advance(FORK_SECONDS)
        assert await views.has_defences(chain.access)
        assert (await chain.app()).has_paid
        await reset_to(chain, miners[:3])
        app = await reset_to(chain, honest)
        await collect(chain, app, pair[0], 2, members=pair)
        assert not (await chain.app()).has_paid
        await collect(chain, app, honest[1], 1, members=honest[1:])
        assert (await chain.app()).has_paid


async def test_a_head_begins_its_lease_although_a_signer_was_dismissed_since(tmp_path):
    async with chain_with(tmp_path) as chain:
        app = await chain.open()
        await chain.replace(app.hosts[2])
        await collect(chain, app, app.hosts[0], 1)
        assert (await chain.app()).has_paid


@pytest.mark.parametrize("is_forked", [True, False])
async def test_a_top_up_that_returns_after_a_reorganisation_reaches_no_stranger(tmp_path, is_forked):
    async with chain_with(tmp_path, FORKS_AT_GENESIS if is_forked else BEFORE_DEFENCES) as chain:
        before = chain.chain.head.hash
        await chain.open()
        lease = Lease(chain.access, KEYS[2], "notes")
        send_call = lease._sender.send_call
        sent = []
        lease._sender.send_call = lambda *call: sent.append(call) or send_call(*call)
        [funded] = await while_mining(chain, lease.top_up(NOR))
        assert funded.escrow == 51 * NOR

        await chain.revert_to(before)
        await chain.open(owner=STRANGER)
        again = chain.sender(KEYS[2]).send_call(*sent[0], gas=200_000)
        if is_forked:
            with pytest.raises(TransactionReverted, match="belongs to another account"):
                await again
        else:
            await again
        assert (await chain.app()).escrow == (50 if is_forked else 51) * NOR


async def test_a_top_up_for_an_owner_needs_an_open_application(tmp_path):
    async with chain_with(tmp_path) as chain:
        await chain.open()
        await chain.send(OWNER, calls.close_call(NOTES))
        with refused("not open"):
            await chain.send(STRANGER, calls.top_up_call(NOTES, OWNER.address), 1)


async def test_an_owner_takes_no_strangers_draw_for_its_own(tmp_path):
    async with chain_with(tmp_path) as chain:
        before = chain.chain.head.hash
        own = await chain.open()
        await chain.revert_to(before)
        await chain.open(owner=STRANGER)
        with pytest.raises(LeaseError, match="is taken by"):
            await Lease(chain.access, OWNER, "notes").is_final(own)
