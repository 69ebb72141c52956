"""What a registered miner does and says when it starts again."""

from contextlib import closing
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from noria.execution.contract import MinerRegistry
from noria.execution.system_contracts import MINER_REGISTRY
from noria.operate.miner.events import EventReporter
from noria.operate.miner.folder import MineFolder
from noria.operate.miner.onboarding import MinerOnboarding
from noria.operate.miner.options import MiningOptions
from noria.primitives.types import NOR
from tests.contracts.market import Market, key_of, market_spec
from tests.contracts.network import address, bls_key, possession
from tests.market.chains import EngineAccess

PEER = "peer"


@pytest.mark.parametrize(("bond", "is_warned"), [(None, False), (100 * NOR, False), (200 * NOR, True)])
async def test_a_bond_that_differs_from_the_registered_one_brings_a_warning(bond, is_warned):
    warnings = []
    chain = SimpleNamespace(parameters=SimpleNamespace(bond_min_wei=NOR))
    node = SimpleNamespace(
        access=None,
        spec=chain,
        transport=SimpleNamespace(peer_id=PEER),
        chain=SimpleNamespace(status=SimpleNamespace(slot=0, head_slot=0)),
    )
    onboarding = MinerOnboarding(
        node,
        SimpleNamespace(account=SimpleNamespace(address=bytes(20)), key=None),
        SimpleNamespace(bond=bond, capacity=None, ask=None),
        SimpleNamespace(chain=chain),
        SimpleNamespace(warn=warnings.append),
    )
    await onboarding._resume(SimpleNamespace(bond=100 * NOR, capacity=1, ask_price=1, peer=PEER, index=None))
    warning = "--bond has no effect on a registered miner, whose bond stays 100 NOR"
    assert warnings == ([f"{warning}: raise it with `noria miner bond --total`"] if is_warned else [])


@pytest.mark.parametrize(("seconds", "words"), [(0, "connecting to"), (10, "no answer from")])
async def test_peers_count_as_silent_only_after_the_time_for_a_handshake(seconds, words):
    events = []
    target = SimpleNamespace(peers=["/ip4/127.0.0.1/tcp/9"])
    miner = MinerOnboarding(AsyncMock(), AsyncMock(), MiningOptions(), target, EventReporter(events.append))
    await miner._report_no_peers(seconds)
    assert [event.text for event in events] == [f"waiting for peers: {words} 127.0.0.1 port 9"]


# ---------------------------------------------------------------- a miner without a bond


@pytest.fixture
def market(tmp_path):
    market = Market.start(tmp_path, market_spec(2))
    with closing(market.network.engine):
        yield market


def restarted(market, number, events, options=None):
    """A miner that knows nothing of its past, and whose service passes --bond."""
    node = SimpleNamespace(
        access=EngineAccess(market),
        spec=market.network.spec,
        transport=SimpleNamespace(peer_id=PEER),
        chain=SimpleNamespace(status=SimpleNamespace(slot=0, head_slot=0, epoch=0)),
        check_reachable=AsyncMock(),
        jury=None,
    )
    identity = SimpleNamespace(account=key_of(number), key=bls_key(number))
    options = options or MiningOptions(bond=5 * NOR, capacity=1, ask=1)
    return MinerOnboarding(node, identity, options, None, EventReporter(events.append))


def leave(network, number):
    network.send(number, MINER_REGISTRY, "unbond(uint256)", network.miner(number)["bond"])
    network.grow_to_epoch(network.miner(number)["free_epoch"])
    network.send(number, MINER_REGISTRY, "withdraw(address)", address(number))


@pytest.mark.parametrize("fate", ["has left", "was slashed"])
async def test_a_start_never_pays_a_second_bond(market, fate):
    network, events = market.network, []
    if fate == "has left":
        leave(network, 1)
    else:
        network.extend(guilty=[address(1)])
    before = network.balance(address(1))
    miner = restarted(market, 1, events)
    await miner.register()
    await miner.change_terms()
    assert network.balance(address(1)) == before
    (event,) = events
    assert event.text.startswith(f"this miner {fate}")
    assert "noria miner bond" in event.text


async def test_a_restart_without_no_bond_pays_no_bond(market, tmp_path):
    events = []
    with MineFolder(tmp_path / "miner") as home:
        assert not home.keep_no_bond(False)
        assert home.keep_no_bond(True)
        options = MiningOptions(had_no_bond=home.keep_no_bond(False))
    await restarted(market, 5, events, options).register()
    assert (events[-1].name, market.network.miner(5)["place"]) == ("unregistered", 0)


async def test_a_node_that_learns_of_the_exit_only_while_it_waits_for_funds_pays_no_bond(market):
    events = []
    miner = restarted(market, 5, events)

    async def catch_up(bond):
        proof = possession(market.network.genesis_root(), address(5), 5)
        call = MinerRegistry.encode("register", bls_key(5).public_key, proof, b"peer", 0, 0)
        market.network.send_data(5, MINER_REGISTRY, call, value=bond)
        leave(market.network, 5)

    miner._fund = catch_up
    await miner.register()
    assert (events[-1].name, market.network.miner(5)["place"]) == ("left", 0)
