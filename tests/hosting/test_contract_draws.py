"""`Hosting` draws enrolled miners by capacity, with a seed that nobody knows when the draw is requested."""

import math

import pytest

from noria.bindings.access import CallReverted
from noria.bindings.views import read_view
from noria.execution.contract import Consensus, MinerRegistry
from noria.execution.system_contracts import MINER_REGISTRY
from noria.hosting.hub import calls, views
from noria.primitives.hashes import keccak256
from tests.hosting.chain import BUDGET, OWNER, PRICE, STRANGER, USE, hosting_chain
from tests.hosting.epochs import PARAMETERS, next_epoch

pytestmark = pytest.mark.slow

NOTES = calls.app_id("notes")


async def seed_of(chain, app) -> bytes:
    randao = await read_view(chain.access, Consensus, "draw_randao", app.lease_block + 1)
    return keccak256(randao + app.id + app.draws.to_bytes(32))


@pytest.mark.long
async def test_the_hosts_are_the_winners_of_a_race_at_the_rates_of_their_capacities(tmp_path):
    capacities = [10**9 * each for each in (1, 1, 2, 3, 5, 8, 13)]
    async with hosting_chain(tmp_path, len(capacities), capacities=capacities) as chain:
        for number in range(12):
            app = await chain.open(f"app{number}")
            seed = await seed_of(chain, app)
            waits = {
                miner: -math.log(int.from_bytes(keccak256(seed + bytes(12) + miner + app.id)) / 2**256)
                / capacity
                for miner, capacity in zip(chain.miners, capacities, strict=True)
            }
            assert list(app.hosts) == sorted(waits, key=waits.get)[:3]


async def test_the_caller_of_assign_chooses_nothing_and_a_loser_cannot_move_the_winners(tmp_path):
    """Attack: a host chooses its successor.

    The seed comes from the block after the request. A miner that withdraws gives up only its own chance.
    """
    async with hosting_chain(tmp_path, 7) as chain:
        await next_epoch(chain)
        await chain.send(OWNER, calls.open_call("notes", PRICE, USE), BUDGET)
        assert not (await chain.app()).can_assign(chain.chain.head.number)
        with pytest.raises(CallReverted, match="too early"):
            await chain.access.call(calls.Hosting.address, calls.assign_call(NOTES))
        await chain.mine(2)
        assert (await chain.app()).can_assign(chain.chain.head.number)
        fork = chain.chain.head.hash
        await chain.send(STRANGER, calls.assign_call(NOTES))
        hosts = (await chain.app()).hosts
        await chain.revert_to(fork)
        for miner in [miner for miner in chain.miners if miner not in hosts][:2]:
            await chain.send(chain.miners[miner], calls.enrol_call(0))
        assert (await chain.assign()).hosts == hosts
        with pytest.raises(CallReverted, match="no seat is empty"):
            await chain.assign()


@pytest.mark.long
@pytest.mark.parametrize("flaw", ["off", "full", "dear", "changed", "unbonded", "not allowed", "no capacity"])
async def test_a_miner_that_does_not_qualify_is_not_drawn(tmp_path, flaw):
    async with hosting_chain(tmp_path, 3) as chain:
        (a, b, c), allowed = chain.miners, ()
        key = chain.miners[c]
        await next_epoch(chain)
        if flaw in ("off", "full"):
            await chain.open("other")
            await chain.send(key, calls.enrol_call(int(flaw == "full")))
        elif flaw == "unbonded":
            await chain.send(key, MinerRegistry.encode("unbond", PARAMETERS.bond_min_wei), to=MINER_REGISTRY)
        elif flaw == "not allowed":
            allowed = (a, b, a, STRANGER.address)
        else:
            terms = 0 if flaw == "no capacity" else 10**10, PRICE + (flaw == "dear")
            await chain.send(key, MinerRegistry.encode("update", b"peer", *terms), to=MINER_REGISTRY)
            if flaw != "changed":
                await next_epoch(chain)
        offer = {"dear": {c: PRICE + 1}, "not allowed": {c: PRICE}}.get(flaw, {})
        assert await views.read_offers(chain.access) == {a: PRICE, b: PRICE} | offer
        with pytest.raises(CallReverted, match="too few miners"):
            await chain.open(allowed=allowed)
        if flaw == "changed":
            await next_epoch(chain)
            assert set((await chain.assign()).hosts) == {a, b, c}


async def test_only_a_bonded_miner_enrols_and_only_for_256_applications(tmp_path):
    async with hosting_chain(tmp_path, 1) as chain:
        [key] = chain.miners.values()
        for words, sender, limit in ("not a bonded", STRANGER, 1), ("at most 256", key, calls.HOSTED_MAX + 1):
            with pytest.raises(CallReverted, match=words):
                await chain.send(sender, calls.enrol_call(limit))
        await chain.send(key, calls.enrol_call(calls.HOSTED_MAX))
        assert await views.read_limit(chain.access, key.address) == calls.HOSTED_MAX
        assert await read_view(chain.access, calls.Hosting, "miner_count") == 1


async def test_a_former_host_comes_last_and_one_that_left_never_returns(tmp_path):
    async with hosting_chain(tmp_path, 6) as chain:
        app = await chain.open()
        seen = set(app.hosts)
        for _ in range(3):
            app = await chain.replace(app.hosts[0])
            assert app.hosts[0] not in seen
            seen.add(app.hosts[0])
        with pytest.raises(CallReverted, match="not a host"):
            await chain.send(STRANGER, calls.leave_call(NOTES))
        for miner in seen - set(app.hosts[1:]):
            await chain.send(chain.miners[miner], calls.leave_call(NOTES))
        assert await views.read_hosted(chain.access, app.hosts[0]) == []
        assert (await chain.app()).hosts == app.hosts
        with pytest.raises(CallReverted, match="too few miners"):
            await chain.replace(app.hosts[0])


@pytest.mark.long
async def test_a_draw_among_hundreds_has_bounded_gas_and_finds_small_hosts(tmp_path):
    # The miners that do not host have nearly all the capacity, so the registry's draws miss.
    async with hosting_chain(tmp_path, 300, enrol=False, capacities=[1] * 150 + [10**11] * 150) as chain:
        keys = list(chain.miners.values())
        for key in keys[:150]:
            await chain.send(key, calls.enrol_call(16))
        assert len(await views.read_offers(chain.access)) == 150
        await chain.send(OWNER, calls.open_call("notes", PRICE, USE), BUDGET)
        await chain.mine(2)
        gas = (await chain.send(STRANGER, calls.assign_call(NOTES))).gas_used
        assert gas < calls.ASSIGN_GAS * 0.8
        assert set((await chain.app()).hosts) < {key.address for key in keys[:150]}

        await chain.send(OWNER, calls.open_call("other", PRICE, USE), BUDGET)
        for key in keys[150:]:
            await chain.send(key, calls.enrol_call(16))
        app = await chain.assign("other")
        seed = await seed_of(chain, app)
        draws = [
            await read_view(chain.access, MinerRegistry, "draw", keccak256(seed + n.to_bytes(32)))
            for n in range(16)
        ]
        assert list(app.hosts) == list(dict.fromkeys(each["miner"] for each in draws))[:3]
